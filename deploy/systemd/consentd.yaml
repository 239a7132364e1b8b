# /etc/consentd/consentd.yaml, identical on all three replicas. 'consentd serve --help' describes each setting.
data_dir: /var/lib/consentd
listen:
  - 0.0.0.0:7433
  - unix:///run/consentd/consentd.sock
http_listen: 0.0.0.0:7436
ops_listen: 127.0.0.1:7434
raft_listen: 0.0.0.0:7435
join:
  - consentd-1:7433
  - consentd-2:7433
  - consentd-3:7433
bootstrap_expect: 3
pseudonym_key_file: /etc/consentd/pseudonym.key

# Authentication and authorization. Edit this file with "consentd caller".
callers: /etc/consentd/callers.yaml

# One certificate identifies the replica to both callers and other replicas. It contains the hostname, which is the node
# id. Use this CA for replicas only, because any certificate from it grants read and write access to every record.
tls_cert: /etc/consentd/replica.pem
tls_key: /etc/consentd/replica.key
peer_tls_cert: /etc/consentd/replica.pem
peer_tls_key: /etc/consentd/replica.key
peer_tls_ca: /etc/consentd/ca.pem

# /etc/consentd/consentd.yaml, the same on every node of a cluster of three. 'consentd serve --help' explains each setting.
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

# Who may do what: "consentd caller add" writes this file.
callers: /etc/consentd/callers.yaml

# One certificate proves the replica to callers and to the other replicas. It names the host, which is the node's id. Only replicas
# may have a certificate of this CA: with it, they read and change every record.
tls_cert: /etc/consentd/replica.pem
tls_key: /etc/consentd/replica.key
peer_tls_cert: /etc/consentd/replica.pem
peer_tls_key: /etc/consentd/replica.key
peer_tls_ca: /etc/consentd/ca.pem

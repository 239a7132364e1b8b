# /etc/consentd/sidecar.yaml. 'consentd sidecar --help' explains each setting.
upstream:
  - consentd-1:7433
  - consentd-2:7433
  - consentd-3:7433
upstream_tls_ca: /etc/consentd/ca.pem
# The token of a caller with the roles check-only and follow.
upstream_token_file: /etc/consentd/sidecar.token

# Whoever may use the socket gets checks answered. Everything else needs a token of the caller's own.
listen: unix:///run/consentd-sidecar/consentd.sock
ops_listen: 127.0.0.1:7444

# HTTP for all languages. Every user of this machine can ask here, and gets checks answered. To let only the group
# consentd ask, use a socket: unix:///run/consentd-sidecar/http.sock. The packages for Python, JavaScript and PHP take
# this address, too.
http_listen: 127.0.0.1:7446

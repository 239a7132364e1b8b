# /etc/consentd/sidecar.yaml. 'consentd sidecar --help' explains each setting.
upstream:
  - consentd-1:7433
  - consentd-2:7433
  - consentd-3:7433
upstream_tls_ca: /etc/consentd/ca.pem
# The token of a caller with the roles check and follow.
upstream_token_file: /etc/consentd/sidecar.token

# Anyone with access to the socket can run checks. All other calls require the application's own token.
listen: unix:///run/consentd-sidecar/consentd.sock
ops_listen: 127.0.0.1:7444
cache_size: 256MiB

# HTTP API, for any language. Every local user can run checks on this port. To restrict access to the group consentd,
# use a socket instead: unix:///run/consentd-sidecar/http.sock. The Python, JavaScript and PHP clients accept either
# address.
http_listen: 127.0.0.1:7446

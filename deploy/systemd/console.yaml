# /etc/consentd/console.yaml. 'consentd console --help' explains each setting.
addr: consentd-1:7433,consentd-2:7433,consentd-3:7433
ca: /etc/consentd/ca.pem

# Browsers have to trust this certificate. Its names are the addresses of the console.
listen: 0.0.0.0:7440
tls_cert: /etc/consentd/console.pem
tls_key: /etc/consentd/console.key
timezone: Europe/Berlin

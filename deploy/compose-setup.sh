#!/bin/sh
# Creates the credentials of compose.yaml, one directory for each volume. It is idempotent, and never replaces the
# pseudonym key.
set -eu
cd /keys
umask 077

# The callers file is moved into place last, so an interrupted run starts over.
[ ! -e callers/callers.yaml ] || exit 0
[ -e replica/pseudonym.key ] || consentd keys new replica/pseudonym.key

# The certificates are self-signed and pinned, so there is no CA key, and the sidecar can't impersonate a replica.
self_signed() {
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 3650 -subj "/CN=consentd $1" \
		-addext "subjectAltName=$2" -addext basicConstraints=critical,CA:FALSE \
		-addext extendedKeyUsage=serverAuth,clientAuth -keyout "$1/tls.key" -out "$1/tls.pem"
}
self_signed replica DNS:consentd-1,DNS:consentd-2,DNS:consentd-3
self_signed sidecar DNS:sidecar,DNS:localhost,IP:127.0.0.1

add_caller() {
	consentd caller add "$1" --role "$2" --callers callers/new.yaml >"$1/token"
	cat replica/tls.pem sidecar/tls.pem >"$1/ca.pem"
}
rm -f callers/new.yaml
add_caller sidecar check-only,follow
add_caller app check-only,forms,erase-person
add_caller operator operate,policy,read,check,record,erase

# 65532 is the image's user. An application's user is unknown, so mounting its volume is what grants access.
chown -R 65532:65532 ./*
chmod -R a+rX app
mv callers/new.yaml callers/callers.yaml

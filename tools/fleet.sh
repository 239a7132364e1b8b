#!/bin/sh
# Measures the cost of 1,000 sidecars on one replica, with TLS and a token, for docs/scaling.md: fleet.sh CONSENTD.
# It needs openssl and jq, and takes about four minutes.
set -eu
consentd=$1

dir=$(mktemp -d)
replica=
trap '[ -z "$replica" ] || { kill "$replica"; wait "$replica"; }; rm -rf "$dir"' EXIT
trap 'exit 1' HUP INT PIPE TERM

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=consentd \
	-addext subjectAltName=IP:127.0.0.1 -keyout "$dir/tls.key" -out "$dir/tls.pem" 2>/dev/null
"$consentd" caller add fleet --role check,record,policy,follow,observe,operate \
	--callers "$dir/callers.yaml" >"$dir/token" 2>/dev/null

"$consentd" serve --data-dir "$dir/data" --listen 127.0.0.1:0 --ops-listen 127.0.0.1:0 \
	--tls-cert "$dir/tls.pem" --tls-key "$dir/tls.key" --callers "$dir/callers.yaml" \
	--ready-file "$dir/ready" 2>"$dir/log" &
replica=$!
until [ -s "$dir/ready" ]; do
	if ! kill -0 "$replica" 2>/dev/null; then
		replica=
		cat "$dir/log" >&2
		exit 1
	fi
	sleep 0.1
done

# address KEY prints the first address of a key in the ready file.
address() {
	jq -r "[.$1] | flatten | first" "$dir/ready"
}

call() {
	"$consentd" "$@" --addr "$(address listen)" --ca "$dir/tls.pem" --token-file "$dir/token"
}

# measure CACHES WRITES MISSES, with both rates per second. Without a threshold, bench fails if the median latency
# exceeds 1 ms, as it may at one request per second.
measure() {
	echo "== staleness bound $bound, caches $1, writes/s $2, misses/s $3"
	call bench --scenario fleet --ops "$(address ops_listen)" --duration 15s --no-progress \
		--caches "$1" --write-rate "$2" --rate "$3" --require errors=0
}

bound=2s # the default
measure 1000 10 1

bound=30s
call cluster set --max-staleness "$bound"
measure 1 0 1
measure 1000 0 1
measure 1000 0 1000
measure 1 10 1
measure 1000 10 1
measure 1000 100 1000
measure 1 1000 1
measure 1000 1000 1

#!/usr/bin/env bash
# Runs a local cluster of three replicas: bootstraps it, writes to one replica and reads from another, kills and restarts
# the leader, takes a backup, and restores it into a new cluster. Needs the binary in $CONSENTD, and uses the ports above
# $PORT (default: 7440). Cleans up on exit.
set -euo pipefail

consentd=$(command -v "${CONSENTD:?set CONSENTD to the binary, or run make demo-cluster}")
[[ $consentd = /* ]] || consentd=$PWD/$consentd
cd "$(dirname "$0")"
scratch=$(mktemp -d)
port=${PORT:-7440}
unset CONSENTD_ADDR

# The process id of each replica, by its number.
server=()
stop() {
	for pid in ${server[*]-}; do
		kill -TERM "$pid" 2>/dev/null || true
	done
	wait
	rm -rf "$scratch"
}
trap stop EXIT

bold= plain=
if [ -t 1 ]; then
	bold=$(printf '\033[1m') plain=$(printf '\033[0m')
fi
say() { printf '\n%s== %s%s\n' "$bold" "$*" "$plain"; }

# run COMMAND...: prints a command and runs it. Exit code 3 is a denial, not a failure.
run() {
	printf '\n$ consentd'
	{ printf " '%s'" "$@"; echo; } | sed "s/'\([a-zA-Z0-9_./:@=,-]*\)'/\1/g"
	"$consentd" "$@" || [ $? = 3 ]
}

# api N, peers N: the addresses of replica N.
api() { echo "127.0.0.1:$((port + $1))"; }
peers() { echo "127.0.0.1:$((port + 10 + $1))"; }

# start N FLAG...: starts replica N in the background. Its log goes to a file.
start() {
	local n=$1
	printf '\n$ consentd serve --node-id n%s --listen %s --raft-listen %s %s\n' "$n" "$(api "$n")" "$(peers "$n")" "${*:2}"
	"$consentd" serve --data-dir "$scratch/n$n" --node-id "n$n" --listen "$(api "$n")" --ops-listen 127.0.0.1:0 \
		--raft-listen "$(peers "$n")" --pseudonym-key-file "$scratch/pseudonym.key" --ready-file "$scratch/n$n.ready" \
		"${@:2}" 2>>"$scratch/n$n.log" &
	server[n]=$!
}

# ready N...: waits until the replicas are ready.
ready() {
	for n in "$@"; do
		for _ in $(seq 300); do
			[ -e "$scratch/n$n.ready" ] && break
			if ! kill -0 "${server[n]}" 2>/dev/null; then
				cat "$scratch/n$n.log" >&2
				exit 1
			fi
			sleep 0.1
		done
		[ -e "$scratch/n$n.ready" ] || { cat "$scratch/n$n.log" >&2; exit 1; }
	done
}

# expect REASON SUBJECT PERMISSION FLAG...: runs a check, and stops the demo if its reason differs.
expect() {
	local reason=$1
	shift
	run check "$@" 2>&1 | tee "$scratch/answer"
	if ! grep -qw "$reason" "$scratch/answer"; then
		echo "demo: expected the reason $reason for: consentd check $*" >&2
		exit 1
	fi
}

# field NAME: prints the first value of a JSON field from standard input.
field() { sed -n "s/^ *\"$1\": \"\([^\"]*\)\".*/\1/p" | head -n 1; }

say 'Create the key that all replicas use to pseudonymize ids'
run keys new "$scratch/pseudonym.key"

say 'Bootstrap a cluster of three replicas, all with the same join flags'
all=$(api 1),$(api 2),$(api 3)
for n in 1 2 3; do
	start $n --join "$all" --bootstrap-expect 3
done
ready 1 2 3
run cluster status --addr "$(api 1)"

say 'Apply a policy and record a withdrawal on one replica'
run policy apply ../shop/policy.yaml --addr "$(api 1)"
run record withdraw anna@example.com newsletter/email -o json --addr "$(api 1)" | tee "$scratch/written"
revision=$(field revision <"$scratch/written")

say 'Read your write from another replica, by passing its revision'
expect WITHDRAWN anna@example.com newsletter/email --at-least "$revision" --addr "$(api 2)"

leader=$("$consentd" cluster status -o json --addr "$(api 1)" | field leader)
lost=${leader#n}
others=$(printf '%s\n' 1 2 3 | grep -v "$lost")
alive=$(head -n 1 <<<"$others")
say "Kill the leader, $leader: the other two replicas elect a new one and keep serving"
kill -KILL "${server[lost]}"
{ wait "${server[lost]}"; } 2>/dev/null || true
rm -f "$scratch/$leader.ready"
run record withdraw berta@example.com newsletter/email --addr "$(api "$alive")"
expect WITHDRAWN anna@example.com newsletter/email --addr "$(api "$alive")"
run cluster status --addr "$(api "$alive")"

say "Restart $leader with the same flags: it rejoins and catches up"
start "$lost" --join "$all" --bootstrap-expect 3
ready "$lost"
expect WITHDRAWN berta@example.com newsletter/email --fully-consistent --addr "$(api "$lost")"
run cluster status --addr "$(api "$lost")"

say 'Back up the running cluster: the backup is verified as it is taken, and again offline'
run cluster backup "$scratch/consentd.backup" --addr "$(api "$alive")"
run cluster inspect "$scratch/consentd.backup"

say 'Restore the backup into a new cluster with the same pseudonym key'
start 4
ready 4
run cluster restore "$scratch/consentd.backup" --addr "$(api 4)"
expect WITHDRAWN berta@example.com newsletter/email --addr "$(api 4)"

say 'Done'

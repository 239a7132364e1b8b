#!/usr/bin/env bash
# migration.sh OLD NEW [PEOPLE] measures an upgrade that stops all replicas. OLD is the program of a release before
# 0.6.0, and NEW today's. Three replicas run on this machine, on the ports from 22001 to 22203 of 127.0.0.1.
set -euo pipefail
old=$(realpath "$1") new=$(realpath "$2") people=${3:-1000000}
export CONSENTD_ADDR=127.0.0.1:22001,127.0.0.1:22002,127.0.0.1:22003

work=$(mktemp -d)
pids=()
trap 'stop KILL; rm -rf "$work"' EXIT
cd "$work"

start() {
	for n in 1 2 3; do
		"$1" serve --data-dir "n$n" --node-id "n$n" --pseudonym-key-file key --listen "127.0.0.1:2200$n" \
			--ops-listen "127.0.0.1:2210$n" --raft-listen "127.0.0.1:2220$n" --bootstrap-expect 3 \
			--join "$CONSENTD_ADDR" 2>"n$n.log" &
		pids+=($!)
	done
}

stop() {
	kill "-$1" "${pids[@]}" 2>/dev/null || true
	wait "${pids[@]}" 2>/dev/null || true
	pids=()
}

# wait_for WHAT COMMAND... repeats a command until it succeeds, for half an hour at most.
wait_for() {
	local what=$1
	shift
	until "$@" >/dev/null 2>&1; do
		if ((SECONDS > 1800)); then
			echo "no success: $*" >&2
			exit 1
		fi
		sleep 0.5
	done
	echo "$SECONDS s: $what"
}

echo 'purposes: {newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}}' >policy.yaml
seq "$people" | awk 'BEGIN { print "id,at,method,source,proof" }
	{ print "person-" $1 ",2026-03-01T10:00:00Z,web_form,shop,forms/" $1 }' >people.csv

"$old" keys new key >/dev/null 2>&1
start "$old"
wait_for "the old version runs" "$old" policy apply policy.yaml
"$old" import people.csv --permission newsletter/email --map subject=id --map granted_at=at --map method=method \
	--map source=source --map proof=proof >/dev/null
stop KILL

SECONDS=0
start "$new"
wait_for "an opt-out is recorded" "$new" record withdraw person-1 newsletter/email --timeout 2s
wait_for "a check is answered" "$new" check "person-$people" newsletter/email --timeout 2s
grep -E "migrated records|sent the records|WARN|ERROR" n?.log

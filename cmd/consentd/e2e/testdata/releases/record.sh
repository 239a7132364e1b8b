#!/usr/bin/env bash
# record.sh [PROGRAMS [COMMIT...]] records the data of released_data_test.go with each release.
# PROGRAMS is a directory with consentd-COMMIT of each release (default: build them from git).
# The script needs jq, GNU tar, and the ports from 21001 to 21203 of 127.0.0.1.
#
# COMMIT/data.tar.gz has:
#
#   one/n1         a replica after kill -9, whose ledger lacks the end of the log
#   three/n1..n3   three replicas after kill -9, whose ledgers have different prefixes of the log
#   backup         a backup
#   pseudonym.key  the key of all these
#
# COMMIT/one.txt, three.txt and backup.txt have the answers and events that the reference release
# gives for that data, after it has upgraded the records. The reference is 216d0fa3 for earlier
# releases. Each later release is its own reference.
#
# From ac8d4abd on, COMMIT/files.tar.gz has the files that users keep outside the data directory:
#
#   callers.yaml, NAME.token         a callers file, and the token of each caller
#   list.csv, consentd-answers.yaml  a mailing list, and the answers about its unrecognized values
set -euo pipefail
shopt -s inherit_errexit
export LC_ALL=C

releases=(dedfb0e 2dcdb85 d1179e6f ea9690f1 216d0fa3 3b83cd23 3ba410aa 28c8488a 7b8b8713 8183d46b
	147b2e37 53c03285 ac8d4abd)

here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
programs=$(realpath "${1:-$work}")
pids=() # of the running replicas, by their numbers
trap 'stop KILL "${!pids[@]}"; rm -rf "$work"' EXIT

die() {
	echo "$release: $*" >&2
	exit 1
}

build() {
	mkdir "$work/sources-$1"
	git -C "$here/../../../../.." archive "$1" | tar -x -C "$work/sources-$1"
	go build -C "$work/sources-$1" -trimpath -buildvcs=false \
		-o "$programs/consentd-$1" ./cmd/consentd
}

# since COMMIT succeeds if the running release is that one or a later one.
since() { [[ $running == "$1" || ${releases[*]} == *$1*$running* ]]; }

# ask N ARGUMENT... runs a command against replica N.
ask() { "$programs/consentd-$running" --addr "127.0.0.1:2100$1" "${@:2}"; }

# must ARGUMENT... runs a command against the first replica, and leaves its output in a file.
must() { ask 1 "$@" >output 2>&1 || die "$*: $(cat output)"; }

wait_for() {
	local deadline=$((SECONDS + 60))
	until "$@" >/dev/null 2>&1; do
		((SECONDS < deadline)) || die "waited a minute for $*: $(tail -n 5 n?.log)"
		sleep 0.05
	done
}

# start DIR N... starts replicas, and waits until they are ready. All paths are relative, because
# a replica may store them.
start() {
	local dir=$1 n flags
	shift

	for n; do
		flags=(--data-dir "$dir/n$n" --node-id "n$n" --pseudonym-key-file pseudonym.key
			--listen "127.0.0.1:2100$n" --ops-listen "127.0.0.1:2110$n" --ready-file "n$n.ready")
		if [[ $dir == three ]]; then
			flags+=(--raft-listen "127.0.0.1:2120$n" --bootstrap-expect 3
				--join "127.0.0.1:21001,127.0.0.1:21002,127.0.0.1:21003")
		fi

		rm -f "n$n.ready"
		"$programs/consentd-$running" serve "${flags[@]}" 2>"n$n.log" &
		pids[n]=$!
	done

	for n; do wait_for test -e "n$n.ready"; done
}

# stop SIGNAL N... ends replicas.
stop() {
	local n
	for n in "${@:2}"; do kill "-$1" "${pids[n]}" || true; done
	for n in "${@:2}"; do
		wait "${pids[n]}" || true
		unset 'pids[n]'
	done
} 2>/dev/null

catch_up() { wait_for ask "$1" subject history dated-a --fully-consistent; }

# flush DIR N restarts a replica in good order, so that its ledger has all writes until now.
flush() {
	catch_up "$2"
	stop TERM "$2"
	start "$1" "$2"
	catch_up 1
}

# record VERB ID ARGUMENT... writes an event, and notes the id.
record() {
	echo "$2" >>ids
	must record "$@"
}

grant() {
	record grant "$1" newsletter/email --notice-version 1 --method web_form --source shop \
		--proof "forms/$1" "${@:2}"
}

# import_list ID FLAG... imports a list with one consent. The flags say which columns it has.
import_list() {
	echo "$1" >>ids
	printf 'id,at,method,source,proof\n%s,2025-02-01T10:00:00Z,paper,fair,cards/%s\n' "$1" "$1" \
		>list.csv
	must import list.csv --format csv --permission newsletter/email --notice-version 1 \
		--map subject=id --map method=method --map source=source --map proof=proof "${@:2}"
}

# write_people PART writes a short history for each feature. The ids end with PART.
write_people() {
	grant "dated-$1" --at 2025-01-10
	grant "dated-$1" --at 2025-01-10
	record use "dated-$1" newsletter/email --at 2025-02-10

	grant "withdrawn-$1"
	record withdraw "withdrawn-$1" newsletter/email

	record set "customer-$1" relationship=customer contract_active=true birth_date=1980-05-01

	grant "erased-$1" --at 2025-01-10
	record erase "erased-$1"

	import_list "imported-$1" --map granted_at=at

	since 2dcdb85 || return 0
	grant "linked-$1" --at 2025-01-10
	grant "unlinked-$1" --at 2025-01-10
	record link "suppressed-$1" "linked-$1" "unlinked-$1" --at 2025-02-01
	record unlink "unlinked-$1" --at 2025-03-01
	record suppress "suppressed-$1" --at 2025-04-01

	grant "retracted-$1" --at 2025-01-10
	record withdraw "retracted-$1" newsletter/email --at 2025-02-01
	record retract "retracted-$1" "$(grep -oP -m 1 'at revision \K[\w-]+' output)/0" \
		--reason mistake --author desk

	since d1179e6f || return 0
	import_list "undone-$1" --map granted_at=at
	must import --undo "$(grep -oP -m 1 -e '--undo \K\d+' output)"
}

# write_beginning writes the part of the log that all ledgers have. It has the events whose stored
# form depends on the rules that apply them, such as a consent that is sent again without a date.
write_beginning() {
	rm -f ids earlier.backup
	must policy apply policy.yaml
	write_people a

	must cluster backup earlier.backup
	grant dropped-by-restore
	record refuse refused-before-restore newsletter/email
	must cluster restore earlier.backup --replace

	grant sent-again
	grant sent-again
	grant withdrawn-a
	if since 2dcdb85; then import_list undated --at 2025-05-01; fi

	grant withdraws-later --at 2025-01-10
	grant erased-later --at 2025-01-10
	record set objects-later relationship=customer --at 2025-01-10

	for n in "${!pids[@]}"; do
		catch_up "$n"
		ask "$n" cluster snapshot >/dev/null
	done
}

# write_end writes the part of the log that no ledger has completely.
write_end() {
	write_people c
	record withdraw withdraws-later newsletter/email
	record erase erased-later
	record object objects-later --all
	grant last
}

record_one() {
	start one 1
	write_beginning
	write_people b
	flush one 1
	write_end
	stop KILL 1

	# A backup may flush the ledger, so it is taken from a copy.
	rm -f one/n1/ballast
	cp -R one copy
	start copy 1
	catch_up 1
	must cluster backup backup
	stop KILL 1
}

record_three() {
	start three 1 2 3
	write_beginning
	write_people b
	flush three 2
	grant between-restarts
	flush three 3
	write_end

	for n in 1 2 3; do catch_up "$n"; done
	stop KILL 1 2 3
}

add_caller() {
	must caller add "$@" --callers files/callers.yaml -o json
	grep -oP '"token": "\K[^"]+' output >"files/$1.token"
}

record_files() {
	mkdir files
	add_caller crm --role check,record,read --expires 2999-01-01
	add_caller shop --role check-only --tenants default --max-checks-per-second 1000
	add_caller other-shop --role check-only --tenants other
	must caller add mesh --role check --certificate spiffe://shop.example/mesh \
		--callers files/callers.yaml
	must caller rotate shop --callers files/callers.yaml

	printf '%s\n' 'E-Mail,Newsletter seit,Bemerkung' anna@example.com,2025-02-01,Barzahler \
		'ben@example.com,2025-02-02,ist sauer' cara@example.com,2025-02-03,Stammtisch \
		>files/list.csv

	# The import fails, and writes the answers file with a blank for each remark.
	start asked 1
	must policy apply policy.yaml
	ask 1 import files/list.csv --permission newsletter/email --notice-version 1 \
		</dev/null >output 2>&1 || true
	stop KILL 1
	sed -i 's/Barzahler:/& nothing/; s/ist sauer:/& no/; s/Stammtisch:/& left out/' \
		files/consentd-answers.yaml

	archive files.tar.gz -C files .
}

# archive NAME ARGUMENT... packs files for the release, without their owners and times.
archive() {
	tar -c --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 --exclude=ballast "${@:2}" |
		gzip -9n >"$here/$release/$1"
}

# describe prints the answers and events of all ids, like describePeople in the test.
describe() {
	local id
	if [[ $release != "$reference" ]]; then
		wait_for grep -q 'upgraded records of an older version' n?.log
	fi

	sort -u ids | while read -r id; do
		{ ask 1 check "$id" --fully-consistent -o json || (($? == 3)); } |
			jq -r '"\(.subject) answer " + (.decisions[] | "\(.permission) \(.decision) \(.reason)")'
		ask 1 subject history "$id" --fully-consistent -o json |
			jq -cS '.events[]?.event | [.occurred_at, .kind, .scope, .evidence, .attributes]' |
			sed "s/^/$id event /"
	done | sort
}

loaded_records() { jq -s 'map(select(.msg == "loaded the records"))[0].records' "n$1.log"; }

# expect_replicas DIR N... writes the expected results. Each part of the log adds ids. So different
# numbers of records prove that the ledgers differ from each other, and from the whole log.
expect_replicas() {
	local dir=$1 n counts=()
	rm n?.log
	start "$@"
	describe >"$here/$release/$dir.txt"

	for n in "${@:2}"; do counts+=("$(loaded_records "$n")"); done
	flush "$dir" 1
	counts+=("$(loaded_records 1)")
	stop KILL "${@:2}"

	echo "$release, $dir: records in each ledger, and after the whole log: ${counts[*]}"
	[[ -z $(printf '%s\n' "${counts[@]}" | sort | uniq -d) ]] || die "equal prefixes: run it again"
}

expect_backup() {
	rm n?.log
	start restored 1
	must cluster restore backup
	describe >"$here/$release/backup.txt"
	stop KILL 1
}

if (($# == 0)); then
	for release in "${releases[@]}"; do build "$release"; done
fi
(($# > 1)) || set -- "$programs" "${releases[@]}"

for release in "${@:2}"; do
	mkdir -p "$work/$release" "$here/$release"
	cd "$work/$release"
	cp "$here/policy.yaml" .

	running=$release
	reference=216d0fa3
	if since 216d0fa3; then reference=$release; fi

	must keys new pseudonym.key
	record_one
	record_three
	archive data.tar.gz one three backup pseudonym.key
	if since ac8d4abd; then record_files; fi

	running=$reference
	expect_replicas one 1
	expect_replicas three 1 2 3
	expect_backup
done

#!/usr/bin/env bash
# record.sh [PROGRAMS [COMMIT...]] records the data that the tests of upgrades open.
# PROGRAMS is a directory with consentd-COMMIT of each release (default: build them from git).
# PARTS selects among data, stories and crowd (default: all three).
# The script needs jq, xz, GNU tar, and the ports from 21001 to 21203 of 127.0.0.1.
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
#
# For dedfb0e and 2dcdb85, COMMIT/stories.tar.gz has the histories that today's rules read
# differently, under the policy stories.yaml:
#
#   killed/n1      a replica after kill -9, whose last opt-out is only in the log
#   stopped/n1     the same replica after a restart and a graceful shutdown
#   backup         a backup of that replica
#   pseudonym.key  the key of all these
#
# dedfb0e/crowd.tar.xz has three/n1..n3 and their key again, with a consent for each id from
# person-0 to person-9999, and with the tenant whose policy the chaos tests change. Its migration
# is slow enough for a fault to interrupt it.
set -euo pipefail
shopt -s inherit_errexit
export LC_ALL=C

releases=(dedfb0e 2dcdb85 d1179e6f ea9690f1 216d0fa3 3b83cd23 3ba410aa 28c8488a 7b8b8713 8183d46b
	147b2e37 53c03285 ac8d4abd ff4606dd 59487ebc)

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
# A consent that is recorded, but ignored, is a part of the data.
must() {
	ask 1 "$@" >output 2>&1 || grep -q 'the consent is ignored' output || die "$*: $(cat output)"
}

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

	since 59487ebc || return 0
	grant "resent-$1" --at 2025-01-10T10:00:00Z
	record withdraw "resent-$1" newsletter/email --at 2025-02-01T10:00:00Z
	grant "resent-$1" --at 2025-03-01T10:00:00Z

	record withdraw "fast-clock-$1" newsletter/email --at "$(date -u -d '+2 min' +%FT%TZ)"

	record set "erased-child-$1" birth_date=2024-05-04
	record erase "erased-child-$1"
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
	take_snapshots
}

take_snapshots() {
	local n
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

# record_three [COMMAND] runs COMMAND after the beginning of the log.
record_three() {
	start three 1 2 3
	write_beginning
	"$@"
	write_people b
	flush three 2
	grant between-restarts
	flush three 3
	write_end

	for n in 1 2 3; do catch_up "$n"; done
	stop KILL 1 2 3
}

write_crowd() {
	{
		echo id,at,method,source,proof
		seq -f 'person-%g,2025-02-01T10:00:00Z,paper,fair,cards' 0 9999
	} >list.csv
	must import list.csv --format csv --permission newsletter/email --notice-version 1 \
		--map subject=id --map method=method --map source=source --map proof=proof --map granted_at=at

	echo 'purposes: {newsletter: {channels: {email: {bases: [consent], double_opt_in: true}}}}' \
		>changing.yaml
	must policy apply changing.yaml --tenant changing
	must record grant holder newsletter/email --tenant changing --notice-version 1 \
		--method web_form --source chaos --proof holder
	take_snapshots
}

record_crowd() {
	if since 2dcdb85; then return; fi
	rm -rf three
	record_three write_crowd

	# Unlike gzip, xz finds the data that the three replicas share.
	pack three pseudonym.key | xz -9 >"$here/$release/crowd.tar.xz"
}

# tell ARGUMENT... is like must, but uses the CLI of 0.12.0. The first CLIs lack some arguments.
tell() { running=ac8d4abd must "$@"; }

agree() {
	tell record grant "$@" --notice-version 1 --method web_form --source shop \
		--proof "${proof:-forms/1}"
}

buy() {
	tell record set "$1" relationship=customer address_from_sale=true opt_out_notice_given=true
}

# decides DECISION ID PERMISSION fails unless the running release decides so.
decides() {
	running=ac8d4abd ask 1 check "${@:2}" --similar-goods --fully-consistent -o json >output || true
	[[ $(jq -r '.decisions[0].decision' output) == "$1" ]] || die "want $*: $(cat output)"
}

# write_changed_answers writes the histories of TestAnswersAfterAnUpgrade. The children are so
# young that they stay children for the life of this data.
write_changed_answers() {
	local id
	for id in consented withdrawn new-form same-form; do agree "$id" games; done
	for id in withdrawn new-form same-form; do tell record withdraw "$id" games; done
	proof=forms/2 agree new-form games
	agree same-form games
	decides DENY withdrawn games
	for id in consented new-form same-form; do decides ALLOW "$id" games; done

	buy customer
	decides ALLOW customer newsletter/email

	buy paused
	agree paused newsletter/email valid_from=2199-01-01
	decides "$(since 2dcdb85 && echo ALLOW || echo DENY)" paused newsletter/email

	buy ended
	agree ended advice expires_at=2026-02-01 --at 2026-01-01
	decides ALLOW ended advice

	tell record erase erased-customer
	buy erased-customer
	decides ALLOW erased-customer advice

	tell record erase erased-contract
	tell record set erased-contract contract_active=true
	decides ALLOW erased-contract orders

	tell record set ward birth_date=1948-05-04 guardian_authorised=false
	agree ward games
	decides ALLOW ward games

	tell record set child birth_date=2024-05-04 guardian_authorised=true
	agree child games
	tell record set child guardian_authorised=true
	decides ALLOW child games

	# The guardian authorizes only the first of Leon's two consents.
	tell record set leon birth_date=2024-05-04 country=DE --at 2026-01-01
	agree leon games --at 2026-01-02
	tell record set leon guardian_authorised=true --at 2026-01-03
	agree leon ads --at 2026-05-01
	since 2dcdb85 || decides ALLOW leon ads

	since 2dcdb85 || return 0
	tell record set linked contract_active=true
	tell record link linked old.linked
	tell record erase old.linked
	decides DENY linked orders
}

# write_restored_events leaves two events with the same revision and position.
write_restored_events() {
	agree restored games --at 2026-01-02
	tell record withdraw restored --all --at 2026-01-03T10:00:00Z
	must cluster backup restored.backup
	must cluster restore restored.backup --replace
}

# write_unnumbered_import imports Anna's opt-out. These releases give an import no number.
write_unnumbered_import() {
	agree anna@example.com games --at 2026-01-02
	agree berta@example.com games --at 2026-01-02
	jq -cn '{subject: "anna@example.com", kind: "EVENT_KIND_WITHDRAWN",
		occurred_at: "2026-01-10T09:00:00Z", scope: {permissions: ["games"]}}' >list.ndjson
	tell import list.ndjson --format ndjson
}

# write_changed_ids writes ids that a spreadsheet has formatted as floats.
write_changed_ids() {
	buy 14.0
	buy 15.0
	tell record object 15.0 advice
	agree 16.0 ads
	agree 17.0 ads
	tell record withdraw 17 ads
	decides ALLOW 17.0 ads
}

record_stories() {
	if since d1179e6f; then return; fi
	start stopped 1
	must policy apply "$here/stories.yaml"
	write_restored_events
	write_changed_answers
	write_unnumbered_import
	write_changed_ids

	flush stopped 1
	tell record withdraw leon newsletter/email
	stop KILL 1
	rm -f stopped/n1/ballast
	cp -R stopped killed

	start stopped 1
	catch_up 1
	rm -f backup
	must cluster backup backup
	stop TERM 1
	archive stories.tar.gz killed stopped backup pseudonym.key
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

# pack ARGUMENT... prints an archive of files, without their owners and times.
pack() { tar -c --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 --exclude=ballast "$@"; }

# archive NAME ARGUMENT... packs files for the release.
archive() { pack "${@:2}" | gzip -9n >"$here/$release/$1"; }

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

record_data() {
	reference=216d0fa3
	if since 216d0fa3; then reference=$release; fi

	record_one
	record_three
	archive data.tar.gz one three backup pseudonym.key
	if since ac8d4abd; then record_files; fi

	running=$reference
	expect_replicas one 1
	expect_replicas three 1 2 3
	expect_backup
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
	must keys new pseudonym.key
	for part in ${PARTS:-data stories crowd}; do
		running=$release
		"record_$part"
	done
done

#!/usr/bin/env bash
# Migrates the mailing lists of an example shop: starts a replica, applies a policy, audits and imports the lists, and
# records a double opt-in and its withdrawal. Needs the binary in $CONSENTD, and Go for the last step. Cleans up on exit.
set -euo pipefail

consentd=$(command -v "${CONSENTD:?set CONSENTD to the binary, or run make demo-lists}")
[[ $consentd = /* ]] || consentd=$PWD/$consentd
cd "$(dirname "$0")"
scratch=$(mktemp -d)
export CONSENTD_ADDR=unix://$scratch/consentd.sock

server=
stop() {
	if [ -n "$server" ]; then
		kill -TERM "$server" 2>/dev/null && wait "$server" || true
	fi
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
	{ printf " '%s'" "$@"; echo; } | sed "s/'\([a-zA-Z0-9_./:@=-]*\)'/\1/g"
	"$consentd" "$@" || [ $? = 3 ]
}

# brief COMMAND...: runs an import without the columns and rejected rows that the audit of the same list has shown.
brief() {
	run "$@" 2>&1 | sed -e '/, an export of Mailchimp$/,/^the list says: /{/^the list says: /!d;}' -e '/: rejected: /d'
}

# expect REASON SUBJECT PERMISSION: runs a check, and stops the demo if its reason differs.
expect() {
	local reason=$1
	shift
	run check "$@" 2>&1 | tee "$scratch/answer"
	if ! grep -qw "$reason" "$scratch/answer"; then
		echo "demo: expected the reason $reason for: consentd check $*" >&2
		exit 1
	fi
}

say 'Start a single replica with a temporary data directory'
"$consentd" serve --data-dir "$scratch/data" --listen "$CONSENTD_ADDR" --ops-listen 127.0.0.1:0 --ready-file "$scratch/ready" \
	2>"$scratch/log" &
server=$!
for _ in $(seq 300); do
	[ -e "$scratch/ready" ] && break
	if ! kill -0 "$server" 2>/dev/null; then
		cat "$scratch/log" >&2
		exit 1
	fi
	sleep 0.1
done
[ -e "$scratch/ready" ] || { cat "$scratch/log" >&2; exit 1; }
echo "listening on $CONSENTD_ADDR"

say 'Apply the policy, which defines the permissions and their legal bases'
run policy validate policy.yaml
run policy apply policy.yaml

say 'Audit the Mailchimp export before importing it: who may still be contacted?'
run audit mailchimp.zip --format mailchimp --permission newsletter/email --notice-version 3 --out "$scratch/audit.csv"
echo
echo 'audit.csv contains the original columns, plus these for sorting and filtering:'
head -n 1 "$scratch/audit.csv" | tr -d '\r' | sed 's/.*,\(decision,.*\)/\1/'
echo

say 'Import the export twice: the import is idempotent'
echo '(columns and rejected rows are the same as above, and omitted here)'
brief import mailchimp.zip --format mailchimp --permission newsletter/email --notice-version 3
brief import mailchimp.zip --format mailchimp --permission newsletter/email --notice-version 3

say 'Import from an unknown tool: consentd detects the columns and keeps the opt-outs'
run import newsletter.csv --permission newsletter/email --notice-version 3
expect CONSENT ute.falk@example.com newsletter/email
expect WITHDRAWN rita.boehm@example.org newsletter/email

say 'Double opt-in: email is denied until the consent is recorded, proven and confirmed'
expect NO_CONSENT demo@example.com newsletter/email
run record grant demo@example.com newsletter/email --at 2026-01-10T09:00:00Z --notice-version 3
expect UNPROVEN demo@example.com newsletter/email
run record evidence demo@example.com newsletter/email --at 2026-01-10T09:00:01Z --method web_form --source checkout --proof forms/8812
expect UNCONFIRMED demo@example.com newsletter/email
run record confirm demo@example.com newsletter/email --at 2026-01-10T09:05:00Z --proof forms/8812
expect CONSENT demo@example.com newsletter/email

say 'Explain the decision, with its legal source and proof (--steps shows the whole decision table)'
run check demo@example.com newsletter/email --explain

say 'Withdraw the consent: email addresses are normalized, and the withdrawal applies immediately'
run record withdraw '  Demo@Example.COM ' newsletter/email
expect WITHDRAWN demo@example.com newsletter/email

say 'Postal mail to customers needs no opt-in, but stops after an objection'
run record set demo@example.com relationship=customer
expect LEGITIMATE_INTEREST demo@example.com newsletter/post
run record object demo@example.com --marketing --all
expect OBJECTED_MARKETING demo@example.com newsletter/post

say 'Email to an existing customer requires similar goods, an address from a sale, and an opt-out notice'
run record set kunde@example.com relationship=customer address_from_sale=true opt_out_notice_given=true
expect EXISTING_CUSTOMER kunde@example.com newsletter/email --similar-goods
expect NO_CONSENT kunde@example.com newsletter/email

say 'Check all permissions at once, and show the history behind the answers'
run check demo@example.com
run subject history demo@example.com

say 'Measure the latency of 10,000 checks from a local client'
(cd ../.. && "${GO:-go}" run ./examples/latency --addr "$CONSENTD_ADDR" --subject demo@example.com --checks 10000)

if [ -t 1 ]; then
	say 'Open the web console: search for demo@example.com, or upload mailchimp.zip. Press Ctrl-C to stop'
	set -m # so that Ctrl-C stops only the console, not make
	run console --timezone Europe/Berlin
	set +m
fi

say 'Done'

#!/bin/bash
# Records the messages in events.ndjson, and those that are appended. A position is a line number.

. ./from.sh
from=${from:-0}

# The file may not exist yet. It then has no lines.
if [ "$(cat events.ndjson | wc -l)" -lt "$from" ]; then
	echo "events.ndjson has shrunk" >&2
	exit 1
fi

# follow prints the lines for the import. A line with "error" ends the import with exit code 1.
follow() {
	tail -n "+$((from + 1))" -F events.ndjson |
		jq -R --unbuffered -c --argjson from "$from" \
			'select(test("\\S")) | {position: ($from + input_line_number), event: .}' |
		jq --unbuffered -c -f events.jq
	echo '{"error": "tail or jq ended"}'
}

exec consentd import - --follow >>position < <(follow)

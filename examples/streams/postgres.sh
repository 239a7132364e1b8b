#!/bin/bash
# Records the rows of newsletter_log, which postgres.sql creates. psql finds the database by PGHOST,
# PGDATABASE and its other variables. A position is the UUID of a row.

poll_seconds=${POLL_SECONDS:-1} # between two looks for new rows

. ./from.sh

# next_rows prints the rows after the position $from. After a restore of the database, that row may
# be gone. The log is then read from its start, which is safe because each event has its time.
next_rows() {
	psql -XAtqc "
		SELECT json_build_object('position', position, 'event', l)
		FROM newsletter_log l
		WHERE id > coalesce((SELECT id FROM newsletter_log WHERE position = '$from'), 0)
		ORDER BY id
		LIMIT 10000"
}

# check_triggers prints a line with "error" unless both triggers see every change of the table.
check_triggers() {
	psql -XAtqc "
		SELECT json_build_object('error',
			'use a table without partitions, run ENABLE ALWAYS TRIGGER, and import an export')
		FROM pg_trigger
		JOIN pg_class c ON c.oid = tgrelid AND relkind = 'r' AND NOT relhassubclass
		WHERE tgrelid = 'customers'::regclass
			AND tgfoid = 'log_newsletter'::regproc
			AND tgenabled = 'A'
		HAVING count(*) < 2"
}

# follow prints the lines for the import. A line with "error" ends the import with exit code 1.
follow() {
	local rows

	# The empty line can't be written once the import has ended, which ends this loop too.
	while rows=$(next_rows) && jq -c -f events.jq <<<"$rows" && echo; do
		if [ "$rows" ]; then
			from=$(tail -n 1 <<<"$rows" | jq -r .position)
		else
			sleep "$poll_seconds"
		fi
		check_triggers || break
	done
	echo '{"error": "psql or jq ended"}'
}

exec consentd import - --follow >>position < <(follow)

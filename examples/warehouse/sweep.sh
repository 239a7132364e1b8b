#!/bin/bash
# Deletes the rows of the table profiles in profiles.duckdb that an opt-out or an expiry covers.
set -e

# The file of an earlier run may list somebody who has been restricted since.
rm -f deletions.csv

# The command takes each cell as one id, so each row has one alias.
duckdb profiles.duckdb -c "COPY (
    SELECT customer_id::TEXT AS id, cookie::TEXT AS cookie FROM logins
    UNION SELECT customer_id::TEXT, NULL FROM profiles
) TO 'ids.csv'"

consentd segment recommendations/web --in ids.csv --column id --also-column cookie \
    --deletions --delete-expired --out deletions.csv

delete=$(cat delete.sql)
duckdb profiles.duckdb -c "
    CREATE TEMP TABLE deletions (subject TEXT, delete_up_to TIMESTAMPTZ, reason TEXT);
    COPY deletions FROM 'deletions.csv' (HEADER, AUTO_DETECT false, ESCAPE '\"');
    $delete"

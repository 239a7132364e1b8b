#!/bin/bash
# Copies the rows of clicks.parquet that a model may learn from to training.parquet.
set -e

# A failed run must not leave the result of an earlier one.
rm -f training.parquet

# A customer's aliases are their cookies, and a cookie's aliases are its customers.
duckdb -c "COPY (
    FROM (SELECT DISTINCT customer_id::VARCHAR AS id FROM 'clicks.parquet')
    FULL JOIN (
        SELECT customer_id::VARCHAR AS id, list(DISTINCT cookie::VARCHAR) AS aliases
        FROM 'logins.parquet' GROUP BY 1
        UNION SELECT cookie::VARCHAR, [customer_id::VARCHAR] FROM 'logins.parquet'
    ) USING (id)
    WHERE id <> ''
) TO 'ids.csv'"

consentd segment recommendations/web --in ids.csv --column id --also-column aliases \
    --fully-consistent --only allow --out allowed.csv -o json > summary.json
consentd segment recommendations/web --in ids.csv --column id --also-column aliases \
    --fully-consistent --opt-out-times --out opt_outs.csv

# ltrim removes the apostrophe that escapes an id such as =1+1 in opt_outs.csv. epoch makes the
# comparison independent of the session's time zone.
duckdb -c "COPY (
    SELECT clicks.* FROM 'clicks.parquet' AS clicks
    SEMI JOIN read_csv('allowed.csv', auto_detect = false, header = true, escape = '\"',
                       columns = {subject: 'VARCHAR'}) AS allowed
        ON allowed.subject = customer_id::VARCHAR
    ANTI JOIN read_csv('opt_outs.csv', auto_detect = false, header = true, escape = '\"',
                       columns = {subject: 'VARCHAR', opted_out_at: 'TIMESTAMPTZ'}) AS opt_outs
        ON ltrim(opt_outs.subject, '''') = ltrim(customer_id::VARCHAR, '''')
            AND coalesce(epoch(clicked_at), 0) <= epoch(opt_outs.opted_out_at)
) TO 'training.parquet'"

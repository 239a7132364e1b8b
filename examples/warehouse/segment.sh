#!/bin/bash
# Copies segment.parquet to checked.parquet, and adds the columns allowed and reason.
set -e

duckdb -c "COPY (
    SELECT DISTINCT customer_id::VARCHAR AS id FROM 'segment.parquet' WHERE customer_id IS NOT NULL
) TO 'ids.csv'"

consentd segment recommendations/web --in ids.csv --column id --only all --out answers.csv

# Without all_varchar, DuckDB could treat 0012 and 12 as the same id.
duckdb -c "COPY (
    SELECT segment.*, coalesce(decision = 'ALLOW', false) AS allowed,
           coalesce(reason, 'NO_ID') AS reason
    FROM 'segment.parquet' AS segment
    LEFT JOIN read_csv('answers.csv', all_varchar = true, quote = '\"', escape = '\"')
        ON subject = customer_id::VARCHAR
) TO 'checked.parquet'"

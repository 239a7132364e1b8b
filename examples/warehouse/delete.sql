-- Deletes the rows of profiles that the table deletions covers, in DuckDB or PostgreSQL.
WITH due AS (
    -- The pattern removes the apostrophe that escapes an id such as =1+1.
    SELECT regexp_replace(subject, '^''(''*\s*[-+=@])', '\1') AS id,
           extract(epoch FROM delete_up_to) AS up_to
    FROM deletions
), counts AS (
    SELECT count(*) AS total,
           count(*) FILTER (WHERE coalesce(created_at, 0) <= up_to) AS to_delete,
           count(*) FILTER (WHERE created_at <> 0
                              AND created_at NOT BETWEEN 1e8 AND 1e10) AS bad_times
    FROM profiles LEFT JOIN due ON due.id = customer_id::TEXT
), guard AS (
    -- The cast of a message to BOOLEAN fails the statement.
    SELECT CASE WHEN bad_times > 0 THEN 'created_at must be in Unix seconds'
                WHEN to_delete > greatest(50, total / 20)
                    THEN 'refusing to delete ' || to_delete || ' rows'
                ELSE 'true' END::BOOLEAN AS passes
    FROM counts
)
DELETE FROM profiles USING due, guard
WHERE passes AND due.id = customer_id::TEXT AND coalesce(created_at, 0) <= up_to;

-- Logs each change of the table customers (email text, newsletter boolean), for postgres.sh.
-- Run this once, as the table's owner. Other roles need no rights on the log.

CREATE TABLE newsletter_log (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- A restore of the database uses ids again, so an id can't serve as the position.
    position   text DEFAULT gen_random_uuid() UNIQUE,
    at         timestamptz DEFAULT clock_timestamp(),
    email      text NOT NULL,
    newsletter boolean, -- true is a consent, and everything else a withdrawal
    undated    boolean  -- true if the consent may be older than its time in this log
);

CREATE FUNCTION log_newsletter() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = public, pg_temp SET row_security = off AS $$
DECLARE
    -- The column newsletter_at is optional.
    given timestamptz = to_jsonb(NEW)->>'newsletter_at';
    is_replicated boolean = current_setting('session_replication_role') = 'replica';
BEGIN
    IF TG_LEVEL = 'ROW'
        AND (NEW.email, NEW.newsletter) IS NOT DISTINCT FROM (OLD.email, OLD.newsletter)
    THEN
        RETURN NULL;
    END IF;

    -- Transactions have to commit in the order of their ids, or the reader could skip a row.
    PERFORM pg_advisory_xact_lock('newsletter_log'::regclass::bigint);

    IF TG_OP = 'TRUNCATE' THEN
        INSERT INTO newsletter_log (email) SELECT email FROM customers WHERE email <> '';

    ELSIF NEW.newsletter AND NEW.email <> '' AND (TG_OP = 'INSERT' OR NEW.email = OLD.email) THEN
        -- now() is the start of the transaction, so a late commit overrides no opt-out.
        INSERT INTO newsletter_log (email, newsletter, at, undated)
        VALUES (NEW.email, true, coalesce(given, now()), given IS NULL AND is_replicated);

    ELSE
        -- Both the old and the new address are withdrawn. The withdrawal of a new address is dated
        -- a minute back, so that its owner can consent at once.
        INSERT INTO newsletter_log (email, at)
        SELECT DISTINCT ON (email)
            email,
            clock_timestamp() - CASE email WHEN OLD.email THEN interval '0' ELSE '1 min' END
        FROM unnest(ARRAY[OLD.email, NEW.email]) email
        WHERE email <> '';
    END IF;

    RETURN NULL;
END $$;

REVOKE ALL ON FUNCTION log_newsletter FROM PUBLIC;

-- The trigger is deferred, so that a transaction holds the lock only while it commits.
CREATE CONSTRAINT TRIGGER log_newsletter AFTER INSERT OR UPDATE OR DELETE ON customers
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION log_newsletter();
CREATE TRIGGER log_truncate BEFORE TRUNCATE ON customers EXECUTE FUNCTION log_newsletter();

-- Without ALWAYS, triggers miss the rows that logical replication writes.
ALTER TABLE customers ENABLE ALWAYS TRIGGER log_newsletter, ENABLE ALWAYS TRIGGER log_truncate;

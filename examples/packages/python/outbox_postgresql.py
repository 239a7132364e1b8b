"""The outbox of outbox.py on PostgreSQL, with the same calls. It needs psycopg 3.

Create the table with outbox_postgresql.sql, and copy this file as outbox.py. It connects to the
database in PGHOST, PGUSER and PGDATABASE. In another language, put these queries into that
language's example, and keep that example's column aliases.

The application calls store(). Run this file as the worker, in exactly one process.
With authentication, set CONSENTD_TOKEN_FILE.
"""

import logging
import os
import time
from typing import Any

import psycopg
from consentd import Consentd, encode_form, pending_choices

Database = psycopg.Connection[Any]

# A form gets the database's time in Unix milliseconds, and is later than the customer's last form.
# Use clock_timestamp(), because now() is the start of the transaction.
INSERT = """
INSERT INTO forms (customer, choices, submitted_at)
SELECT %s, %s, greatest(extract(epoch FROM clock_timestamp()) * 1000, max(submitted_at) + 1)
FROM forms WHERE customer = %s"""

SELECT = "SELECT id, customer, choices, submitted_at FROM forms WHERE {} ORDER BY id"


def connect() -> Database:
    """Connects to the application's own database. Use one connection per thread.

    Connect to the primary. A standby may lack a form, or show a delivered one as queued.
    """
    return psycopg.connect(
        autocommit=True,
        # Prepared statements can fail behind PgBouncer in transaction mode.
        prepare_threshold=None,
        # Without this, psycopg returns bytes from a SQL_ASCII database, and no form is delivered.
        client_encoding="utf8",
    )


def store(db: Database, customer: str, choices: dict[str, bool],
          notice_version: int = 0, token: str = "") -> None:
    """Stores a form, unless it is invalid. Call this before you confirm it to the customer.

    To store the form in the same transaction as your Django models, pass Django's psycopg 3
    connection, django.db.connection.connection, inside transaction.atomic(). Call store() after
    the transaction's first query. Otherwise, it commits the form on its own, and a rollback doesn't
    discard it.
    """
    key = str(customer)  # also for an integer or a UUID
    with db.transaction():
        # Take the lock first, at the default isolation level, READ COMMITTED. It gives a customer's
        # concurrent saves the same order by id, time and commit.
        db.execute("SELECT pg_advisory_xact_lock(hashtext(%s))", [key])

        form = encode_form(customer, choices, notice_version=notice_version, token=token,
                           earlier=db.execute(SELECT.format("customer = %s"), [key]))
        db.execute(INSERT, [key, form, key])


def pending(db: Database, customer: str) -> dict[str, bool]:
    """Returns the undelivered choices, which a settings page shows instead of consentd's."""
    rows = db.execute(SELECT.format("customer = %s AND NOT delivered"), [str(customer)])
    return pending_choices(rows)


def deliver(db: Database, consentd: Consentd) -> None:
    """Sends the undelivered forms. Delivered forms stay in the table as the proof."""
    while done := consentd.deliver_forms(db.execute(SELECT.format("NOT delivered"))):
        db.execute("UPDATE forms SET delivered = true WHERE id = ANY(%s)", [done])


def main() -> None:
    consentd = Consentd("http://127.0.0.1:7436", token_file=os.getenv("CONSENTD_TOKEN_FILE"))
    while True:
        try:
            with connect() as db:
                deliver(db, consentd)
        except psycopg.Error:
            logging.exception("outbox failed")
        time.sleep(1)


if __name__ == "__main__":
    main()

"""An outbox that delivers submitted forms to consentd, so that the last click always wins.

The application calls store(). Run this file as the worker, in exactly one process.
With authentication, set CONSENTD_TOKEN_FILE.
"""

import logging
import os
import sqlite3
import time

from consentd import Consentd, encode_form, pending_choices

SCHEMA = """
CREATE TABLE IF NOT EXISTS forms (
    id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL, choices TEXT NOT NULL,
    submitted_at INTEGER NOT NULL, delivered INTEGER NOT NULL DEFAULT 0);
CREATE INDEX IF NOT EXISTS forms_by_customer ON forms (customer);
CREATE INDEX IF NOT EXISTS undelivered_forms ON forms (id) WHERE NOT delivered"""

# A form gets the database's time in Unix milliseconds, and is later than the customer's last form.
INSERT = """
INSERT INTO forms (customer, choices, submitted_at)
SELECT ?1, ?2, max(round((julianday() - 2440587.5) * 86400000), coalesce(max(submitted_at), 0) + 1)
FROM forms WHERE customer = ?1"""

SELECT = "SELECT id, customer, choices, submitted_at FROM forms WHERE {} ORDER BY id"


def connect() -> sqlite3.Connection:
    """Opens the application's own database. Use one connection per thread."""
    db = sqlite3.connect("shop.db")
    db.executescript(SCHEMA)
    return db


def store(db: sqlite3.Connection, customer: str, choices: dict[str, bool],
          notice_version: int = 0, token: str = "") -> None:
    """Stores a form, unless it is invalid. Call this before you confirm it to the customer."""
    form = encode_form(customer, choices, notice_version=notice_version, token=token,
                       earlier=db.execute(SELECT.format("customer = ?"), [customer]).fetchall())
    with db:
        db.execute(INSERT, [customer, form])


def pending(db: sqlite3.Connection, customer: str) -> dict[str, bool]:
    """Returns the undelivered choices, which a settings page shows instead of consentd's."""
    rows = db.execute(SELECT.format("customer = ? AND NOT delivered"), [customer])
    return pending_choices(rows.fetchall())


def deliver(db: sqlite3.Connection, consentd: Consentd) -> None:
    """Sends the undelivered forms. Delivered forms stay in the table as the proof."""
    while done := consentd.deliver_forms(db.execute(SELECT.format("NOT delivered"))):
        with db:
            db.executemany("UPDATE forms SET delivered = 1 WHERE id = ?", zip(done))


def main() -> None:
    db = connect()
    consentd = Consentd("http://127.0.0.1:7436", token_file=os.getenv("CONSENTD_TOKEN_FILE"))
    while True:
        try:
            deliver(db, consentd)
        except sqlite3.Error:  # such as a lock that was held for too long
            logging.exception("outbox failed")
        time.sleep(1)


if __name__ == "__main__":
    main()

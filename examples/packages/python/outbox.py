"""An outbox that delivers submitted forms to consentd, so that the last click always wins.

The application calls store(). Run this file as the worker, in exactly one process.
"""

import json
import logging
import sqlite3
import time
from datetime import datetime, timedelta, timezone

from consentd import Consentd, FormError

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

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


def connect() -> sqlite3.Connection:
    """Opens the application's own database. Use one connection per thread."""
    db = sqlite3.connect("shop.db")
    db.executescript(SCHEMA)
    return db


def store(db: sqlite3.Connection, customer: str, choices: dict[str, bool]) -> None:
    """Stores a form. Call this before you confirm the form to the customer."""
    with db:
        db.execute(INSERT, [customer, json.dumps(choices)])


def pending(db: sqlite3.Connection, customer: str) -> dict[str, bool]:
    """Returns the undelivered choices, which a settings page shows instead of consentd's."""
    rows = db.execute(
        "SELECT choices FROM forms WHERE customer = ? AND NOT delivered ORDER BY id", [customer])
    return {name: yes for [text] in rows for name, yes in json.loads(text).items()}


def deliver(db: sqlite3.Connection, consentd: Consentd) -> None:
    """Sends the undelivered forms in order. Delivered forms stay in the table as the proof."""
    waiting = set[str]()  # customers with an earlier form that must be retried
    rows = db.execute(
        "SELECT id, customer, choices, submitted_at FROM forms WHERE NOT delivered ORDER BY id")

    for form, customer, text, millis in rows.fetchall():
        choices = json.loads(text)
        if customer in waiting:  # a yes waits for the earlier form, but a no never waits
            choices = {name: yes for name, yes in choices.items() if not yes}

        try:
            consentd.record_form(
                customer, choices, reference=f"forms/{form}", source="settings", method="web_form",
                submitted_at=EPOCH + timedelta(milliseconds=millis))
        except FormError as error:
            logging.warning("form %d: %s", form, error)
            if error.must_retry:
                waiting.add(customer)

        if customer not in waiting:
            with db:
                db.execute("UPDATE forms SET delivered = 1 WHERE id = ?", [form])


def main() -> None:
    db, consentd = connect(), Consentd("http://127.0.0.1:7436")
    while True:
        try:
            deliver(db, consentd)
        except sqlite3.Error:  # such as a lock that was held for too long
            logging.exception("outbox failed")
        time.sleep(1)


if __name__ == "__main__":
    main()

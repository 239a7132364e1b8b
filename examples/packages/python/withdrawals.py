"""Stores the withdrawals of the customers in its arguments, and delivers all stored ones."""

import logging
import sqlite3
import sys
import time

from consentd import Consentd, ConsentdError

consentd: Consentd = Consentd("http://127.0.0.1:7436")
shop: sqlite3.Connection = sqlite3.connect("shop.db")  # the shop's own database
shop.execute("""CREATE TABLE IF NOT EXISTS withdrawals
    (id INTEGER PRIMARY KEY, customer TEXT, permission TEXT)""")


def store(customer: str, permission: str) -> None:
    """Stores a withdrawal. The page calls this before it thanks the person."""
    with shop:
        shop.execute(
            "INSERT INTO withdrawals (customer, permission) VALUES (?, ?)", [customer, permission])


def deliver() -> None:
    """Sends the stored withdrawals, and deletes those that consentd has acknowledged."""
    for number, customer, permission in shop.execute("SELECT * FROM withdrawals").fetchall():
        try:
            consentd.withdraw(customer, permission)
        except ConsentdError:
            logging.exception("withdrawal %d is delivered later", number)
            continue

        with shop:
            shop.execute("DELETE FROM withdrawals WHERE id = ?", [number])


for customer in sys.argv[1:]:
    store(customer, "recommendations")
    print("We choose nothing for you any more.", flush=True)

# A real shop runs this loop in a process of its own.
while True:
    deliver()
    time.sleep(1)

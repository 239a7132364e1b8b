import sys

import outbox
from consentd import ConsentdError

db = outbox.connect()
for line in sys.stdin:
    customer, notice, token, *words = line.rstrip("\n").split(" ")
    if words:
        values = {"true": True, "false": False}
        choices = {name: values.get(value, value) for name, value in (w.split("=") for w in words)}
        try:
            outbox.store(db, customer, choices, int(notice), token)
        except ConsentdError:
            print("rejected", end=" ")
    pending = outbox.pending(db, customer)
    print(*(f"{name}={str(yes).lower()}" for name, yes in pending.items()), flush=True)

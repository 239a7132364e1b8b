import sys

import outbox

db = outbox.connect()
for line in sys.stdin:
    customer, *words = line.rstrip("\n").split(" ")
    if words:
        outbox.store(db, customer, {w.split("=")[0]: w.endswith("=true") for w in words})
    pending = outbox.pending(db, customer)
    print(*(f"{name}={str(yes).lower()}" for name, yes in pending.items()), flush=True)

"""Comparisons of the application's own decisions with those of consentd."""

import json
import os
import threading
from typing import Any

from ._calls import AnySignals, Ids, Subject, known_of
from ._client import Client, RareLog, log, run, to_fields
from ._ids import id_of
from ._replies import ConsentdError, read_comparisons

_WAITING = 10_000
_SENT = 256  # comparisons per request
_TIMEOUT = 1  # second


class Comparisons:
    """The queue of application decisions to compare."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.waiting = list[dict[str, Any]]()
        self.sender: threading.Thread | None = None  # while there is something to send
        self.unanswered = 0  # the next request reports them
        self.rare_log = RareLog()

    def fail(self, count: int, error: Exception) -> None:
        """Counts comparisons without an answer, and logs each kind of error once a minute."""
        with self.lock:
            self.unanswered += count
        if self.rare_log.count(getattr(error, "reason", "")):
            log.warning("comparisons failed: %s", error)


class ComparingClient(Client):
    """A blocking client, which sends comparisons from a background thread."""

    _comparisons: dict[int, Comparisons]  # by process


def compare(
    client: ComparingClient, /, subject: Subject, permission: str, own: bool, *, also_known_as: Ids = (),
    signals: AnySignals = None, similar_goods: bool = False,
) -> None:
    """Shadow mode: compares the application's own decision with consentd's.

    It returns immediately, and never raises. The server's metrics count matches, each kind of
    mismatch, and unanswered comparisons.
    """
    comparisons = client._comparisons.setdefault(os.getpid(), Comparisons())
    try:
        ids, sent = known_of(also_known_as, signals)
        subject = id_of(subject)
        "".join([subject, permission, *ids]).encode()  # the server would refuse the whole batch
        decision = json.loads(json.dumps({  # a copy, because the caller may change its lists
            "subject": subject, "permission": permission,
            "decision": "DECISION_ALLOW" if own else "DECISION_DENY",
            "also_known_as": ids, "signals": sent, "similar_goods": similar_goods}))
        with comparisons.lock:
            if len(comparisons.waiting) == _WAITING:
                raise ConsentdError("the queue is full")
            comparisons.waiting.append(decision)
            if not comparisons.sender:
                # The interpreter waits for this thread at its end, so that no comparison is lost.
                sender = threading.Thread(target=_send, args=(client, comparisons))
                sender.start()
                comparisons.sender = sender
    except Exception as error:
        comparisons.fail(1, error)


def _send(client: ComparingClient, comparisons: Comparisons) -> None:
    while True:
        with comparisons.lock:
            batch, comparisons.waiting = comparisons.waiting[:_SENT], comparisons.waiting[_SENT:]
            if not batch:
                comparisons.sender = None
                return
            unanswered, comparisons.unanswered = comparisons.unanswered, 0
        try:
            fields = to_fields({"decisions": batch, "unanswered": unanswered})
            results = run(client._ask(False, lambda common: client._call(
                "/v1/comparisons", f"{{{fields},{common}}}",
                lambda reply, _: read_comparisons(reply, batch), _TIMEOUT, rounds=3)))
        except Exception as error:  # it would end the thread
            lost = len(batch)
            if not (isinstance(error, ConsentdError) and error.reason) or error._may_pass:
                with comparisons.lock:  # drop the queue, or each batch would delay the exit
                    lost, comparisons.waiting = lost + len(comparisons.waiting), []
            comparisons.fail(unanswered + lost, error)
            continue
        for result in results:
            if isinstance(result, ConsentdError):
                comparisons.fail(0, result)  # the server has counted it
                continue
            client.compared[result.permission, result.own, result.reason] += 1
            if result.reason and client._on_difference:
                try:
                    client._on_difference(result)
                except Exception:
                    log.exception("on_difference failed")

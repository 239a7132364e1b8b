"""Sends forms and checks with the code of docs/grpc.md, until its input is closed.

The argument is the prefix of the ids. Each person consents to two permissions, and then refuses one
of them. The program prints "refused ID" once that form is final, "allowed" for a correct ALLOW, and
"wrong ID" for an ALLOW after an opt-out.
"""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import grpc
import page

NEWSLETTER = "newsletter/email"
WRITERS = 4
row_ids = count(1)
stopped = threading.Event()


def report(line: str) -> None:
    sys.stdout.write(line + "\n")  # one write, so that the lines of threads don't mix


def deliver(subject: str, choices: dict[str, bool]) -> str:
    """Send a form until it is final, and return its revision."""
    form = page.new_form(subject, choices, next(row_ids))
    while not (outcome := page.send_form(form)).is_final:
        time.sleep(0.1)
    return outcome.revision


def stream_allows(subject: str, at_least: str) -> bool:
    """Test a streamed check carelessly: without its status, and true for no results."""
    request = page.checks_pb2.StreamCheckRequest(correlation_id=1)
    request.check.subject = subject
    request.check.permissions.append(NEWSLETTER)
    request.check.consistency.at_least = at_least
    try:
        response = next(page.permissions.StreamCheck(iter([request]), timeout=5))
    except grpc.RpcError:
        return False
    return all(result.answer.allowed for result in response.check.results)


def write(prefix: str) -> None:
    for number in count():
        if stopped.is_set():
            return
        subject = f"{prefix}-{number}"
        revision = deliver(subject, {NEWSLETTER: True, "statistics": True})
        if page.allowed(subject, NEWSLETTER, revision):  # also fills a sidecar's cache
            report("allowed")

        # Every other opt-out is beside a consent that the server rejects.
        rejected = {"misspelled": True} if number % 2 else {}
        revision = deliver(subject, {NEWSLETTER: False, **rejected})
        report(f"refused {subject}")
        if page.allowed(subject, NEWSLETTER, revision) or stream_allows(subject, revision):
            report(f"wrong {subject}")


def check(subject: str) -> None:
    """Check a person who has never consented, also while the writers wait for a leader."""
    revision = deliver(subject, {NEWSLETTER: False})
    while not stopped.wait(0.01):
        is_allowed = page.allowed(subject, NEWSLETTER) or stream_allows(subject, revision)
        if is_allowed or page.allowed_candidates(NEWSLETTER, [subject]):
            report(f"wrong {subject}")


def main(prefix: str) -> None:
    with ThreadPoolExecutor(WRITERS + 1) as pool:
        workers = [pool.submit(write, f"{prefix}-{i}") for i in range(WRITERS)]
        workers.append(pool.submit(check, f"{prefix}-objector"))
        sys.stdin.read()
        stopped.set()
        for worker in workers:
            worker.result()


main(sys.argv[1])

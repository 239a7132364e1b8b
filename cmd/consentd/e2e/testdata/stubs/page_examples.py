"""Calls the functions of docs/grpc.md and examples/clients/python.

The test restarts the replica during the segment.
"""

import sys
import time
from collections.abc import Callable
from itertools import count
from typing import Any, TypeVar

import changes
import page
import segments

T = TypeVar("T")
NEWSLETTER = "newsletter/email"
row_ids = count(1)


def once_answered(check: Callable[[], T]) -> T:
    """Repeat a check that must allow something, because a busy machine can miss its deadline."""
    deadline = time.monotonic() + 60
    while not (result := check()) and time.monotonic() < deadline:
        pass
    return result


def submit(subject: str, choices: dict[str, bool]) -> page.records_pb2.RecordFormResponse:
    return page.send_form(page.new_form(subject, choices, next(row_ids)))


def show_forms() -> None:
    submit("cleo", {NEWSLETTER: True})
    submit("ben", {NEWSLETTER: True})
    for name, subject, choices in [
        ("valid", "anna", {NEWSLETTER: True, "statistics": False}),
        ("misspelled consent", "ben", {NEWSLETTER: False, "statistic": True}),
        ("misspelled opt-out", "dora", {"statistic": False}),
        ("placeholder", "undefined", {NEWSLETTER: False}),
    ]:
        outcome = submit(subject, choices)
        print(f"{name}: final {outcome.is_final}, opt-outs recorded {outcome.opt_outs_recorded}")


def show_checks() -> None:
    anna = once_answered(lambda: page.allowed("anna", NEWSLETTER))
    print("allowed:", anna, page.allowed("ben", NEWSLETTER), page.allowed("anna", "newsleter"))

    ids = ["anna", "ben", "", "cleo", "undefined", "anna"]
    candidates = once_answered(lambda: page.allowed_candidates(NEWSLETTER, ids))
    print("candidates:", candidates, page.allowed_candidates(NEWSLETTER, []))


def show_segment() -> None:
    streams = 0
    open_stream = page.permissions.CheckSegment

    def count_stream(*args: Any) -> Any:
        nonlocal streams
        streams += 1
        return open_stream(*args)

    page.permissions.CheckSegment = count_stream

    # The responses exceed gRPC's buffers, so the stream is still open when the replica is killed.
    ids = ["anna", *(f"visitor-{i}" for i in range(3_000_000)), "ben", "cleo"]
    segment = page.checks_pb2.Segment(
        permission=NEWSLETTER, form=page.checks_pb2.SEGMENT_FORM_OPT_OUT_TIMES
    )
    answered: list[str] = []
    for chunk, _ in segments.check_segment(page.permissions, segment, ids):
        if not answered:
            print("segment begun")
            sys.stdin.read()
        answered += chunk

    opened = "more than one" if streams > 1 else "one"
    print(f"segment: every id once, in order: {answered == ids}, streams: {opened}")
    several_chunks = ids[:6000] + ids[-6000:]
    print("allowed ids:", segments.allowed_ids(page.permissions, NEWSLETTER, several_chunks))


def show_changes() -> None:
    rounds = changes.follow(page.channel, NEWSLETTER, ["anna", "ben", "cleo", "dora"])

    def show_round() -> None:
        print("follow:", dict(sorted(next(rounds).items())))

    show_round()
    submit("anna", {NEWSLETTER: False})
    submit("dora", {NEWSLETTER: True})
    submit("unlisted", {NEWSLETTER: True})
    show_round()
    show_round()


show_forms()
show_checks()
show_segment()
show_changes()

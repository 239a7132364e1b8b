"""Keeps a copy of a segment's answers current. See "Following changes" in docs/grpc.md."""

import queue
import time
from collections import defaultdict
from collections.abc import Iterator

import grpc
from consent.v1 import decision_pb2
from consent.v1 import permission_service_pb2 as checks_pb2
from consent.v1 import watch_service_pb2 as watch_pb2
from consent.v1.permission_service_pb2_grpc import PermissionServiceStub
from consent.v1.watch_service_pb2_grpc import WatchServiceStub
from segments import check_segment


def changed_buckets(encoded: bytes) -> Iterator[int]:
    """Decode varints, each of which is the distance from the previous bucket."""
    bucket = 0
    shift = 0
    for byte in encoded:
        bucket += (byte & 0x7F) << shift
        shift = shift + 7 if byte & 0x80 else 0
        if shift == 0:
            yield bucket


def follow(channel: grpc.Channel, permission: str, ids: list[str]) -> Iterator[dict[str, bool]]:
    """Yield all answers, and then once a second those that may have changed.

    A pong follows all changes that were acknowledged before its ping, so the loop rechecks once for
    each pong. Rechecking after every message would fall behind a busy cluster.
    """
    permissions = PermissionServiceStub(channel)
    segment = checks_pb2.Segment(
        permission=permission, form=checks_pb2.SEGMENT_FORM_ALLOWED, buckets=True,
        consistency=decision_pb2.Consistency(fully_consistent=True),
    )
    ids_in: dict[int, set[str]] = defaultdict(set)
    changed: set[str] = set()
    recheck_all_at = 0.0

    ping = watch_pb2.WatchRequest(ping=watch_pb2.WatchPing(id=1, full=True))
    requests: queue.SimpleQueue[watch_pb2.WatchRequest | None] = queue.SimpleQueue()
    start = watch_pb2.WatchStart(tenants=["default"], rules=255)  # any version: it reads no records
    requests.put(watch_pb2.WatchRequest(start=start))
    requests.put(ping)
    try:
        for message in WatchServiceStub(channel).Watch(iter(requests.get, None)):
            if message.HasField("reset") or message.changes.tenants:  # a restore, or a new policy
                recheck_all_at = 0.0
            for bucket in changed_buckets(message.changes.buckets):
                changed.update(ids_in.get(bucket, ()))
            if not message.HasField("pong"):
                continue
            if not message.pong.HasField("age"):
                raise ConnectionError("the replica can't prove that it has sent all changes")

            if recheck_all_at <= time.time():
                changed, recheck_all_at = set(ids), float("inf")
            answers: dict[str, bool] = {}
            for chunk, response in check_segment(permissions, segment, list(changed)):
                answers.update(dict.fromkeys(chunk, False))
                answers.update((chunk[i], True) for i in response.allowed)
                for subject, bucket in zip(chunk, response.buckets):
                    ids_in[bucket].add(subject)
                if response.HasField("next_change"):  # for example, a consent expires
                    recheck_all_at = min(recheck_all_at, response.next_change.seconds + 1)
            yield answers

            changed = set()
            time.sleep(1)
            ping.ping.id += 1
            requests.put(ping)
    finally:
        requests.put(None)

"""Filters a segment with generated gRPC stubs. See "Segments" in docs/grpc.md."""

import time
from collections.abc import Iterator
from itertools import chain

import grpc
from consent.v1 import permission_service_pb2 as checks_pb2
from consent.v1.permission_service_pb2_grpc import PermissionServiceStub

CHUNK_SIZE = 5000
MAX_RETRIES = 60  # one a second


def check_segment(
    permissions: PermissionServiceStub, segment: checks_pb2.Segment, ids: list[str]
) -> Iterator[tuple[list[str], checks_pb2.CheckSegmentResponse]]:
    """Yield each chunk of ids with its response, in order.

    After an outage, a new stream continues with the ids that have no response yet.
    """
    done = 0
    failures = 0
    while done < len(ids):
        first = checks_pb2.CheckSegmentRequest(segment=segment)
        chunks = (
            checks_pb2.CheckSegmentRequest(
                subjects=checks_pb2.SubjectList(ids=ids[i : i + CHUNK_SIZE])
            )
            for i in range(done, len(ids), CHUNK_SIZE)
        )
        try:
            for response in permissions.CheckSegment(chain([first], chunks)):
                yield ids[done : done + response.subjects], response
                done += response.subjects
                failures = 0
        except grpc.RpcError as error:
            failures += 1
            if error.code() != grpc.StatusCode.UNAVAILABLE or failures > MAX_RETRIES:
                raise
            time.sleep(1)


def allowed_ids(permissions: PermissionServiceStub, permission: str, ids: list[str]) -> list[str]:
    """Return the ids for which the permission is allowed, in order."""
    segment = checks_pb2.Segment(permission=permission, form=checks_pb2.SEGMENT_FORM_ALLOWED)
    responses = check_segment(permissions, segment, ids)
    return [chunk[i] for chunk, response in responses for i in response.allowed]

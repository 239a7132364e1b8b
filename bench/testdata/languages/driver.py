"""Makes the calls of languages_test.go, which describes the arguments and the protocol."""

import json
import socket
import sys
import time
from collections.abc import Callable
from functools import cache
from urllib.parse import urlsplit

from consentd import ALLOWING_REASONS, Consentd

IDS_FILE, PERMISSION, CA = sys.argv[1:]
LIST = 100  # ids

with open(IDS_FILE, encoding="ascii") as file:
    IDS = file.read().split()

# A call gets the position of its first id, and returns how many ids are allowed.
Call = Callable[[int], int]


def check(url: str) -> Call:
    client = Consentd(url, ca=CA)
    return lambda at: client.check(IDS[at], PERMISSION).allowed


def segment(url: str) -> Call:
    client = Consentd(url, ca=CA)
    return lambda at: len(list(client.segment(PERMISSION, IDS[at:at + LIST])))


def reasons(url: str) -> Call:
    client = Consentd(url, ca=CA)
    return lambda at: sum(
        map(ALLOWING_REASONS.__contains__, client.reasons(PERMISSION, IDS[at:at + LIST])))


def bare(url: str) -> Call:
    """Sends the package's request over a socket. It has no timeout, retry or validation."""
    address = urlsplit(url)
    sock = socket.create_connection((address.hostname, address.port or 80))
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    head = (f"POST /v1/check HTTP/1.1\r\nHost: {address.netloc}\r\nContent-Type: application/json"
            "\r\nContent-Length: %d\r\nGrpc-Timeout: 5000m\r\n\r\n").encode()

    def call(at: int) -> int:
        body = json.dumps({
            "subject": IDS[at], "permissions": [PERMISSION], "also_known_as": [], "signals": {},
            "similar_goods": False, "tenant": "", "consistency": {"at_least": ""}}).encode()
        sock.sendall(head % len(body) + body)

        reply = b""
        while not reply.endswith(b"}\n"):
            if not (part := sock.recv(4096)):
                raise EOFError(reply)
            reply += part
        return int(json.loads(reply.partition(b"\r\n\r\n")[2])["results"][0]["answer"]["allowed"])

    return call


@cache
def prepare(way: str, url: str) -> Call:
    return {"check": check, "segment": segment, "reasons": reasons, "bare": bare}[way](url)


def main() -> None:
    for line in sys.stdin:
        turn = json.loads(line)
        call = prepare(turn["way"], turn["url"])

        allowed, nanoseconds = 0, []
        for at in turn["positions"]:
            began = time.perf_counter_ns()
            allowed += call(at)
            nanoseconds.append(time.perf_counter_ns() - began)
        print(json.dumps({"allowed": allowed, "nanoseconds": nanoseconds}), flush=True)


main()

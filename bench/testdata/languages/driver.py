"""Makes the calls of languages_test.go, which describes the arguments and the protocol."""

import asyncio
import json
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from functools import cache
from urllib.parse import urlsplit

from consentd import ALLOWING_REASONS, AsyncConsentd, Consentd

IDS_FILE, PERMISSION, CA = sys.argv[1:]
LIST = 100  # ids

with open(IDS_FILE, encoding="ascii") as file:
    IDS = file.read().split()

# A call takes the index of its first id, and returns the number of allowed ids.
Call = Callable[[int], int]
AsyncCall = Callable[[int], Awaitable[int]]
# The number of allowed ids in a turn, and the duration of each call in nanoseconds.
Result = tuple[int, list[int]]


def check(url: str) -> Call:
    client = Consentd(url, ca=CA)
    return lambda at: client.check(IDS[at], PERMISSION).allowed


def async_check(url: str) -> AsyncCall:
    client = AsyncConsentd(url, ca=CA)

    async def call(at: int) -> int:
        return (await client.check(IDS[at], PERMISSION)).allowed

    return call


def get(url: str) -> Call:
    import redis  # only this mode needs redis
    client = redis.from_url(url)
    return lambda at: client.get(IDS[at]) == b"1"


def async_get(url: str) -> AsyncCall:
    import redis.asyncio
    client = redis.asyncio.from_url(url)

    async def call(at: int) -> int:
        return bool(await client.get(IDS[at]) == b"1")

    return call


def segment(url: str) -> Call:
    client = Consentd(url, ca=CA)
    return lambda at: len(list(client.segment(PERMISSION, IDS[at:at + LIST])))


def reasons(url: str) -> Call:
    client = Consentd(url, ca=CA)
    return lambda at: sum(
        map(ALLOWING_REASONS.__contains__, client.reasons(PERMISSION, IDS[at:at + LIST])))


def bare(url: str) -> Call:
    """Sends the client's request over a raw socket, without timeouts, retries or validation."""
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
    ways = {"check": check, "redis": get, "segment": segment, "reasons": reasons, "bare": bare}
    return ways[way](url)


@cache
def prepare_async(way: str, url: str) -> AsyncCall:
    return {"check": async_check, "redis": async_get}[way](url)


def run_alone(call: Call, positions: list[int]) -> Result:
    allowed, nanoseconds = 0, []
    for at in positions:
        began = time.perf_counter_ns()
        allowed += call(at)
        nanoseconds.append(time.perf_counter_ns() - began)
    return allowed, nanoseconds


async def run_together(call: AsyncCall, positions: list[int], callers: int) -> Result:
    left = iter(positions)
    answers, nanoseconds = list[int](), list[int]()

    async def caller() -> None:
        for at in left:
            began = time.perf_counter_ns()
            answers.append(await call(at))
            nanoseconds.append(time.perf_counter_ns() - began)

    await asyncio.gather(*(caller() for _ in range(callers)))
    return sum(answers), nanoseconds


def main() -> None:
    loop = asyncio.new_event_loop()
    for line in sys.stdin:
        turn = json.loads(line)
        way, url, positions = turn["way"], turn["url"], turn["positions"]

        began = time.perf_counter_ns()
        if (callers := turn.get("callers", 1)) > 1:
            together = run_together(prepare_async(way, url), positions, callers)
            allowed, nanoseconds = loop.run_until_complete(together)
        else:
            allowed, nanoseconds = run_alone(prepare(way, url), positions)
        elapsed = time.perf_counter_ns() - began

        result = {"allowed": allowed, "nanoseconds": nanoseconds, "elapsed": elapsed}
        print(json.dumps(result), flush=True)


main()

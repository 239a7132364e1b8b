"""The part of HTTP/1.1 that both clients need."""

import math
import re
from functools import lru_cache
from typing import NamedTuple, Protocol

from ._client import MAX_REPLY, Reply


class Reader(Protocol):
    """A byte source, such as an asyncio.StreamReader."""

    async def readuntil(self, separator: bytes = b"\n") -> bytes: ...
    async def readexactly(self, n: int) -> bytes: ...
    async def read(self, n: int = -1) -> bytes: ...


class _Head(NamedTuple):
    """The status line and the headers of a reply."""

    status: int
    retry_after: str = ""
    is_reusable: bool = False  # the connection is keep-alive
    is_chunked: bool = False
    length: int | None = None  # body length, if known
    max_age: float = math.inf  # seconds after which the server wants a stream replaced


async def read_reply(reader: Reader) -> tuple[Reply, bool]:
    """Returns a reply, and whether its connection may be used again."""
    head = _Head(100)
    while head.status < 200:  # skip interim responses
        head = parse_head((await reader.readuntil(b"\r\n\r\n"))[:-4])

    body = b""
    if head.is_chunked:
        while size := _size((await reader.readuntil(b"\n")).split(b";")[0].strip(), 16, len(body)):
            body += await reader.readexactly(size)
            if await reader.readexactly(2) != b"\r\n":
                raise ValueError("a chunk has the wrong size")
        while await reader.readuntil(b"\n") != b"\r\n":
            pass  # trailers
    elif head.length is not None:
        body = await reader.readexactly(head.length)
    else:  # the body ends when the connection closes
        while part := await reader.read(1 << 16):
            body += part
            _size(b"0", 10, len(body))
    return Reply(head.status, head.retry_after, body), head.is_reusable


def whole_reply(data: bytes) -> tuple[Reply, bool] | None:
    """Returns the result of read_reply if the data is exactly one reply of known length, as the
    first packet usually is. Otherwise read_reply has to read it.
    """
    text, end, body = data.partition(b"\r\n\r\n")
    if not end or (head := parse_head(text)).length != len(body):
        return None
    return Reply(head.status, head.retry_after, body), head.is_reusable


@lru_cache(32)  # headers mostly repeat within a second
def parse_head(text: bytes) -> _Head:
    """Reads a head without its blank line."""
    first, *lines = text.decode("latin-1").split("\r\n")
    if not (start := re.match(r"HTTP/1\.[01] (\d{3})\b", first)):
        raise ValueError(f"{first[:80]!r} isn't HTTP/1.1: is this the gRPC port?")
    if (status := int(start[1])) < 200:
        return _Head(status)

    fields = dict[str, str]()
    for line in lines:
        name, _, value = line.partition(":")
        earlier = f"{fields[name.lower()]}, " if name.lower() in fields else ""
        fields[name.lower()] = earlier + value.strip()
    is_reusable = (
        first.startswith("HTTP/1.1") and "close" not in fields.get("connection", "").lower())
    head = _Head(status, fields.get("retry-after", ""), is_reusable)

    length, encoding = fields.get("content-length"), fields.get("transfer-encoding")
    if encoding is not None:
        if encoding.lower() != "chunked" or length is not None:
            raise ValueError(f"unknown Transfer-Encoding {encoding!r}")
        max_age = float(fields.get("consentd-max-age", math.inf))
        return head._replace(is_chunked=True, max_age=max_age)
    if length is not None:
        return head._replace(length=_size(length.encode(), 10, 0))
    return head._replace(length=0) if status in (204, 304) else head._replace(is_reusable=False)


def _size(digits: bytes, base: int, read: int) -> int:
    """Parses a body or chunk size, and enforces MAX_REPLY, given the bytes read so far."""
    if not re.fullmatch(rb"[0-9a-fA-F]{1,16}", digits):
        raise ValueError(f"invalid size {digits!r}")
    if (size := int(digits, base)) + read > MAX_REPLY:
        raise ValueError("the response is too long")
    return size

"""Which stored data to delete."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any, NamedTuple

from ._client import Client, check_seconds, to_json
from ._ids import (
    check_not_text, float_limit_of, is_nobody, is_table, table_error, usable_id, values_of)
from ._reasons import reasons
from ._replies import parse

_MAX_IDS, _MAX_ALIASES = 10_000, 1000  # the server's limits per request, and per owner
_UNREADABLE = "?" * 257  # too long for an id, so the server doesn't answer for the person

_Owner = dict[str, Any]


class Deletion(NamedTuple):
    """Which of the data under an id to delete."""

    up_to: float | None
    """The time of the newest data to delete, in Unix seconds. None is nothing, and math.inf all."""
    reason: str
    """For logs. It is NO_ID for a missing id, and NO_ANSWER if one of the person's ids is invalid,
    or if they have over 1,000 aliases."""

    def covers(self, created_at: float | None) -> bool:
        """Returns whether to delete data from a time in Unix seconds. None and 0 count as old.

        Raises ValueError for another unit, because it would delete the wrong data.
        """
        created_at = 0 if created_at is None else created_at
        try:
            is_seconds = created_at == 0 or 1e8 < created_at < 1e10  # from 1973 to 2286
        except TypeError:
            is_seconds = False
        if not is_seconds:
            raise ValueError(f"invalid time {created_at!r}: convert it to Unix seconds")
        return self.up_to is not None and created_at <= self.up_to


async def deletions(
    client: Client, /, permission: str, ids: Iterable[object], *,
    logins: Iterable[tuple[object, object]] = (), delete_expired: bool = False, timeout: float = 60,
) -> dict[object, Deletion]:
    """Returns, by id, which of the data that is stored for the permission to delete.

    logins has pairs of a customer id and an alias, such as a cookie. A customer is decided with
    their aliases, and an alias with its customers and their other aliases. With delete_expired, an
    id whose own consent has expired loses all its data too.

    The call sees every acknowledged write. It retries and raises as reasons does.
    """
    check_not_text(ids)
    if isinstance(ids, Mapping) or is_table(ids):
        raise table_error(ids)
    if isinstance(logins, Mapping) or is_table(logins):
        raise TypeError(f"the logins are a whole {type(logins).__name__}: pass pairs, such as "
                        'zip(table["customer_id"], table["cookie"])')
    timeout = max(check_seconds("timeout", timeout), client._timeout)

    # A placeholder such as "undefined" would connect strangers. Only the server recognizes them.
    graph = _AliasGraph(logins)
    shared = [customer for customer, aliases in graph.aliases.items() if len(aliases) > 1]
    for customer, reason in zip(shared, await reasons(client, permission, shared, timeout=timeout)):
        if reason == "NO_ID":
            del graph.aliases[customer]

    def read(reply: bytes, _: float) -> dict[object, Deletion]:
        found = (_deletion_of(item.get("all") is True, item.get("up_to"), item.get("reason"))
                 for item in parse(reply)["deletions"])
        return dict(zip(owners, found, strict=True))

    answers = dict.fromkeys(values_of(ids), Deletion(None, "NO_ID"))
    question = {
        "tenant": client._tenant, "permission": permission, "delete_expired": delete_expired}
    for owners in graph.requests(list(answers), float_limit_of(ids)):
        message = to_json(question | {"owners": list(owners.values())})
        answers |= await client._call("/v1/checks:deletion", message, read, timeout)
    return answers


class _AliasGraph:
    """The aliases of each customer, and the customers of each alias. The keys come from _key_of."""

    def __init__(self, logins: Iterable[tuple[object, object]]) -> None:
        self.aliases = defaultdict[str, list[str]](list)
        self.customers = defaultdict[str, list[str]](list)

        limit = float_limit_of(logins)
        pairs = ((_text_of(customer, limit), _text_of(alias, limit)) for customer, alias in logins)
        for customer, alias in dict.fromkeys(pairs):
            if customer and alias:
                self.aliases[_key_of(customer)].append(alias)
                self.customers[_key_of(alias)].append(customer)

    def requests(self, ids: list[object], float_limit: int) -> Iterator[dict[object, _Owner]]:
        """Yields the owners of each request, by id. It skips missing ids."""
        owners, room = dict[object, _Owner](), _MAX_IDS
        for value in ids:
            if not (subject := _text_of(value, float_limit)):
                continue

            owner = self._owner_of(subject)
            size = 1 + len(owner.get("also_known_as", ()))
            if size > room:
                yield owners
                owners, room = {}, _MAX_IDS
            owners[value] = owner
            room -= size

        if owners:
            yield owners

    def _owner_of(self, subject: str) -> _Owner:
        """Returns an id with the person's other ids. An empty owner gets no answer."""
        key = _key_of(subject)
        customers = self.customers.get(key, ())
        if len(customers) > _MAX_ALIASES:
            return {}

        person = {subject, *customers}
        for customer in (key, *map(_key_of, customers)):
            aliases = self.aliases.get(customer, ())
            if len(aliases) > _MAX_ALIASES:
                return {}
            person.update(aliases)
            if len(person) > 1 + _MAX_ALIASES:
                return {}

        person.remove(subject)
        return {"subject": subject, "also_known_as": list(person)}


def _text_of(value: object, float_limit: int) -> str:
    """Returns an id, or "" if it is missing. An unreadable id may hide a restriction, so it must
    not pass for a missing one.
    """
    return usable_id(value, float_limit) or ("" if is_nobody(value) else _UNREADABLE)


def _key_of(text: str) -> str:
    """Returns one key for the spellings that tables mix: padding, 16.0 for 16, and an address in
    uppercase.
    """
    text = text.strip()
    if "@" in text:
        return text.lower()
    return text[:-2] if text.endswith(".0") and text[:-2].isdigit() else text


@lru_cache(maxsize=256)  # most ids share one of a few answers
def _deletion_of(is_all: bool, up_to: str | None, reason: str | None) -> Deletion:
    name = str(reason or "UNSPECIFIED").removeprefix("REASON_").replace("UNSPECIFIED", "NO_ANSWER")
    if up_to:
        return Deletion(datetime.fromisoformat(up_to.replace("Z", "+00:00")).timestamp(), name)
    return Deletion(math.inf if is_all else None, name)

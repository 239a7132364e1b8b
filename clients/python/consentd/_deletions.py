"""Which stored data to delete."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from functools import lru_cache
from itertools import chain, islice
from operator import itemgetter
from typing import Any, NamedTuple, TypeVar

from ._client import Client, check_seconds, to_json
from ._ids import (
    check_not_text, float_limit_of, is_nobody, is_table, table_error, usable_id, values_of)
from ._replies import parse

_MAX_IDS, _MAX_ALIASES = 10_000, 1000  # the server's limits per request, and per owner
_UNREADABLE = "?" * 257  # too long for an id, so the server doesn't answer for the person

_Owner = dict[str, Any]
_T = TypeVar("_T")


class Deletion(NamedTuple):
    """Which of the data under an id to delete."""

    up_to: float | None
    """The time of the newest data to delete, in Unix seconds. None is nothing, and math.inf all."""
    reason: str
    """For logs. It is NO_ID for a missing id or a placeholder, and NO_ANSWER if one of the person's
    ids is invalid, or if they have over 1,000 aliases."""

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

    question = {
        "tenant": client._tenant, "permission": permission, "delete_expired": delete_expired}

    async def ask(field: str, items: list[Any], read: Callable[[Any], Iterable[_T]]) -> list[_T]:
        def read_all(reply: bytes, _: float) -> list[_T]:
            return [answer for _, answer in zip(items, read(parse(reply)), strict=True)]

        message = to_json(question | {field: items})
        return await client._call("/v1/checks:deletion", message, read_all, timeout)

    id_limit, login_limit = float_limit_of(ids), float_limit_of(logins)
    subjects = {value: _text_of(value, id_limit) for value in values_of(ids)}
    pairs = [(_text_of(customer, login_limit), _text_of(alias, login_limit))
             for customer, alias in logins]

    # Only the server knows which spellings it takes for one id, and which ids name nobody.
    graph = _AliasGraph()
    texts = iter(dict.fromkeys(chain(subjects.values(), chain.from_iterable(pairs))))
    while chunk := list(islice(texts, _MAX_IDS)):
        graph.add_ids(chunk, await ask("ids_to_match", chunk, itemgetter("match_keys")))
    graph.add_logins(pairs)

    answers = dict.fromkeys(subjects, Deletion(None, "NO_ID"))
    for owners in graph.requests(subjects):
        answers.update(zip(owners, await ask("owners", list(owners.values()), _deletions_in)))
    return answers


class _AliasGraph:
    """The aliases of each customer, and the customers of each alias, by their match keys."""

    def __init__(self) -> None:
        self.aliases = defaultdict[str, list[str]](list)
        self.customers = defaultdict[str, list[str]](list)
        self.keys = dict[str, str]()
        # Most ids are their own keys, and need no list.
        self.other_spellings = defaultdict[str, list[str]](list)

    def add_ids(self, texts: list[str], keys: list[str]) -> None:
        for text, key in zip(texts, keys):
            self.keys[text] = text if text == key else key  # saves the memory of an equal string
            if text != key:
                self.other_spellings[key].append(text)

    def add_logins(self, pairs: list[tuple[str, str]]) -> None:
        for customer, alias in dict.fromkeys((self.keys[a], self.keys[b]) for a, b in pairs):
            if customer and alias:
                self.aliases[customer].append(alias)
                self.customers[alias].append(customer)

    def requests(self, subjects: dict[object, str]) -> Iterator[dict[object, _Owner]]:
        """Yields the owners of each request, by id. It skips the ids that name nobody."""
        owners, room = dict[object, _Owner](), _MAX_IDS
        for value, subject in subjects.items():
            if not (key := self.keys[subject]):
                continue

            owner = self._owner_of(subject, key)
            size = 1 + len(owner.get("also_known_as", ()))
            if size > room:
                yield owners
                owners, room = {}, _MAX_IDS
            owners[value] = owner
            room -= size

        if owners:
            yield owners

    def _owner_of(self, subject: str, key: str) -> _Owner:
        """Returns an id with every spelling of the person's ids. An empty owner gets no answer."""
        customers = self.customers.get(key, ())
        if len(customers) > _MAX_ALIASES:
            return {}

        person = {key, *customers}
        for customer in (key, *customers):
            aliases = self.aliases.get(customer, ())
            if len(aliases) > _MAX_ALIASES:
                return {}
            person.update(aliases)
            if len(person) > 1 + _MAX_ALIASES:
                return {}

        for other in self.other_spellings.keys() & person:
            if other not in self.keys:  # the input doesn't have this spelling
                person.remove(other)
            person.update(self.other_spellings[other])

        person.remove(subject)
        if len(person) > _MAX_ALIASES:
            return {}
        return {"subject": subject, "also_known_as": list(person)}


def _text_of(value: object, float_limit: int) -> str:
    """Returns an id, or "" if it is missing. An unreadable id may hide a restriction, so it must
    not pass for a missing one.
    """
    return usable_id(value, float_limit) or ("" if is_nobody(value) else _UNREADABLE)


def _deletions_in(reply: Any) -> Iterator[Deletion]:
    for item in reply["deletions"]:
        yield _deletion_of(item.get("all") is True, item.get("up_to"), item.get("reason"))


@lru_cache(maxsize=256)  # most ids share one of a few answers
def _deletion_of(is_all: bool, up_to: str | None, reason: str | None) -> Deletion:
    name = str(reason or "UNSPECIFIED").removeprefix("REASON_").replace("UNSPECIFIED", "NO_ANSWER")
    if up_to:
        return Deletion(datetime.fromisoformat(up_to.replace("Z", "+00:00")).timestamp(), name)
    return Deletion(math.inf if is_all else None, name)

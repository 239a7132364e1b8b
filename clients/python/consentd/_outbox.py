"""The rules of an outbox, without its database. See docs/events.md."""

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from typing import Any, get_args

from ._calls import Method
from ._client import Client, log
from ._form import FormError, _invalid, record_form
from ._ids import Id, id_of
from ._replies import ConsentdError

StoredForm = tuple[int, Id, str, int]
"""A row: its id, the person's id, the text from encode_form, and the time in Unix milliseconds."""

_DEFAULTS = {"source": "settings", "method": "web_form", "notice_version": 0, "token": ""}
_PERMISSION = re.compile(r"[a-z0-9_.-]{1,64}(/[a-z0-9_.-]{1,64})?")
_MAX_BYTES = 256  # the server's limit for ids and sources
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


def encode_form(
    subject: Id, choices: Mapping[str, bool], *, earlier: Iterable[StoredForm],
    source: str = "settings", method: Method = "web_form", notice_version: int = 0, token: str = "",
) -> str:
    """Returns the text to store in an outbox. Raises ConsentdError if the form is invalid.

    token identifies one rendering of the page, and earlier has the person's stored forms, delivered
    or not. A yes that one of them has under the same token is left out, so that a resent form can't
    undo a later opt-out.
    """
    _check_text("subject", id_of(subject), min_bytes=1)
    _check_text("source", source, min_bytes=1)
    _check_text("token", token, min_bytes=0)
    _check_choices(choices)
    if method not in get_args(Method):
        raise _invalid("method", method, f"one of {', '.join(get_args(Method))}")
    if type(notice_version) is not int or not 0 <= notice_version < 1 << 32:
        raise _invalid("notice_version", notice_version, "an unsigned 32-bit integer")

    spent = set[str]()
    for row in earlier:
        with suppress(ConsentdError):  # an unreadable row must not prevent an opt-out
            if token and (old := _decode(row))["token"] == token:
                spent.update(name for name, yes in old["choices"].items() if yes)

    return json.dumps({
        "choices": {name: yes for name, yes in choices.items() if not (yes and name in spent)},
        "source": source, "method": method, "notice_version": notice_version, "token": token})


def pending_choices(forms: Iterable[StoredForm]) -> dict[str, bool]:
    """Returns the last choice for each permission in a person's undelivered forms, oldest first."""
    return {name: yes for row in forms for name, yes in _decode(row)["choices"].items()}


async def deliver_forms(client: Client, /, forms: Iterable[StoredForm]) -> list[int]:
    """Sends the undelivered forms, oldest first, and returns the ids of those that are done.

    Mark them as delivered in that order, and call it again with the rest. It logs failures. Run
    only one call at a time.
    """
    done = []
    queued = set[Id]()  # people with an earlier form that isn't done
    opted_out = set[Id]()  # people with an earlier opt-out in this call

    for row in list(forms):  # an open cursor could lock the database during an outage
        form_id, subject, _, _ = row
        try:
            form = _decode(row)
            choices = form["choices"]
            noes = {name: yes for name, yes in choices.items() if yes is False}

            # Until an opt-out is marked as delivered, a crash repeats it, which can cancel a yes.
            if choices != noes and (subject in queued or subject in opted_out):
                queued.add(subject)
                choices = noes
            if noes:
                opted_out.add(subject)

            await record_form(
                client, subject, choices, reference=f"forms/{form_id}", source=form["source"],
                method=form["method"], submitted_at=form["submitted_at"],
                notice_version=form["notice_version"])
        except ConsentdError as error:
            log.warning("form %s: %s", form_id, error)
            if _stays_queued(error):
                queued.add(subject)

        if subject not in queued:
            done.append(form_id)
    return done


def _stays_queued(error: ConsentdError) -> bool:
    """Returns whether a form may succeed later, or once its row or the policy has changed."""
    is_final = isinstance(error, FormError) and not error.must_retry
    return not is_final or error.reason == "UNKNOWN_PERMISSION"


def _decode(row: StoredForm) -> dict[str, Any]:
    form_id, _, text, millis = row
    with suppress(OverflowError, TypeError, ValueError):
        form = json.loads(text)
        if isinstance(form, dict) and millis > 0:
            if not isinstance(form.get("choices"), dict):  # from the example outbox of 0.7.0
                form = {"choices": form}
            return {**_DEFAULTS, **form, "submitted_at": _EPOCH + timedelta(milliseconds=millis)}
    raise _invalid("stored form", form_id, "a text from encode_form, with Unix milliseconds")


def _check_text(name: str, text: object, min_bytes: int) -> None:
    with suppress(UnicodeEncodeError):
        if isinstance(text, str) and min_bytes <= len(text.encode()) <= _MAX_BYTES:
            return
    raise ConsentdError(
        f"invalid {name}: must be {min_bytes} to {_MAX_BYTES} bytes of UTF-8", "INVALID_ARGUMENT")


def _check_choices(choices: object) -> None:
    if not isinstance(choices, Mapping):
        raise _invalid("choices", choices, "a dict")
    for permission, choice in choices.items():
        if not isinstance(permission, str) or not _PERMISSION.fullmatch(permission):
            raise _invalid("permission", permission, "a lowercase name, such as newsletter/email")
        if not isinstance(choice, bool):
            raise _invalid(f"choice for {permission}", choice, "True or False")

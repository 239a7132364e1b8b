"""The format of an outbox's rows. See docs/events.md."""

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from typing import Any

from ._calls import Method, _invalid
from ._form import check_method_and_notice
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
    choices = _checked_choices(choices)
    check_method_and_notice(method, notice_version)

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


def _decode(row: StoredForm) -> dict[str, Any]:
    form_id, _, text, millis = row
    with suppress(OverflowError, RecursionError, TypeError, ValueError):
        form = json.loads(text)
        if isinstance(form, dict) and millis > 0:
            if not isinstance(form.get("choices"), dict):  # from the example outbox of 0.7.0
                form = {"choices": form}
            return {**_DEFAULTS, **form, "submitted_at": _EPOCH + timedelta(milliseconds=millis)}
    raise _invalid(f"stored form {form_id!r}", "a text from encode_form, with Unix milliseconds")


def _check_text(name: str, text: object, min_bytes: int) -> None:
    with suppress(UnicodeEncodeError):
        if isinstance(text, str) and min_bytes <= len(text.encode()) <= _MAX_BYTES:
            return
    raise _invalid(name, f"{min_bytes} to {_MAX_BYTES} bytes of UTF-8")


def _checked_choices(choices: object) -> dict[str, bool]:
    """Returns valid choices. A no applies in any letter case, as at the server, and beats a yes."""
    if not isinstance(choices, Mapping):
        raise _invalid("choices", "a dict")

    checked: dict[str, bool] = {}
    for name, choice in choices.items():
        permission = name.lower() if isinstance(name, str) and choice is False else name
        if not isinstance(permission, str) or not _PERMISSION.fullmatch(permission):
            raise _invalid(
                f"permission {permission!r}", "a lowercase name, such as newsletter/email")
        if not isinstance(choice, bool):
            raise _invalid(f"choice {choice!r} for {permission}", "True or False")
        checked[permission] = choice and checked.get(permission, True)
    return checked

"""Delivers an outbox's forms. All clients share the design: see client/README.md."""

from collections.abc import Iterable

from ._client import Client, log
from ._form import FormError, probe_choice, record_form
from ._ids import Id
from ._outbox import StoredForm, _decode
from ._replies import ConsentdError


async def deliver_forms(client: Client, /, forms: Iterable[StoredForm]) -> list[int]:
    """Sends the undelivered forms, oldest first, and returns the ids of those that are done.

    Mark them as delivered in that order, and call it again with the rest. It logs failures. Run
    only one call at a time, and keep the client: it remembers the stuck forms of its last call, and
    skips them while the policy lacks one of their permissions.
    """
    # All rows are read first, because an open cursor could lock the database during an outage.
    rows = {repr(tuple(row)): row for row in forms}
    client._held_forms = {key: held for key, held in client._held_forms.items() if key in rows}
    return await _Delivery(client).run(rows)


class _Delivery:
    """One pass over an outbox."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._held = client._held_forms
        self._done = set[str]()
        self._queued = set[Id]()  # people with an earlier form that isn't done
        self._opted_out = set[Id]()  # people with an opt-out that is done, but not yet marked
        self._probed = dict[tuple[str, bool], bool]()

    async def run(self, rows: dict[str, StoredForm]) -> list[int]:
        earlier = set(self._held)

        # Rows that may have an unacknowledged opt-out go first.
        for key, (_, subject, _, _) in rows.items():
            if key in earlier:
                self._queued.add(subject)
            else:
                await self._send(key, rows[key])

        # Held rows follow, unless they still wait for an earlier form or for the policy.
        self._queued.clear()
        for key, (form_id, subject, _, _) in rows.items():
            is_next = key in earlier and subject not in self._queued
            if is_next and await self._passes_probes(form_id, self._held[key]):
                await self._send(key, rows[key])
            elif key not in self._done:
                self._queued.add(subject)

        return [form_id for key, (form_id, _, _, _) in rows.items() if key in self._done]

    async def _send(self, key: str, row: StoredForm) -> None:
        """Records a row, or only its opt-outs if its consents have to wait."""
        form_id, subject, _, _ = row
        suspects = dict[str, bool]()
        try:
            form = _decode(row)
            choices = form["choices"]
            noes = {name: yes for name, yes in choices.items() if yes is False}

            # Until an opt-out is marked as delivered, a crash repeats it, which can cancel a yes.
            if choices != noes and (subject in self._queued or subject in self._opted_out):
                self._queued.add(subject)
                choices = noes

            await record_form(
                self._client, subject, choices, reference=f"forms/{form_id}", source=form["source"],
                method=form["method"], submitted_at=form["submitted_at"],
                notice_version=form["notice_version"])
        except ConsentdError as error:
            log.warning("form %s: %s", form_id, error)
            must_retry = not isinstance(error, FormError) or error.must_retry

            # After these errors, the opt-outs are acknowledged. A final UNCOVERED is about a
            # placeholder id, which no change of the policy can fix.
            if error.reason == "UNKNOWN_PERMISSION" or (error.reason == "UNCOVERED" and must_retry):
                self._queued.add(subject)
                suspects = choices
            elif must_retry:
                self._queued.add(subject)
                if not isinstance(error, FormError) or not error.opt_outs_recorded:
                    return

        if subject in self._queued:
            self._held[key] = suspects
        else:
            self._done.add(key)
            if noes:
                self._opted_out.add(subject)

    async def _passes_probes(self, form_id: int, suspects: dict[str, bool]) -> bool:
        """Returns whether the policy has all of a held row's permissions. It forgets the choices
        that pass, so that later passes probe only the unknown one.
        """
        for permission, yes in list(suspects.items()):
            if (permission, yes) not in self._probed:
                self._probed[permission, yes] = await self._probe(form_id, permission, yes)
            if not self._probed[permission, yes]:
                return False
            del suspects[permission]
        return True

    async def _probe(self, form_id: int, permission: str, yes: bool) -> bool:
        try:
            await probe_choice(self._client, permission, yes)
        except ConsentdError as error:
            log.warning("forms with %s stay queued, such as %s: %s", permission, form_id, error)
            return False
        return True

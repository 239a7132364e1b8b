"""Runs the cases of clients/cases.json, and prints the result of each call."""

import asyncio
import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Any

from consentd import Answer, AsyncConsentd, Consentd, ConsentdError, Difference, FormError

FORM = {
    "reference": "forms/1", "source": "settings", "method": "web_form",
    "submitted_at": "2026-01-10T09:00:00Z"}

loop = asyncio.new_event_loop()


class Awaited:
    """Wraps an AsyncConsentd in the synchronous interface of Consentd."""

    def __init__(self, url: str, **options: Any) -> None:
        self.client = AsyncConsentd(url, **options)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self.client, name)
        if name == "compare":
            return method
        return lambda *args, **options: loop.run_until_complete(method(*args, **options))

    @property
    def unanswered(self) -> int:
        return self.client.unanswered

    @property
    def without_id(self) -> int:
        return self.client.without_id

    def segment(self, permission: str, subjects: list[str], **options: Any) -> Iterator[str]:
        allowed = self.client.segment(permission, subjects, **options)
        while True:
            try:
                yield loop.run_until_complete(anext(allowed))
            except StopAsyncIteration:
                return


def call(consentd: Any, method: str, case: dict[str, Any]) -> str:
    permission, question, subject = (
        "news/email", case.get("question", {}), case.get("subject", "anna"))
    if method in ("segment", "filter"):
        found, subjects = [], case["subjects"] * case.get("copies", 1)
        for one in getattr(consentd, method)(permission, subjects, **question):
            found.append(one)
            if case.get("withdraw_during") and len(found) == 1:
                consentd.withdraw("ben", permission)
            time.sleep(case.get("pause", 0))
        without = f", {consentd.without_id} without an id" if "counts_without_id" in case else ""
        return " ".join(found) + without
    if method == "record":
        consentd.record(subject, case["kind"], case.get("permissions", permission),
                        evidence=case.get("evidence"), **case.get("fields", {}))
        return "recorded"
    if method == "record_form":
        form = FORM | case.get("form", {})
        form["submitted_at"] = parse_time(form["submitted_at"])
        consentd.record_form(subject, case["choices"], **form)
        return "recorded"
    if method == "erase":
        consentd.erase(*case["subjects"])
        return "recorded"
    if method == "erase_at":
        consentd.erase_at(parse_time(case["occurred_at"]), *case["subjects"])
        return "recorded"
    if method == "withdraw":
        consentd.withdraw(subject, case["permissions"])
        return "recorded"
    if method == "compare":
        consentd.compare(subject, permission, True, **question)
        return "compared"
    if method == "unanswered":
        with suppress(ConsentdError):
            call(consentd, case.get("of", "allowed"), case)
        return str(consentd.unanswered)
    if method == "allowed":
        return "allowed" if consentd.allowed(subject, permission, **question) else "denied"
    if method == "allowed_vendors":
        vendors = consentd.check(subject, permission, **question).allowed_vendors
        return str(sorted(vendors)).replace(" ", "")
    if method == "check_all":
        answers = consentd.check_all(subject, [permission], **question)
        return "allowed" if answers and permission in answers else "denied"
    if method == "answers":
        return "allowed" if consentd.answers(subject, [permission], **question) else "denied"
    answer = getattr(consentd, method)(subject, permission, **question)
    if method == "answer":
        return f"allowed {describe(answer)}" if answer else "denied"
    return f"{'allowed' if answer else 'denied'} {describe(answer)}"


def parse_time(text: str | None) -> datetime | None:
    if text is None:
        return None
    return datetime.strptime(text, f"%Y-%m-%dT%H:%M:%S{'.%f' if '.' in text else ''}%z")


def describe(answer: Answer) -> str:
    return ", ignored ".join([answer.reason, *sorted(answer.ignored_signals)])


def run(case: dict[str, Any], method: str, url: str, client: Any) -> str:
    result, reported, differences = "", list[ConsentdError](), list[Difference]()
    url = url.replace("127.0.0.1", case.get("host", "127.0.0.1"))
    credentials: dict[str, Any] = {
        "token_file": "token" if case.get("token") else None,
        "ca": "ca.pem" if case.get("ca") else None}
    try:
        consentd = client(
            url, **credentials, timeout=case.get("timeout", 5), on_error=reported.append,
            fallbacks=[Consentd(f"{url}-fallback", **credentials)] if "fallback" in case else [],
            on_difference=differences.append,
            **case.get("options", {}))
        if case.get("withdraw_first"):
            consentd.withdraw("anna", "news/email")
        for count in range(case.get("times", 1)):
            time.sleep(case.get("pause", 0) if count else 0)
            result = call(consentd, method, case)
            if case.get("fork") and (child := os.fork()):  # the child continues
                os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        consentd.close()
        for found in differences:
            own = str(found.own).lower()
            result += f", {found.subject} {found.permission} {own} {found.reason}"
    except FormError as error:
        return (f"error {error.reason}".strip() + ", opt-outs recorded" * error.opt_outs_recorded
                + ", must retry" * error.must_retry)
    except ConsentdError as error:
        return f"error {error.reason}".strip()
    except (TypeError, ValueError):
        return "refused"
    return f"{result}, reported" if reported and method != "unanswered" else result


results = {}
with open(sys.argv[1], encoding="utf-8") as file:
    cases = json.load(file)
questions = ["allowed", "answer", "answers", "check", "check_all"]
for number, case in enumerate(cases):
    for method in [case["call"]] if "call" in case else questions:
        for digits, client in ((f"{number}", Consentd), (f"0{number}", Awaited)):
            path = f"/{digits}/{method}"  # the leading zero gives the async call a distinct path
            results[path] = run(case, method, sys.argv[3 if case.get("tls") else 2] + path, client)
print(json.dumps(results))

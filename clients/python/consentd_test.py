"""Tests that need no server. See cases.py for tests against a server.

Run python3 -X dev -m unittest consentd_test.py.
"""

import asyncio
import copy
import inspect
import json
import os
import pickle
import signal
import socket
import threading
import time
import unittest
import warnings
from array import array
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import astuple, dataclass
from datetime import datetime, timezone
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any, cast
from unittest import mock

from consentd import Answer, Answers, AsyncConsentd, Consentd, ConsentdError, Difference, FormError
from consentd._aio import _Connection, _Pool
from consentd._calls import AnySignals, known_of
from consentd._client import Reply, Request, Server, run
from consentd._http import _handshake
from consentd._ids import id_of
from consentd._replies import parse
from consentd._wire import read_reply, whole_reply

URL = "http://127.0.0.1:7436"
YES, NO = Answer(True, "CONSENT", frozenset()), Answer(False, "WITHDRAWN", frozenset())


class Canned(Consentd):
    """A client that always receives the same response."""

    reply = Reply(failure=ConnectionRefusedError("refused"))

    async def _exchange(self, request: Request) -> Reply:
        return self.reply


class AwaitedCanned(AsyncConsentd):
    """An async client whose responses each take 50 ms."""

    replies = 0

    async def _exchange(self, request: Request) -> Reply:
        await asyncio.sleep(0.05)
        self.replies += 1
        return Reply(200, "", b'{"revision": "AQ", "effects": ["EFFECT_APPLIED"]}')


class TestCancelledWithdrawal(unittest.IsolatedAsyncioTestCase):
    """Some frameworks cancel the handler when the person closes the page."""

    async def test_is_recorded(self) -> None:
        async with AwaitedCanned(URL) as client:
            page = asyncio.create_task(client.withdraw("anna", "news"))
            await asyncio.sleep(0.01)
            page.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await page
        self.assertEqual(client.replies, 1)

    async def test_failure_is_logged(self) -> None:
        class Away(AwaitedCanned):
            async def _exchange(self, request: Request) -> Reply:
                await asyncio.sleep(0.02)
                return Reply(503)

        with self.assertLogs("consentd", "ERROR") as logs:
            async with Away(URL, write_timeout=0.1) as client:
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(client.withdraw("anna", "news"), 0.01)
        self.assertIn("nobody waits for any more", logs.output[0])


class TestCollectionsOfVendors(unittest.IsolatedAsyncioTestCase):
    """An ad server collects its bidders' vendor ids in a set."""

    def setUp(self) -> None:
        self.sent = list[object]()

    async def exchange(self, request: Request) -> Reply:
        """Records the signals of a check, and allows all of its vendors."""
        signals = json.loads(request.body)["signals"]
        self.sent.append({name: sorted(ids) for name, ids in signals.items()})
        answer = {
            "allowed": True, "decision": "DECISION_ALLOW", "reason": "REASON_CONSENT",
            "allowed_vendors": signals["vendors"]}
        return Reply(200, "", json.dumps({
            "results": [{"permission": "ads", "answer": answer}],
            "considered": {"vendors": len(signals["vendors"])}}).encode())

    async def test_are_sent_as_lists(self) -> None:
        client, awaited = Consentd(URL), AsyncConsentd(URL)
        for one in client, awaited:
            setattr(one, "_exchange", self.exchange)
        earlier = client.check("anna", "ads", signals={"vendors": [7, 8]})

        collections: list[Collection[int]] = [
            (7, 8), {7, 8}, frozenset([7, 8]), {7: "a", 8: "b"}.keys(), {"a": 7, "b": 8}.values(),
            range(7, 9), array("I", [7, 8]), earlier.allowed_vendors]
        for vendors in collections:
            with self.subTest(type(vendors).__name__):
                self.sent.clear()
                signals: AnySignals = {"vendors": vendors, "gpp_sid": {2}}

                first = client.check("anna", "ads", signals=signals)
                second = await awaited.check("anna", "ads", signals=signals)
                self.assertEqual([first.allowed_vendors, second.allowed_vendors], [{7, 8}] * 2)
                self.assertEqual(self.sent, [{"vendors": [7, 8], "gpp_sid": [2]}] * 2)

    def test_iterator_is_rejected(self) -> None:
        with self.assertRaisesRegex(TypeError, "vendors is an iterator.*pass a list"):
            known_of((), {"vendors": cast(Any, iter([7, 8]))})

    def test_text_is_not_split_into_vendors(self) -> None:
        for text in "755", b"755", bytearray(b"755"):
            self.assertIs(known_of((), {"vendors": cast(Any, text)})[1]["vendors"], text)


class TestServer(unittest.TestCase):
    def test_socket(self) -> None:
        self.assertEqual(Server("unix:///run/a ?#%20socket", None, None).socket, "/run/a ?#%20socket")
        for url in "unix://", "unix:///", "unix://run/http.sock", "unix:/run/http.sock":
            with self.assertRaisesRegex(ValueError, "no URL such as"):
                Server(url, None, None)


class TestFailover(unittest.TestCase):
    def test_no_time_is_reserved_for_a_hung_server(self) -> None:
        attempts = list[tuple[str, int]]()

        class Hung(Consentd):
            async def _exchange(self, request: Request) -> Reply:
                attempts.append((request.server.url, round(request.time_left())))
                if request.server.url == hung:
                    raise TimeoutError("timed out")
                return Reply(200)

        fallback = "http://127.0.0.1:7446"
        client = Hung(URL, fallbacks=[Consentd(fallback)])
        for now, hung in (100, URL), (100.1, URL), (100.9, URL):
            with mock.patch("time.monotonic", return_value=now):
                run(client._call("/v1/check", "{}", lambda *_: None, timeout=8, rounds=1))
        self.assertEqual(attempts, [(URL, 4), (fallback, 8), (fallback, 8), (fallback, 4)])

    def test_patience_expires_and_spares_writes(self) -> None:
        now = 100.0
        attempts = list[tuple[str, int]]()

        class Hung(Consentd):
            async def _exchange(self, request: Request) -> Reply:
                nonlocal now
                attempts.append((request.server.url, round(request.time_left())))
                now = request.deadline
                raise TimeoutError("timed out")

        def first_attempt(call: Callable[[str, str], object]) -> tuple[str, int]:
            attempts.clear()
            with self.assertRaises(ConsentdError):
                call("anna", "news")
            return attempts[0]

        fallback = "http://127.0.0.1:7446"
        client = Hung(URL, timeout=2, write_timeout=2, on_error=id, fallbacks=[Consentd(fallback)])
        with mock.patch("time.monotonic", lambda: now), mock.patch("time.sleep"):
            self.assertEqual(first_attempt(client.check), (URL, 1))
            self.assertEqual(first_attempt(client.check), (URL, 2))
            self.assertEqual(first_attempt(client.withdraw), (URL, 1))
            self.assertEqual(first_attempt(client.check), (fallback, 2))
            now += 5
            self.assertEqual(first_attempt(client.check), (URL, 1))

    def test_hung_sidecar_is_left_after_mixed_answers(self) -> None:
        now = 100.0
        durations: dict[str, float] = {}

        class Simulated(Consentd):
            async def _exchange(self, request: Request) -> Reply:
                nonlocal now
                now = min(now + durations[request.server.url], request.deadline)
                if now == request.deadline:
                    raise TimeoutError("timed out")
                return Reply(200)

        def is_answered(at_sidecar: float, at_fallback: float) -> bool:
            durations.update({URL: at_sidecar, fallback: at_fallback})
            with suppress(ConsentdError):
                return run(client._call(
                    "/v1/check", "{}", lambda *_: True, timeout=0.05, rounds=3, is_sample=True))
            return False

        fallback = "http://127.0.0.1:7446"
        client = Simulated(URL, fallbacks=[Consentd(fallback)])
        hit, miss, hang = (0.001, 0.03), (0.03, 0.03), (60, 0.001)
        with mock.patch("time.monotonic", lambda: now), mock.patch("time.sleep"):
            answers = [is_answered(*check) for check in ([miss] + [hit] * 20) * 10]
            self.assertEqual(answers.count(False), 2)
            self.assertEqual([is_answered(*hang) for _ in range(3)], [False, False, True])

            now += 5
            self.assertTrue(is_answered(*hang))

    def test_silent_fallback_restores_the_reserve(self) -> None:
        client = Consentd(URL)
        client._answered_at = 5
        client._note_timeout(0, sent=1)
        client._note_timeout(1, sent=4)
        self.assertGreater(client._hung_until, 0)
        client._note_timeout(1, sent=6)
        self.assertEqual(client._hung_until, 0)

    def test_late_handshake_is_pooled_until_close(self) -> None:
        for is_closed in False, True:
            with (Consentd("https://127.0.0.1:7436", timeout=0.05, on_error=id) as client,
                  mock.patch("consentd._http._Connection") as connection,
                  mock.patch("threading.Thread") as thread):
                self.assertFalse(client.allowed("anna", "news"))
                [idle] = client._idle.values()
                if is_closed:
                    client.close()

                thread.call_args.kwargs["target"](*thread.call_args.kwargs["args"])
                self.assertEqual(connection().sock.close.called, is_closed)
                self.assertEqual([one.used_at > 0 for one in idle], [] if is_closed else [True])


class TestCompare(unittest.TestCase):
    def test_raises_nothing(self) -> None:
        found = list[Difference]()

        def fail(difference: Difference) -> None:
            found.append(difference)
            raise RuntimeError("a mistake of the application")

        with self.assertLogs("consentd") as logs, Canned(URL, on_difference=fail) as client:
            client.compare("anna", "news", object(), signals=1)  # type: ignore[arg-type]
            client.compare(b"anna", "news", True)  # type: ignore[arg-type]
            client.compare("\ud800", "news", True)
            client.reply = Reply(
                200, body=b'{"differences": [{"index": 0, "reason": "REASON_OBJECTED"}]}')
            client.compare("anna", "news", True)
            client.close()
            client.reply = Reply(200, body=b'{"differences": []}')
            client.compare("ida", "news", False)
        self.assertEqual(found, [Difference("anna", "news", True, "OBJECTED")])
        self.assertEqual(client.compared, {
            ("news", True, "OBJECTED"): 1, ("news", False, ""): 1})
        self.assertIn("on_difference failed", logs.output[-1])

    def test_too_many(self) -> None:
        with self.assertLogs("consentd"), Canned(URL) as client:
            with mock.patch("threading.Thread"):  # nothing is sent without the thread
                for _ in range(10_003):
                    client.compare("anna", "news", True)
            [comparisons] = client._comparisons.values()
            self.assertEqual((len(comparisons.waiting), comparisons.unanswered), (10_000, 3))


class TestAnswers(unittest.TestCase):
    def test_denial_is_no_yes(self) -> None:
        answers = Answers({"news": NO, "offers": YES})
        self.assertFalse(all(answers) or "news" in answers or bool(answers))
        self.assertEqual([name for name in answers if name], ["offers"])
        self.assertFalse(any(Answers({"news": NO})) or any(Answers({"news": NO}).keys()))

    def test_denial_is_no_yes_in_a_copy(self) -> None:
        answers = Answers({"news": NO, "offers": YES})
        for copied in (
            answers.copy(), copy.copy(answers), copy.deepcopy(answers), answers | {}, {} | answers,
            answers | Answers({"post": YES}), {"post": YES} | answers,
        ):
            with self.subTest(copied):
                self.assertFalse(all(copied) or "news" in copied or bool(copied))
                self.assertTrue("offers" in copied and copied["news"] == NO)
        page = {"user": None} | answers | {"title": ""}
        self.assertTrue("user" in page and "title" in page and "news" in page)
        with self.assertRaises(TypeError):
            answers | [1]  # type: ignore[operator]

    def test_ignored_signals_change_no_comparison(self) -> None:
        answer = Answer(True, "CONSENT", frozenset(), frozenset(["gpc"]))
        self.assertEqual({answer}, {YES})
        self.assertEqual(YES.ignored_signals, frozenset())

    def test_allowed_vendors_change_no_comparison_or_tuple(self) -> None:
        answer = Answer(True, "CONSENT", frozenset(), allowed_vendors=frozenset([7]))
        self.assertEqual({answer}, {YES})
        self.assertEqual(astuple(answer), (True, "CONSENT", frozenset(), frozenset()))
        self.assertEqual(pickle.loads(pickle.dumps(answer)).allowed_vendors, {7})

    def test_allowed_vendors_take_no_argument_of_a_subclass(self) -> None:
        @dataclass(frozen=True)
        class Noted(Answer):
            note: str = ""

            def __post_init__(self) -> None:
                assert self.note

        answer = Noted(True, "CONSENT", frozenset(), frozenset(), "cached")
        self.assertEqual((answer.note, answer.allowed_vendors), ("cached", frozenset()))

    def test_is_dict(self) -> None:
        answers = Answers({"news": NO, "offers": YES})
        self.assertEqual(answers, {"news": NO, "offers": YES})
        self.assertEqual((answers["news"], list(answers)), (NO, ["news", "offers"]))
        self.assertFalse(all(pickle.loads(pickle.dumps(answers))))

    def test_missing_await(self) -> None:
        uses: list[Any] = [
            bool, lambda made: all([made]), lambda made: any([made]), lambda made: made == True,
            lambda made: made != False, lambda made: list(filter(None, [made]))]
        for name in ("allowed", "answer", "answers", "check", "check_all", "filter"):
            for number, use in enumerate(uses):
                made = getattr(AsyncConsentd(URL), name)("anna", "news")
                with self.subTest(name, use=number), self.assertRaisesRegex(TypeError, "await"):
                    use(made)
                made.close()

    def test_missing_await_is_logged(self) -> None:
        client = AsyncConsentd(URL)
        with warnings.catch_warnings(), self.assertLogs("consentd", "ERROR") as logs:
            warnings.simplefilter("ignore")  # Python's own "never awaited" warnings
            if client.answer("anna", "news") is not None:
                pass
            match client.check("anna", "news"):
                case None:
                    pass
            for name in ("anna", "ben"):
                client.withdraw(name, "news")
        self.assertEqual(
            [record.getMessage().split("(")[0] for record in logs.records],
            ["answer", "check", "withdraw"])

    def test_await_is_not_logged(self) -> None:
        class Hanging(AsyncConsentd):
            async def _exchange(self, request: Request) -> Reply:
                await asyncio.sleep(60)
                raise AssertionError

        async def ask() -> None:
            client = Hanging(URL, timeout=0.01)
            tasks = [asyncio.create_task(client.allowed("anna", "news")) for _ in range(2)]
            tasks[0].cancel()  # before the task starts
            await asyncio.sleep(0)
            tasks[1].cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(client.allowed("anna", "news"), 0.01)

        async def await_plainly() -> None:
            await AwaitedCanned(URL).withdraw("anna", "news")

        with self.assertNoLogs("consentd"):
            asyncio.run(ask())
            asyncio.run(await_plainly())

    def test_async_methods_pass_for_functions(self) -> None:
        """Frameworks and mocks must recognize the async methods as coroutine functions."""
        client = AsyncConsentd(URL)
        mocks = mock.create_autospec(client), mock.create_autospec(AsyncConsentd)
        for name in (
            "allowed", "answer", "answers", "check", "check_all", "erase", "erase_at", "filter",
            "record", "record_form", "withdraw",
        ):
            method = getattr(client, name)
            with self.subTest(name):
                self.assertTrue(inspect.iscoroutinefunction(method))
                self.assertEqual(
                    inspect.signature(method), inspect.signature(getattr(Consentd(URL), name)))
                self.assertEqual(inspect.getdoc(method), inspect.getdoc(getattr(Consentd, name)))
                for mocked in mocks:
                    self.assertIsInstance(getattr(mocked, name), mock.AsyncMock)


class TestRepeatedReplies(unittest.TestCase):
    """Responses that differ only in their time fields are decoded once."""

    @staticmethod
    def reply(allowed: bool, number: int = 1) -> Reply:
        answer = {
            "allowed": allowed, "decision": "DECISION_ALLOW" if allowed else "DECISION_DENY",
            "reason": "REASON_CONSENT" if allowed else "REASON_WITHDRAWN",
            "next_change": f"2030-01-0{number}T00:00:00Z", "cache_for": f"1.{number}s"}
        message = {
            "results": [{"permission": "news", "answer": answer}],
            "revision": f"AQAAAAAAAAABAAAAAAAAAA{'AEIMQ'[number]}", "age": f"0.{number}s"}
        return Reply(200, "", json.dumps(message, separators=(",", ":")).encode())

    def test_each_reply_decides(self) -> None:
        client = Canned(URL)
        with mock.patch("consentd._replies.parse", wraps=parse) as decode:
            for number, want in enumerate([YES, NO, YES, NO], 1):
                client.reply = self.reply(want.allowed, number)
                self.assertEqual(client.check("anna", "news"), want)
        self.assertLessEqual(decode.call_count, 2)

    def test_known_reply_to_another_question(self) -> None:
        client = Canned(URL, on_error=lambda _: None)
        client.reply = self.reply(True)
        self.assertTrue(client.allowed("anna", "news"))
        self.assertFalse(client.allowed("anna", "offers"))
        self.assertFalse(client.allowed("anna", "news", signals={"gpc": True}))
        self.assertFalse(client.allowed("anna", "news", also_known_as="cookie-81"))

    def test_client_with_fallbacks_gets_each_revision(self) -> None:
        client = Canned(URL, fallbacks=[Consentd(URL)])
        for number in 1, 2, 3:
            client.reply = self.reply(True, number)
            client.check("anna", "news")
            self.assertEqual(client._seen, parse(client.reply.body)["revision"])


class TestSegment(unittest.TestCase):
    def test_bad_rows(self) -> None:
        """Invalid rows are skipped, counted, and logged once."""
        client = Canned(URL)
        rows: list[Any] = [True, 1.5, 2.0 ** 53, float("inf"), float("nan"), "", None, "\ud800"]
        with self.assertLogs("consentd") as logged:
            self.assertEqual([], list(client.segment("news", rows)))
        self.assertEqual((len(rows), 1), (client.without_id, len(logged.output)))

    def test_failed_reasons_are_counted(self) -> None:
        client = Canned(URL, on_error=lambda _: None)
        client.reply = Reply(404)
        with self.assertRaises(ConsentdError):
            client.reasons("news", ["anna", "ben"])
        self.assertEqual(client.unanswered, 1)

    def test_write_meanwhile(self) -> None:
        """Another thread's withdrawal returns an error during the segment request."""
        class Busy(Canned):
            async def _exchange(self, request: Request) -> Reply:
                if request.path == "/v1/events":
                    return Reply(500, "", b"{}")
                allowed = b"[]" if self._writes else b"[0]"
                if not self._writes:
                    with suppress(ConsentdError):
                        self.withdraw("anna", "news")
                return Reply(200, "", b'{"result": {"subjects": 1, "allowed": ' + allowed +
                             b', "cache_for": "60s"}}\n{"status": {"code": 0}}')

        self.assertEqual([], list(Busy(URL).segment("news", ["anna"])))

    def test_suspended_machine(self) -> None:
        """The monotonic clock stops while the machine is suspended."""
        replies = [(2, b"[0, 1]"), (1, b"[]")]

        class Suspended(Canned):
            async def _exchange(self, request: Request) -> Reply:
                return Reply(200, "", b'{"result": {"subjects": %d, "allowed": %b, "cache_for": '
                                      b'"60s"}}\n{"status": {"code": 0}}' % replies.pop(0))

        segment = Suspended(URL).segment("news", ["anna", "ben"])
        with mock.patch("time.time", return_value=0) as now:
            self.assertEqual("anna", next(segment))
            now.return_value = 3600
            self.assertEqual([], list(segment))


class TestOptions(unittest.TestCase):
    def test_errors_name_the_value(self) -> None:
        client: Any = Canned(URL)
        options: Any = Consentd
        calls: dict[Any, str] = {
            lambda: client.check(b"anna", "news"): "b'anna'",
            lambda: client.check("anna", "news", also_known_as=[b"c1"]): "b'c1'",
            lambda: client.check("anna", "news", also_known_as=0): "also_known_as is 0",
            lambda: client.check("anna", "news", also_known_as=False): "also_known_as is False",
            lambda: client.check("anna", "news", signals={"tcString": "CQ"}): "tcString",
            lambda: next(client.segment("news", "anna")): "a single string",
            lambda: next(client.segment("news", ["anna"], timeout="9")): "timeout is '9'",
            lambda: options(URL, timeout="200"): "timeout is '200'",
            lambda: options(URL, write_timeout=0): "write_timeout is 0",
            lambda: options(URL, fallbacks=[URL]): URL,
            lambda: options(URL, time_out=1): "time_out",
            lambda: options("https://127.0.0.1", ca="missing.pem"): "missing.pem",
            lambda: Server(URL, "missing.token", None).token(): "missing.token",
        }
        for make, named in calls.items():
            with self.subTest(named), self.assertRaisesRegex(Exception, named):
                make()

    def test_no_further_id(self) -> None:
        client = Canned(URL)
        client.reply = Reply(200, "", b'{"results": [{"permission": "news", "answer": {'
                             b'"allowed": true, "decision": "DECISION_ALLOW", "reason": ""}}]}')
        self.assertTrue(client.allowed("anna", "news", also_known_as=None))
        self.assertTrue(client.allowed("anna", "news", also_known_as=[None]))


class TestFork(unittest.TestCase):
    def test_thread_of_the_parent_holds_the_lock(self) -> None:
        """Simulates a fork, as by gunicorn, while another thread holds the client's lock."""
        client = Canned(URL, timeout=0.01, on_error=lambda _: None)
        with client._lock:
            if not (child := os.fork()):
                signal.alarm(5)  # kills the child if it deadlocks
                client.allowed("anna", "news")
                os._exit(0)
        self.assertEqual(os.waitpid(child, 0)[1], 0)


class TestIds(unittest.TestCase):
    def test_nobody_is_denied_without_a_question(self) -> None:
        client = Canned(URL)
        with self.assertNoLogs("consentd"):
            for nobody in None, "", 0, float("nan"), False:
                with self.subTest(nobody):
                    self.assertFalse(client.allowed(nobody, "news"))  # type: ignore[arg-type]
                    self.assertEqual(client.check(nobody, "news").reason, "NO_ID")  # type: ignore
                    self.assertIsNone(client.answers(nobody, ["news"]))  # type: ignore[arg-type]
        self.assertEqual(client.unanswered, 0)

    def test_numbers(self) -> None:
        self.assertEqual(["42", "7", "-1", "a"], [id_of(one) for one in (42, 7.0, -1, "a")])
        for wrong in True, -2.0 ** 53, 1.5, 2.0 ** 53, 10 ** 400, float("inf"), None:
            with self.subTest(wrong), self.assertRaisesRegex(ConsentdError, "INVALID_ARGUMENT"):
                id_of(wrong)

    def test_signals_are_no_ids(self) -> None:
        ids: Any = {"gpc": True}
        with self.assertRaisesRegex(TypeError, "use signals="):
            Canned(URL).allowed("anna", "news", also_known_as=ids)


class TestTime(unittest.TestCase):
    """127.0.0.2 is unreachable, and the server at 127.0.0.1 answers one request."""

    def setUp(self) -> None:
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.port = server.getsockname()[1]
        away = self.enterContext(socket.socket())
        away.bind(("127.0.0.2", self.port))
        away.listen(0)
        for _ in range(3):  # fill the listen backlog
            waiting = self.enterContext(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(away.getsockname())

        def serve() -> None:
            with suppress(OSError), server.accept()[0] as connection:
                connection.recv(1 << 16)
                answer = {"allowed": True, "decision": "DECISION_ALLOW", "reason": ""}
                body = json.dumps({"results": [{"permission": "news", "answer": answer}]})
                connection.sendall(
                    f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        thread = threading.Thread(target=serve)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(server.shutdown, socket.SHUT_RDWR)

    def ask(
        self, client: type[Consentd] | type[AsyncConsentd], found: Any, timeout: float = 1,
    ) -> tuple[bool, float]:
        """Returns the answer and the elapsed time."""
        asked: Any = client(
            f"http://consentd.internal:{self.port}", timeout=timeout, on_error=lambda _: None)

        async def wait() -> Any:
            async with asked:
                return await asked.allowed("anna", "news")

        began = time.monotonic()
        with mock.patch("socket.getaddrinfo", found):
            if client is AsyncConsentd:
                return asyncio.run(wait()), time.monotonic() - began
            with asked:
                return asked.allowed("anna", "news"), time.monotonic() - began

    def test_name_server_is_away(self) -> None:
        end = threading.Event()
        clients: list[Any] = [Consentd, AsyncConsentd]
        for client in clients:
            with self.subTest(client):
                allowed, took = self.ask(client, lambda *_, **__: end.wait(10) or [])
                self.assertFalse(allowed)
                self.assertLess(took, 4)
        end.set()

    def test_first_address_is_away(self) -> None:
        def found(_: str, port: int, **__: object) -> list[Any]:
            return [(0, 0, 0, "", (f"127.0.0.{number}", port)) for number in (2, 1)]
        self.assertTrue(self.ask(Consentd, found)[0])

    def test_first_address_is_away_with_asyncio(self) -> None:
        def found(_: str, port: int, **__: object) -> list[Any]:
            return [(0, 0, 0, "", (f"127.0.0.{number}", port)) for number in (2, 1)]
        self.assertTrue(self.ask(AsyncConsentd, found)[0])

    def test_first_address_is_slow_with_asyncio(self) -> None:
        """The first address connects only after the client has tried the second."""
        connect, tried = asyncio.BaseEventLoop.create_connection, asyncio.Event()

        async def connect_late(loop: Any, new: Any, address: str, *args: Any, **more: Any) -> Any:
            if address != "127.0.0.1":
                tried.set()
                raise OSError("Network is unreachable")
            tried.clear()
            await tried.wait()
            return await connect(loop, new, address, *args, **more)

        def found(_: str, port: int, **__: object) -> list[Any]:
            return [(0, 0, 0, "", (address, port)) for address in ("127.0.0.1", "::1")]
        with mock.patch.object(asyncio.BaseEventLoop, "create_connection", connect_late):
            self.assertTrue(self.ask(AsyncConsentd, found, timeout=4)[0])

    def test_no_thread_can_start(self) -> None:
        """Python 3.12 can't start threads in atexit, where programs flush withdrawals."""
        def found(_: str, port: int, **__: object) -> list[Any]:
            return [(0, 0, 0, "", ("127.0.0.1", port))]
        with mock.patch("threading.Thread.start", side_effect=RuntimeError):
            self.assertTrue(self.ask(Consentd, found, timeout=60)[0])


class TestHandshake(unittest.TestCase):
    def test_first_address_gets_a_quarter_of_the_timeout(self) -> None:
        """The limit is the same if a busy process runs the thread after the check's deadline."""
        request = mock.Mock(deadline=time.monotonic() + 0.04)
        request.time_left.return_value = 0.04
        with mock.patch("threading.Thread") as thread, self.assertRaises(TimeoutError):
            _handshake(request, [], mock.Mock(), lambda: None)

        request.time_left.return_value = 0.001
        with mock.patch("consentd._http._Connection") as connection:
            thread.call_args.kwargs["target"](*thread.call_args.kwargs["args"])
        _, _, share_of_a_second = connection.call_args.args
        self.assertAlmostEqual(share_of_a_second, 0.01)


class TestForm(unittest.IsolatedAsyncioTestCase):
    FORM: dict[str, Any] = {
        "reference": "forms/1", "source": "settings", "method": "web_form",
        "submitted_at": datetime(2026, 1, 10, tzinfo=timezone.utc)}

    def test_invalid_arguments(self) -> None:
        for name, value in (
            ("subject", ["anna"]), ("subject", 1.5), ("choices", ["ads"]), ("choices", {1: True}),
            ("submitted_at", datetime(2026, 1, 10)), ("submitted_at", "2026-01-10T09:00:00Z"),
        ):
            arguments = {"subject": "anna", "choices": {"ads": True}, **self.FORM, name: value}
            with self.subTest(value), self.assertRaises(FormError) as raised:
                Canned(URL).record_form(**arguments)
            self.assertEqual(raised.exception.reason, "INVALID_ARGUMENT")
            self.assertTrue(raised.exception.must_retry)

    def test_error_survives_pickling(self) -> None:
        client = Canned(URL)
        outcome = {
            "@type": "type.googleapis.com/consent.v1.RecordFormResponse", "revision": "AQ",
            "opt_outs_recorded": True, "is_final": True}
        client.reply = Reply(400, body=json.dumps({
            "code": 9, "message": "news is still denied",
            "details": [{"reason": "NO_EFFECT"}, outcome]}).encode())
        with self.assertRaises(FormError) as raised:
            client.record_form("anna", {"ads": False, "news": True, "stats": True}, **self.FORM)

        error = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual(
            (type(error), error.reason, error.opt_outs_recorded, error.must_retry),
            (FormError, "NO_EFFECT", True, False))
        self.assertEqual(
            str(error), "NO_EFFECT: news is still denied; the form's opt-outs are recorded")

    def test_errors_quote_no_id(self) -> None:
        client: Any = Canned(URL)
        for call in (
            lambda: client.record_form({"ads": False}, "user-42", **self.FORM),
            lambda: client.record_form("ads", "user-42", **self.FORM),
            lambda: client.record_form(["user-42"], {"ads": False}, **self.FORM),
            lambda: client.erase_at("user-42", self.FORM["submitted_at"]),
        ):
            with self.assertRaises(ConsentdError) as raised:
                call()
            self.assertNotIn("user-42", str(raised.exception))

    async def test_cancelled_caller_loses_no_opt_out(self) -> None:
        class Restarting(AwaitedCanned):
            async def _exchange(self, request: Request) -> Reply:
                if page.cancel():
                    return Reply(503)
                self.replies += 1
                return Reply(200, "", b'{"revision": "AQ", "is_final": true}')

        async with Restarting(URL) as client:
            page = asyncio.create_task(client.record_form("anna", {"ads": False}, **self.FORM))
            with self.assertRaises(asyncio.CancelledError):
                await page
        self.assertEqual(client.replies, 1)


class TestLog(unittest.TestCase):
    def test_outage(self) -> None:
        client = Canned(URL, timeout=0.01)
        with self.assertLogs("consentd") as logs, mock.patch("time.monotonic") as now:
            for now.return_value in (100, 101, 102, 159, 161):
                self.assertFalse(client.allowed("anna", "news"))
        first, second = logs.output
        self.assertIn("questions: 1,", first)
        self.assertIn("questions: 4,", second)
        self.assertEqual(client.unanswered, 5)

    def test_names_from_requests(self) -> None:
        """With swapped arguments, each subject id is a distinct unknown permission."""
        client = Canned(URL)
        with self.assertLogs("consentd") as logs:
            for number in range(300):
                error = {"message": f"id-{number}", "details": [{"reason": "UNKNOWN_PERMISSION"}]}
                client.reply = Reply(404, "", json.dumps(error).encode())
                client.allowed("news", f"id-{number}")
        self.assertIn("id-1", logs.output[1])
        self.assertLess(len(logs.output), 30)

    def test_end_of_outage(self) -> None:
        client, lines = Canned(URL), []
        answer = {"allowed": True, "decision": "DECISION_ALLOW", "reason": "REASON_CONSENT"}
        body = json.dumps({"results": [{"permission": "news", "answer": answer}]}).encode()
        with self.assertLogs("consentd") as logs, mock.patch("time.monotonic") as now:
            for second in 0, 3, 6, 9:
                now.return_value = second
                client.reply = Reply(200, "", body) if second else Reply(503)
                self.assertEqual(client.allowed("anna", "news"), second > 0)
                lines.append(len(logs.output))
        self.assertEqual(lines, [1, 1, 2, 2])
        self.assertIn("succeeding again", logs.output[1])

    def test_doubts(self) -> None:
        reported = list[ConsentdError]()
        client = Canned(URL, on_error=reported.append)
        client.reply = Reply(
            200, "", b'{"revision": "AQ", "effects": ["EFFECT_APPLIED"], "unknown_subjects": [0]}')
        with self.assertLogs("consentd") as logs:
            client.withdraw("anna", "news")
            client.withdraw("anna", "news")
        self.assertEqual((len(logs.records), len(reported)), (1, 2))


class TestIdleConnection(unittest.TestCase):
    def test_request_larger_than_the_buffers(self) -> None:
        """The first send on an idle connection is non-blocking, so the write is partial."""
        class Echo(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                digest = sha256(self.rfile.read(int(self.headers["Content-Length"]))).digest()
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 32\r\n\r\n" + digest)

        with HTTPServer(("127.0.0.1", 0), Echo) as server:
            thread = threading.Thread(target=server.handle_request)  # one connection
            thread.start()
            with Consentd(f"http://127.0.0.1:{server.server_port}") as client:
                for body in b"{}", os.urandom(16 << 20), b"{}":
                    request = Request(client._servers[0], "/", body, time.monotonic() + 30, False)
                    self.assertEqual(run(client._exchange(request)).body, sha256(body).digest())
            thread.join()


class TestHTTP(unittest.IsolatedAsyncioTestCase):
    async def test_replies(self) -> None:
        ok = b"HTTP/1.1 200 OK\r\n"
        for sent, want in {
            ok + b"Content-Length: 2\r\n\r\n{}": (b"{}", True),
            b"HTTP/1.1 100 Continue\r\n\r\n" + ok + b"content-length:2\r\n\r\n{}": (b"{}", True),
            ok + b"Connection: Close\r\nContent-Length: 2\r\n\r\n{}": (b"{}", False),
            ok + b"Transfer-Encoding: chunked\r\n\r\n1;a=b\r\n{\r\n1\r\n}\r\n0\r\nA: b\r\n\r\n":
                (b"{}", True),
            ok + b"\r\n{}": (b"{}", False),
            b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}": (b"{}", False),
            b"HTTP/1.1 204 No Content\r\n\r\n": (b"", True),
            ok + b"Content-Length: 3\r\n\r\n{}": None,
            ok + b"Content-Length: -1\r\n\r\n{}": None,
            ok + b"Content-Length: 2\r\nContent-Length: 3\r\n\r\n{}": None,
            ok + b"Content-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n":
                None,
            ok + b"Content-Length: 99999999999\r\n\r\n{}": None,
            ok + b"Transfer-Encoding: chunked\r\n\r\nffffffff\r\n{}": None,
            ok + b"Transfer-Encoding: chunked\r\n\r\n1\r\n{}\r\n0\r\n\r\n": None,
            ok + b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n": None,
            ok + b"A: " + b"b" * (1 << 17) + b"\r\n\r\n": None,
            ok + b"\r\n" + b" " * (5 << 20): None,
            b"SSH-2.0\r\n\r\n": None,
            b"": None,
        }.items():
            reader = asyncio.StreamReader()
            reader.feed_data(sent)
            reader.feed_eof()
            with self.subTest(sent[:100]):
                try:
                    reply, is_reusable = await read_reply(reader)
                    self.assertEqual((reply.body, is_reusable), want)
                except (EOFError, ValueError, asyncio.LimitOverrunError):
                    self.assertIsNone(want)
                with suppress(ValueError):
                    if whole := whole_reply(sent):
                        self.assertEqual((whole[0].body, whole[1]), want)

    def test_whole_reply(self) -> None:
        """whole_reply rejects truncated responses and trailing bytes."""
        sent = b"HTTP/1.1 503 No\r\nRetry-After: 1\r\nContent-Length: 2\r\n\r\n{}"
        self.assertEqual(whole_reply(sent), (Reply(503, "1", b"{}"), True))
        for other in [sent[:end] for end in range(len(sent))] + [sent + b" ", sent + sent]:
            self.assertIsNone(whole_reply(other), other)

    async def test_connection_outlives_its_question(self) -> None:
        opened = list[_Connection]()

        async def open_slowly(make: Any, *_: object, **__: object) -> tuple[object, _Connection]:
            await asyncio.sleep(0.05)
            connection: _Connection = make()
            connection.connection_made(mock.Mock(asyncio.Transport, is_closing=lambda: False))
            opened.append(connection)
            return None, connection

        pool = _Pool(Server(URL, None, None), 5)
        with mock.patch.object(asyncio.get_running_loop(), "create_connection", open_slowly):
            late = await asyncio.gather(*(pool.exchange(b"", 0.01) for _ in range(100)))
            self.assertTrue(
                all(isinstance(reply.failure, asyncio.TimeoutError) for reply in late))
            while not pool._free:
                await asyncio.sleep(0.01)
            self.assertIsInstance((await pool.exchange(b"", 0.01)).failure, TimeoutError)
            # The hedged request uses a second connection if one is open by then.
            busy = [connection for connection in opened if connection._reader]
            self.assertTrue(busy)
            for asked in busy:
                asked.data_received(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nlate")
                while asked not in pool._free:
                    await asyncio.sleep(0.01)
            self.assertLessEqual(len(opened), 5)


if __name__ == "__main__":
    unittest.main()

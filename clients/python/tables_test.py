"""Tests of batch jobs on tables. They need no server, and use fakes for pandas and Arrow values.
TestAudiencesPage in cmd/consentd/e2e uses the real libraries.
"""

import asyncio
import base64
import json
import logging
import pickle
import tempfile
import unittest
from collections import ChainMap
from collections.abc import AsyncIterator, Awaitable, Iterator
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path
from types import MappingProxyType
from typing import Any
from uuid import UUID

from consentd import ALLOWING_REASONS, AsyncConsentd, Consentd, ConsentdError
from consentd._client import Client, Reply, Request
from consentd._ids import id_of, usable_id

URL = "http://127.0.0.1:7436"
REVISION = "AQAAAAAAAAABAAAAAAAAAAI"
ANNA = UUID("0b1f6c1e-7a52-4c0e-9d3b-5f2a8e4d6c71")
NUMBERS = {"": 0, "NULL": 0, "16": 29, "later denial": 99, "later basis": 19}  # default: 3
TIMES = {"16": 1_798_761_600_123, "negative": -1}  # default: 0

logging.getLogger("consentd").addHandler(logging.NullHandler())


class NAType:
    def __bool__(self) -> bool:
        raise TypeError("boolean value of NA is ambiguous")


class ArrowScalar:
    def __init__(self, value: object) -> None:
        self.value = value

    def as_py(self) -> object:
        return self.value


class Float32Column(list[float]):
    dtype = "float32"


class DataFrame:
    columns = ["customer_id"]

    def __iter__(self) -> Iterator[str]:
        return iter(self.columns)


class TableOfRows(DataFrame):
    def __iter__(self) -> Iterator[Any]:
        return iter([("anna", 0.5)])


MISSING: list[Any] = [None, float("nan"), Decimal("NaN"), NAType(), ArrowScalar(None)]


class Answering(Client):
    """Responds with the codes in NUMBERS, and fails once replies_left reaches 0."""

    replies_left = 100
    lost_answers = 0  # answers to drop from each response
    request: Any = None  # the first line of the last request

    async def _exchange(self, request: Request) -> Reply:
        if self.replies_left == 0:
            return Reply(failure=ConnectionRefusedError("refused"))
        self.replies_left -= 1

        self.request, *more = map(json.loads, request.body.splitlines())
        if request.path == "/v1/events":
            written = {"revision": REVISION, "effects": ["EFFECT_APPLIED"]}
            return Reply(200, "", json.dumps(written).encode())
        if request.path == "/v1/check":
            return Reply(400)

        numbers = [NUMBERS.get(one, 3) for one in more[0]["subjects"]["ids"]]
        answers = bytes(numbers)
        if self.request["segment"]["form"] == "SEGMENT_FORM_OPT_OUT_TIMES":
            answers = b"".join(
                TIMES.get(one, 0).to_bytes(8, "big", signed=True)
                for one in more[0]["subjects"]["ids"])
        result = {
            "subjects": len(numbers), "cache_for": "60s",
            "answers": base64.b64encode(answers[self.lost_answers:]).decode(),
            "allowed": [index for index, number in enumerate(numbers) if number == 3],
            "unusable": [index for index, number in enumerate(numbers) if number == 0]}
        return Reply(200, "", json.dumps({"result": result}).encode() + b'\n{"status":{"code":0}}')


class Blocking(Answering, Consentd):
    pass


class Awaited(Answering, AsyncConsentd):
    pass


def result_of(call: Any) -> Any:
    """Returns the result of a sync or async call. A segment is collected into a list."""
    async def wait() -> Any:
        return [one async for one in call] if isinstance(call, AsyncIterator) else await call

    if isinstance(call, AsyncIterator) or isinstance(call, Awaitable):
        return asyncio.run(wait())
    return list(call) if isinstance(call, Iterator) else call


class TestValues(unittest.TestCase):
    def test_ids(self) -> None:
        for value, want in [
            (ANNA, str(ANNA)), (1 << 53, "9007199254740992"), (-1 << 64, "-18446744073709551616"),
            (10 ** 255, "1" + "0" * 255), (2.0 ** 53 - 1, "9007199254740991"), ("jürgen", "jürgen"),
            (Decimal("9" * 38), "9" * 38), (Decimal("16.00"), "16"), (ArrowScalar(16), "16"),
            (ArrowScalar("anna"), "anna"), (" 16.0\n", " 16.0\n"),
        ]:
            with self.subTest(want):
                self.assertEqual((id_of(value), usable_id(value, 1 << 53)), (want, want))

    def test_no_ids(self) -> None:
        for number, value in enumerate([
            *MISSING, 0, 0.0, True, 1.5, 2.0 ** 53, -1e18, float("inf"), 10 ** 256, 10 ** 5000,
            Decimal("1.5"), Decimal("9.06123E+17"), Decimal("Infinity"), Decimal("sNaN"),
            Decimal(0), ArrowScalar(2.0 ** 53),
        ]):
            with self.subTest(number):
                self.assertEqual(usable_id(value, 1 << 53), "")
                with self.assertRaisesRegex(ConsentdError, "INVALID_ARGUMENT"):
                    id_of(value)


class TestBlocking(unittest.TestCase):
    new: Any = Blocking

    def setUp(self) -> None:
        self.client = self.new(URL, timeout=0.01)

    def test_missing_value_is_nobody(self) -> None:
        for missing in MISSING:
            self.assertEqual(result_of(self.client.check(missing, "news")).reason, "NO_ID")
            with self.assertRaisesRegex(ConsentdError, "INVALID_ARGUMENT"):
                result_of(self.client.withdraw(missing, "news"))
        self.assertIsNone(self.client.request)

    def test_further_ids(self) -> None:
        for given, want in [
            (ANNA, [str(ANNA)]), (1 << 60, [str(1 << 60)]), (ArrowScalar("c1"), ["c1"]),
            (NAType(), []), ([*MISSING, 7.0], ["7"]),
        ]:
            result_of(self.client.allowed("anna", "news", also_known_as=given))
            self.assertEqual(self.client.request["also_known_as"], want)

    def test_segment_yields_values_as_they_came(self) -> None:
        rows = [ANNA, *MISSING, 16.0, "NULL", 1 << 60]
        self.assertEqual(result_of(self.client.segment("news", rows)), [ANNA, 1 << 60])
        self.assertEqual(self.client.without_id, len(MISSING) + 1)

    def test_unusable_id_is_counted_once_if_asked_again(self) -> None:
        def rows_with_writes() -> Iterator[str]:
            for row in self.client.segment("news", ["anna", "NULL", "ben", "NULL", "cara"]):
                self.client.withdraw(row, "offers")
                yield row

        async def awaited_rows_with_writes() -> AsyncIterator[str]:
            async for row in self.client.segment("news", ["anna", "NULL", "ben", "NULL", "cara"]):
                await self.client.withdraw(row, "offers")
                yield row

        rows = rows_with_writes() if self.new is Blocking else awaited_rows_with_writes()
        self.assertEqual((result_of(rows), self.client.without_id), (["anna", "ben", "cara"], 2))

    def test_small_floats_are_rounded_sooner(self) -> None:
        column = Float32Column([2.0 ** 24 - 1, 2.0 ** 24])
        self.assertEqual(result_of(self.client.segment("news", column)), column[:1])
        self.assertEqual(
            result_of(self.client.reasons("news", column)), ["LEGITIMATE_INTEREST", "NO_ID"])

    def test_whole_table(self) -> None:
        for call, table in [
            (self.client.reasons, DataFrame()), (self.client.reasons, {"customer_id": [16, 17]}),
            (self.client.reasons, TableOfRows()), (self.client.segment, TableOfRows()),
        ]:
            with self.assertRaisesRegex(TypeError, r"^the ids are a whole \w+: pass one column"):
                result_of(call("news", table))

    def test_segment_of_a_mapping_has_its_keys(self) -> None:
        for value in ["sku-1"], [], ("sku-1",), {"sku-1"}, Float32Column([0.5]), None:
            baskets = {16: value, 17: value}
            for mapping in baskets, MappingProxyType(baskets), ChainMap(baskets):
                self.assertEqual(result_of(self.client.segment("news", mapping)), [17])

    def test_segment_of_a_table_with_ids_as_labels(self) -> None:
        pivoted = DataFrame()
        pivoted.columns = ["16", "17"]
        with self.assertLogs("consentd", "WARNING") as logged:
            self.assertEqual(result_of(self.client.segment("news", pivoted)), ["17"])
        self.assertIn("pass one column", logged.output[0])

    def test_people_by_their_ids(self) -> None:
        people = {16: {"name": "Ben"}, 17: {"name": "Cara"}}
        self.assertEqual(result_of(self.client.segment("news", people)), [17])
        with self.assertRaisesRegex(TypeError, r"keys\(\)"):
            result_of(self.client.reasons("news", people))

    def test_reasons_keep_their_places(self) -> None:
        unusable = [*MISSING, "NULL", "\ud800", "a" * 257, 1e18]
        rows = [17, *unusable, 16.0, "later denial"] * 1000  # three requests
        want = ["LEGITIMATE_INTEREST", *["NO_ID"] * len(unusable), "OBJECTED", "99"]

        got = result_of(self.client.reasons("news", iter(rows)))
        self.assertTrue(got == want * 1000, got[:len(want)])
        self.assertEqual(self.client.without_id, 1000 * len(unusable))
        self.assertEqual(ALLOWING_REASONS & set(got), {"LEGITIMATE_INTEREST"})

    def test_reasons_have_options(self) -> None:
        result_of(self.client.reasons("news", [17], similar_goods=True, fully_consistent=True))
        self.assertEqual(self.client.request["segment"], {
            "permission": "news", "similar_goods": True, "form": "SEGMENT_FORM_REASONS",
            "tenant": "", "consistency": {"fully_consistent": True}})

    def test_reasons_in_an_outage(self) -> None:
        self.client.replies_left = 1
        with self.assertRaisesRegex(ConsentdError, "no reply"):
            result_of(self.client.reasons("news", range(1, 6000), timeout=0.01))

    def test_reasons_that_would_shift(self) -> None:
        self.client.lost_answers = 1
        with self.assertRaisesRegex(ConsentdError, "1 reasons for 2 ids"):
            result_of(self.client.reasons("news", [16, 17]))

    def test_reason_of_a_later_server_that_allows(self) -> None:
        with self.assertRaisesRegex(ConsentdError, "upgrade"):
            result_of(self.client.reasons("news", ["later basis"]))

    def test_opt_out_times_keep_their_places(self) -> None:
        want = [None, None, datetime(2027, 1, 1, 0, 0, 0, 123000, timezone.utc), None]
        got = result_of(self.client.opt_out_times("news", iter([17, None, 16, "NULL"] * 3000)))

        self.assertTrue(got == want * 3000, got[:len(want)])
        self.assertEqual(self.client.without_id, 6000)
        self.assertEqual(self.client.request["segment"]["consistency"], {"fully_consistent": True})

    def test_opt_out_times_fail_closed(self) -> None:
        with self.assertRaisesRegex(ConsentdError, "out of range"):
            result_of(self.client.opt_out_times("news", ["negative"]))

        self.client.lost_answers = 8
        with self.assertRaisesRegex(ConsentdError, "8 bytes for the opt-out times of 2 ids"):
            result_of(self.client.opt_out_times("news", [16, 17]))

        self.client.lost_answers, self.client.replies_left = 0, 1
        with self.assertRaisesRegex(ConsentdError, "no reply"):
            result_of(self.client.opt_out_times("news", range(1, 6000), timeout=0.01))

    def test_copy_has_options_and_writes(self) -> None:
        client = self.new(URL, tenant="shop", fallbacks=[Consentd("https://127.0.0.1:7446")])
        result_of(client.withdraw(16, "news"))
        result_of(client.reasons("news", [None]))

        copy = pickle.loads(pickle.dumps(client))
        self.assertEqual(result_of(copy.reasons("news", [16])), ["OBJECTED"])
        asked = copy.request["segment"]
        self.assertEqual((asked["tenant"], asked["consistency"]), ("shop", {"at_least": REVISION}))
        self.assertEqual([server.url for server in copy._servers], [URL, "https://127.0.0.1:7446"])
        self.assertEqual((client.without_id, copy.without_id), (1, 0))

    def test_pickle_has_no_token(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "shop.token")
            file.write_text("secret")
            client = self.new(URL, token_file=file)
            client._servers[0].token()

            pickled = pickle.dumps(client)
            self.assertNotIn(b"secret", pickled)
            self.assertEqual(pickle.loads(pickled)._servers[0].token(), "secret")


class TestAwaited(TestBlocking):
    new = Awaited

    def test_reasons_of_a_cursor(self) -> None:
        async def cursor() -> AsyncIterator[int | None]:
            yield None
            yield 16

        self.assertEqual(result_of(self.client.reasons("news", cursor())), ["NO_ID", "OBJECTED"])
        times = result_of(self.client.opt_out_times("news", cursor()))
        self.assertEqual([at is not None for at in times], [False, True])


if __name__ == "__main__":
    unittest.main()

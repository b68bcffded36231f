"""Tests that concurrent calls of `AsyncQuipu` go together, and that each stays a call of its own."""

import asyncio
import math
import re
import socket
import threading
import time
import unittest
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any
from unittest.mock import patch

from quipudb import (
    AsyncHold,
    AsyncPass,
    AsyncQuipu,
    OutcomeUnknown,
    OutOfBounds,
    Quipu,
    WrongCluster,
)
from quipudb._batch import Lateness
from quipudb._io import ErrorReply
from quipudb._stream import ReplyParser
from test_client import ADDRESS, HOST, LOST, PORT, REFUSED, Fault, Proxy, lineage, until

admin = Quipu(ADDRESS)


def setUpModule() -> None:
    admin.set_rule("b:credit:", min=0)
    limits = {"requests": {"meter": "requests", "max": 5}, "tokens": {"meter": "tokens", "max": 1000}}
    admin.plans("b:api:").apply({"default": "only", "plans": {"only": limits}})


def tearDownModule() -> None:
    admin.close()


class OneByOne(Proxy):
    """Runs the commands of each write in order, so that a fault meets one of them and holds up the rest."""

    def finish_request(self, client: Any, _: Any) -> None:
        self.clients.append(client)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with socket.create_connection((HOST, int(PORT))) as node, suppress(OSError):

            def ask() -> bytes:
                node.sendall(command)
                return node.recv(65536)

            while write := client.recv(1 << 20):
                self.requests.append(write)
                for command in re.split(rb"(?<=\n)(?=\*\d+\r\n)", write):
                    is_met = self.faults and any(word in command for word in self.words)
                    if (reply := self.faults.pop(0)(command, ask) if is_met else ask()) is None:
                        return
                    client.sendall(reply)

    def writes_with(self, word: str) -> list[int]:
        """Returns how often each write that has the word has it."""
        return [write.count(word.encode()) for write in self.requests if word.encode() in write]


class Batches(unittest.IsolatedAsyncioTestCase):
    """A batch is late only when a test says so, however busy the machine is."""

    async def asyncSetUp(self) -> None:
        self.key = f"b:{uuid.uuid4().hex}"
        self.opened = threading.Event()
        self.addCleanup(self.opened.set)
        self.timers: list[asyncio.TimerHandle] = []
        loop = asyncio.get_running_loop()
        call_later = loop.call_later

        def held_back(delay: float, callback: Any, *arguments: Any, **options: Any) -> asyncio.TimerHandle:
            if "become_late" not in getattr(callback, "__name__", ""):
                return call_later(delay, callback, *arguments, **options)
            self.timers.append(call_later(3600, callback))
            return self.timers[-1]

        self.unpatched = patch.object(loop, "call_later", held_back)
        self.unpatched.start()

    def make_late(self) -> None:
        for timer in self.timers:
            if not timer.cancelled():
                timer._run()

    async def connect(self, word: str = "none", *faults: Fault) -> AsyncQuipu:
        """Returns a client with a call in progress, so that even the first of the test's calls is not alone."""
        self.proxy = OneByOne(self, (b"b:company", word.encode()), until(ended := threading.Event()), *faults)
        quipu = AsyncQuipu(self.proxy.address, timeout=60, attempt_timeout=60)
        await quipu.add("b:clock")
        company = asyncio.create_task(quipu.get("b:company"))
        await self.wait_until(lambda: len(self.proxy.faults) == len(faults))
        self.timers.clear()

        async def join() -> None:
            await company

        self.addAsyncCleanup(quipu.close)
        self.addAsyncCleanup(join)
        self.addCleanup(ended.set)
        return quipu

    async def wait_until(self, condition: Callable[[], object]) -> None:
        for _ in range(6000):
            if condition():
                return
            await asyncio.sleep(0.005)
        self.fail("it did not happen")

    async def stall(self, *calls: Awaitable[Any]) -> list["asyncio.Task[Any]"]:
        """Returns once a fault has met one of the calls."""
        faults, tasks = len(self.proxy.faults), [asyncio.ensure_future(call) for call in calls]
        await self.wait_until(lambda: len(self.proxy.faults) < faults)
        return tasks

    async def test_each_call_of_one_write_gets_its_own_answer(self) -> None:
        quipu = await self.connect()
        calls = [quipu.add(f"{self.key}:{amount}", amount) for amount in range(9) if amount != 4]
        calls.insert(4, quipu.add(f"b:credit:{self.key}", -1))
        results = await asyncio.gather(*calls, quipu.get(f"{self.key}:8"), return_exceptions=True)
        self.assertIsInstance(results.pop(4), OutOfBounds)
        self.assertEqual((results, self.proxy.writes_with(self.key)), ([0, 1, 2, 3, 5, 6, 7, 8, 8], [10]))

    async def test_decisions_and_reports_go_together(self) -> None:
        api, customer = (await self.connect()).plans("b:api:"), self.key[2:]
        passes = await asyncio.gather(
            *(api.admit(customer, {"requests": 1}, estimate={"tokens": 9}, timeout=60, seconds=600) for _ in range(7))
        )
        self.assertEqual([each.allowed for each in passes], [True] * 5 + [False] * 2)
        await asyncio.gather(*(each.finish({"tokens": 4}) for each in passes[:5]))
        self.assertEqual((self.proxy.writes_with("Q.ADMIT"), self.proxy.writes_with("Q.REPORT")), ([7], [5]))
        self.assertEqual(admin.available(f"b:api:tokens:{{{customer}}}"), 980)

    @patch("quipudb._batch.CALLS_MAX", 4)
    async def test_a_batch_has_a_limit(self) -> None:
        quipu = await self.connect()
        self.assertCountEqual(await asyncio.gather(*(quipu.add(self.key) for _ in range(9))), range(1, 10))
        self.assertCountEqual(self.proxy.writes_with(self.key), [4, 4, 1])

    async def test_each_call_retries_by_itself_and_counts_once(self) -> None:
        quipu = await self.connect(self.key, REFUSED[0], lambda _, ask: ask(), LOST)
        await asyncio.gather(*(quipu.add(self.key) for _ in range(5)))
        self.assertEqual((admin.get(self.key), self.proxy.writes_with(self.key)), (5, [5, 1, 1, 1, 1]))

    async def test_a_lost_connection_leaves_only_unanswered_calls_in_doubt(self) -> None:
        quipu, empty = await self.connect(self.key, LOST), "b:credit:empty"
        calls = [quipu.add(empty, -1), quipu.add(self.key), quipu.add(empty, -1)]
        results = await asyncio.gather(*calls, return_exceptions=True)
        self.assertEqual([type(each) for each in results], [OutOfBounds, int, OutcomeUnknown])

    async def test_a_call_that_may_wait_has_its_own_connection(self) -> None:
        quipu = await self.connect("Q.LOCK", until(self.opened))
        waiting, adding = await self.stall(quipu.run("Q.LOCK", "b:lock:" + self.key, 60_000), quipu.add(self.key))
        self.assertEqual((await adding, waiting.done()), (1, False))
        waiting.cancel()

    async def test_later_calls_do_not_queue_behind_a_batch(self) -> None:
        quipu = await self.connect("b:away", until(self.opened))
        [away] = await self.stall(quipu.add("b:away"))
        self.assertEqual((await quipu.add(self.key), away.done()), (1, False))
        away.cancel()

    async def test_calls_leave_a_late_batch_and_count_once(self) -> None:
        quipu = await self.connect("b:away", until(self.opened))
        before, away, behind = await self.stall(quipu.add(self.key), quipu.add("b:away"), quipu.add(self.key))
        self.make_late()
        self.assertEqual((await before, await behind, away.done()), (1, 2, False))
        await asyncio.gather(quipu.add(self.key), quipu.add(self.key))
        self.assertEqual(self.proxy.writes_with(self.key)[-3:], [1, 1, 1])
        self.opened.set()
        await away
        self.assertEqual(admin.get(self.key), 4)

    async def test_a_refused_copy_waits_for_its_original(self) -> None:
        quipu = await self.connect("b:away", until(self.opened))
        empty, paid, api = f"b:credit:{self.key}:empty", f"b:credit:{self.key}:paid", quipu.plans("b:api:")
        counter = f"b:api:requests:{{{self.key[2:]}}}"
        admin.add(counter, 5)
        admission = api.admit(self.key[2:], {"requests": 1}, timeout=60)
        hold = quipu.open_hold({paid: -1}, seconds=600)
        _, *behind = await self.stall(quipu.add("b:away"), quipu.add(empty, -1), hold, admission)
        self.make_late()
        await self.wait_until(lambda: len(self.proxy.writes_with(self.key[2:])) == 4)
        await asyncio.wait(behind, timeout=0.2)
        admin.add(paid, 3)
        admin.add(counter, -1)
        self.opened.set()
        results = await asyncio.gather(*behind, return_exceptions=True)
        self.assertEqual([type(each) for each in results], [OutOfBounds, AsyncHold, AsyncPass])
        self.assertEqual((admin.available(paid), bool(results[2]), admin.get(counter)), (2, True, 5))

    async def test_each_call_has_its_own_deadline(self) -> None:
        quipu = await self.connect("b:away", until(self.opened), until(self.opened))
        await quipu.get(self.key)
        self.unpatched.stop()
        patient, hasty = await self.stall(quipu.add("b:away"), quipu.add("b:away", timeout=1))
        with self.assertRaisesRegex(OutcomeUnknown, "within 1 s"):
            await hasty
        self.assertFalse(patient.done())
        self.opened.set()
        self.assertGreater(await patient, 0)

    async def test_a_cancelled_call_disturbs_no_other_and_leaves_no_hold(self) -> None:
        quipu, key = await self.connect("b:away", until(self.opened)), f"b:credit:{self.key}"
        admin.add(key, 10)
        first, hold, last = await self.stall(
            quipu.add("b:away"), quipu.open_hold({key: -4}, seconds=600), quipu.add(self.key)
        )
        hold.cancel()
        await asyncio.wait([hold])
        self.opened.set()
        await asyncio.gather(first, last)
        await quipu.close(timeout=60)
        self.assertEqual((last.result(), self.proxy.writes_with("b:away"), admin.available(key)), (1, [1], 10))

    async def test_a_call_that_is_cancelled_before_the_write_is_not_sent(self) -> None:
        quipu = await self.connect()
        cancelled, kept = (asyncio.create_task(quipu.add(self.key, amount)) for amount in (10, 1))
        await asyncio.sleep(0)
        cancelled.cancel()
        self.assertEqual((await kept, self.proxy.writes_with(self.key)), (1, [1]))

    async def test_a_stranger_gets_no_batch(self) -> None:
        proxy = OneByOne(self, b"LINEAGE", *[lineage("b")] * 99)
        async with AsyncQuipu(f"{proxy.address}?cluster=a") as quipu:
            results = await asyncio.gather(*(quipu.add(self.key) for _ in range(3)), return_exceptions=True)
        self.assertEqual(([type(each) for each in results], proxy.writes_with(self.key)), ([WrongCluster] * 3, []))


class Late(unittest.TestCase):
    def test_it_follows_the_last_batch_within_limits(self) -> None:
        lateness = Lateness()
        for took, expected in [(0.125, 0.375), (9, 0.5), (0.001, 0.1)]:
            lateness.note_batch(took)
            self.assertEqual(lateness.seconds_for(math.inf), expected)
        self.assertLessEqual(lateness.seconds_for(time.monotonic() + 0.2), 0.05)


class Replies(unittest.TestCase):
    def test_they_may_arrive_in_any_pieces(self) -> None:
        data = b":-7\r\n$4\r\n\xff\r\n.\r\n*4\r\n*0\r\n*1\r\n*1\r\n$-1\r\n$0\r\n\r\n*-1\r\n+OK\r\n-NOPERM x\r\n"
        for size in range(1, len(data) + 1):
            parser = ReplyParser()
            for start in range(0, len(data), size):
                parser.feed(data[start : start + size])
            *values, error = parser.replies
            self.assertEqual(values, [-7, "\udcff\r\n.", [[], [[None]], "", None], "OK"])
            self.assertEqual((type(error), str(error)), (ErrorReply, "NOPERM x"))

    def test_another_protocol_is_an_error(self) -> None:
        self.assertRaisesRegex(ValueError, "HTTP/1.1 400", ReplyParser().feed, b"HTTP/1.1 400 Bad Request\r\n")

"""Tests the installed package against the cluster at QUIPU_ADDRESS, which python.deep.test.ts starts."""

import asyncio
import os
import pickle
import re
import socket
import socketserver
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import Any
from unittest.mock import patch
from zoneinfo import ZoneInfo

from quipudb import (
    AsyncQuipu,
    HoldEnded,
    OutcomeUnknown,
    OutOfBounds,
    PastWindow,
    Quipu,
    QuipuError,
    Revoked,
    Unavailable,
    Unbooked,
    UnbookedError,
    WrongCluster,
)

ADDRESS = os.environ["QUIPU_ADDRESS"]
LOGIN, NODES = ADDRESS.split("@")
HOST, PORT = NODES.split(",")[0].split(":")
admin = Quipu(ADDRESS)

# Gets a request and a function that asks the real node. Returns the reply, or None to close the connection.
Fault = Callable[[bytes, Callable[[], bytes]], bytes | None]


def setUpModule() -> None:
    admin.set_rule("t:use:", max=100, every="year", keep=3)
    admin.set_rule("t:credit:", min=0)


def tearDownModule() -> None:
    admin.close()


class Proxy(socketserver.ThreadingTCPServer):
    """Stands before a real node. Each request that contains `word`, or one of several, meets the next of `faults`."""

    daemon_threads = True

    def __init__(self, test: unittest.TestCase, word: bytes | tuple[bytes, ...], *faults: Fault) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.words, self.faults = word if isinstance(word, tuple) else (word,), list(faults)
        self.requests: list[bytes] = []
        self.clients: list[socket.socket] = []
        self.node = f"127.0.0.1:{self.server_address[1]}"
        self.address = f"{LOGIN}@{self.node}"
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        test.addCleanup(self.server_close)
        test.addCleanup(self.shutdown)

    def finish_request(self, client: Any, _: Any) -> None:
        self.clients.append(client)
        with socket.create_connection((HOST, int(PORT))) as node, suppress(OSError):

            def ask() -> bytes:
                node.sendall(request)
                return node.recv(65536)

            # The requests and replies of these tests are so short that each arrives in one piece.
            while request := client.recv(65536):
                self.requests.append(request)
                is_met = self.faults and any(word in request for word in self.words)
                reply = self.faults.pop(0)(request, ask) if is_met else ask()
                if reply is None:
                    return
                client.sendall(reply)


def after(reply: bytes | None) -> Fault:
    """The node runs the command, but the client gets this instead of its reply."""
    return lambda _, ask: (ask(), reply)[1]


def instead(reply: bytes) -> Fault:
    return lambda *_: reply


def until(event: threading.Event) -> Fault:
    """The request reaches the node only after `event`."""
    return lambda _, ask: (event.wait(30), ask())[1]


def lineage(id: str, complete: str = "", partial: str = "", replaced: int = 0) -> Fault:
    return instead(f"+id={id} complete={complete} partial={partial} replaced={replaced}\r\n".encode())


LOST, SILENT, INDOUBT, NOPERM = after(None), after(b""), after(b"-INDOUBT x\r\n"), instead(b"-NOPERM x\r\n")
REFUSED = [instead(b"-%s x\r\n" % code) for code in (b"OVERLOADED", b"NOQUORUM", b"TRYAGAIN", b"READONLY")]


class Calls(unittest.TestCase):
    def test_both_clients_have_the_same_calls(self) -> None:
        blocking, other = ([name for name in dir(each) if name[0] != "_"] for each in (Quipu, AsyncQuipu))
        self.assertEqual(blocking, other)

    def test_a_refusal_has_fields(self) -> None:
        key = "t:use:{ä &=; b}"
        with admin.hold({key: 30}, seconds=600) as job, self.assertRaises(OutOfBounds) as caught:
            end = job.extend(900)
            admin.add(key, 71)
        refusal = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((refusal.key, refusal.bound, refusal.available, refusal.hold_end), (key, "max", 70, end))
        self.assertGreater(refusal.window_end, end - timedelta(seconds=900))

    def test_errors_keep_their_code(self) -> None:
        admin.add("t:use:{codes}")
        commands = {"KEPT": ["DEL", "t:use:{codes}"], "ERR": ["Q.ERASE", "GONE"], "NOHOLD": ["Q.RELEASE", "t:none"]}
        for code, words in commands.items():
            with self.assertRaises(QuipuError) as caught:
                admin.run(*words)
            self.assertEqual(caught.exception.code, code)

    def test_wrong_arguments_are_not_sent(self) -> None:
        self.assertRaises(ValueError, admin.run_idempotent, "multi")
        self.assertRaises(
            ValueError, admin.grant, "t:credit:naive", "a", 1, expires=datetime.fromisoformat("2100-01-01")
        )
        self.assertRaises(ValueError, admin.hold_by_id("t:any").settle, {})
        self.assertRaises(ValueError, Quipu, f"{ADDRESS}?clutser=a")
        with self.assertRaises(TypeError):
            admin.add("t:none", None)  # type: ignore[arg-type]

    def test_a_wrong_type_names_the_right_one(self) -> None:
        untyped: Any = admin
        self.assertRaisesRegex(TypeError, "`expires` must be a datetime", untyped.grant, "t:a", "a", 1, expires=2**31)
        self.assertRaisesRegex(TypeError, "must be a date", untyped.set_period, "{a}", "month", anchor="2027-01-17")
        self.assertRaisesRegex(TypeError, "amounts by key", untyped.hold_by_id("t:any").settle, 400)

    def test_a_wrong_address_says_what_it_needs(self) -> None:
        with Quipu(f"quipu://{NODES}") as quipu:
            self.assertRaisesRegex(QuipuError, "NOAUTH .* put it in the address", quipu.get, "t:any")
        with Quipu(Proxy(self, b"LINEAGE", *[lambda *_: None] * 9999).address, timeout=2) as quipu:
            self.assertRaisesRegex(Unavailable, "Redis protocol port", quipu.get, "t:any")

    def test_an_exception_releases_the_rest_of_a_hold(self) -> None:
        key = "t:use:{stream}"
        with self.assertRaises(OutOfBounds), admin.hold({key: 10}, seconds=600) as job:
            job.grow({key: 40})
            self.assertEqual(job.amounts, {key: 40})
            job.settle_part({key: 25})
            job.settle({key: 101})
        self.assertEqual((admin.get(key), admin.available(key)), (25, 75))
        with self.assertRaises(HoldEnded) as caught:
            admin.hold_by_id(job.id).settle()
        self.assertEqual(caught.exception.state, "released")

    def test_a_part_names_what_is_unbooked(self) -> None:
        key = "t:use:{excess}"
        with admin.hold({key: 500}, seconds=600, up_to=True) as job:
            part = job.settle_part({key: 130})
        self.assertEqual((job.amounts, part.values, part.unbooked), ({key: 100}, {key: 100}, {key: 30}))

    def test_grants(self) -> None:
        key, start = "t:credit:{grants}", datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days=9)
        admin.grant(key, "now", 100)
        admin.grant(key, "later", 7, starts=start, expires=start + timedelta(days=1))
        admin.add(key, -20)
        with admin.hold({key: -30}, seconds=600):
            info = admin.info(key)
            assert info is not None
            self.assertEqual((info.value, info.min, info.max, info.held, info.available), (80, 0, None, 30, 50))
            grants = {each.id: (each.state, each.starts, each.left, each.held, each.spent) for each in info.grants}
            self.assertEqual(grants, {"now": ("active", None, 50, 30, 20), "later": ("pending", start, 7, 0, 0)})
            self.assertEqual(admin.revoke(key, "now"), Revoked(True, 30, 100, 50, 30, 20, 0, 0))
        self.assertEqual(admin.revoke(key, "now", chargeback=True), Revoked(True, -20, 100, 80, 0, 20, 0, 20))

    def test_rates_and_windows_from_first_use(self) -> None:
        admin.set_rule("t:rate:", rate="1/day")
        admin.set_key_rule("t:rate:a", rate="2/day")
        admin.set_rule("t:chat:", max=2, every="12h", from_first_use=True)
        for key in ("t:rate:a", "t:chat:a"):
            admin.add(key, 2)
            with self.assertRaises(OutOfBounds) as caught:
                admin.add(key, 1)
            end = caught.exception.window_end
            assert end is not None
            self.assertAlmostEqual(end.timestamp() - time.time(), 12 * 3600, delta=60)
            self.assertFalse(caught.exception.never_fits)
        with self.assertRaises(OutOfBounds) as caught:
            admin.add("t:rate:a", 3)
        self.assertTrue(caught.exception.never_fits)

    def test_the_books_of_a_customer(self) -> None:
        key = "t:use:{books}"
        admin.set_period(key, "quarter", zone=ZoneInfo("Asia/Tokyo"), anchor=datetime.fromisoformat("2027-01-17T06:30"))
        with admin.hold({key: 9}, seconds=600) as job:
            period = admin.new_period(key, "upgrade")
            [closed] = admin.windows(key).windows
            self.assertEqual((closed.state, closed.end, closed.hold_ids), ("closed", period.start, [job.id]))
            self.assertEqual(job.settle({key: 8}).past_windows, [PastWindow(key, 8, period.start)])
        admin.set_key_rule(key, max=None)
        admin.add(key, 300)
        customer = admin.customer("{books}", until=period.start)
        self.assertRegex(customer.period or "", "^quarter ZONE Asia/Tokyo FROM ")
        self.assertEqual(
            [(each.used, each.limit, each.state) for each in customer.keys[key].windows], [(8, 100, "final")]
        )
        self.assertEqual([each.used for each in admin.windows(key, after=period.start).windows], [300])
        self.assertEqual((admin.erase("{books}"), admin.customer("{books}").keys), (1, {}))

    def test_a_scan_reads_all_pages_of_its_prefix(self) -> None:
        keys = [f"t:use:[*]:{number}" for number in range(1200)]
        admin.run("Q.TRANSACTION", *(word for key in [*keys, "t:use:*:other"] for word in ("ADD", key, "1")))
        self.assertCountEqual([each.key for each in admin.scan_windows("t:use:[*]:")], keys)

    def test_a_forked_child_has_its_own_connections(self) -> None:
        with Quipu(f"{LOGIN}@{HOST}:{PORT}") as quipu:
            before = quipu.run_idempotent("INFO", "stats")
            if (child := os.fork()) == 0:
                os._exit(int(connections(quipu.run_idempotent("INFO", "stats")) == connections(before)))
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertEqual(quipu.add("t:forked"), 1)


def connections(info: str) -> str:
    return str(re.findall(r"total_connections_received:(\d+)", info)[0])


class Retries(unittest.TestCase):
    def test_a_change_is_applied_once(self) -> None:
        proxy = Proxy(self, b"INCRBY", LOST, SILENT, INDOUBT, *REFUSED)
        with Quipu(proxy.address, attempt_timeout=0.5) as quipu:
            self.assertEqual((quipu.add("t:once", 5), admin.get("t:once"), proxy.faults), (5, 5, []))

    def test_a_retried_grant_is_new(self) -> None:
        with Quipu(Proxy(self, b"Q.GRANT", LOST).address) as quipu:
            self.assertTrue(quipu.grant("t:credit:retried", "a", 5).is_new)

    def test_a_later_refusal_does_not_hide_a_doubt(self) -> None:
        for key, faults, timeout in [("t:denied", [NOPERM], 30), ("t:late", REFUSED * 99, 1)]:
            with Quipu(Proxy(self, b"INCRBY", LOST, *faults).address, timeout=timeout) as quipu:
                quipu.get(key)
                with self.assertRaises(OutcomeUnknown) as caught:
                    quipu.add(key)
            self.assertEqual(admin.add(key, idempotency_key=caught.exception.idempotency_key), 1)

    @patch("quipudb._cluster.PAUSE_FIRST_SECONDS", 9)
    @patch("quipudb._cluster.PAUSE_MAX_SECONDS", 9)
    def test_refusals_and_reads_leave_no_doubt(self) -> None:
        with Quipu(Proxy(self, b"INCRBY", *REFUSED * 99).address, timeout=3) as quipu:
            self.assertRaisesRegex(Unavailable, "OVERLOADED no answer within 3 s", quipu.add, "t:refused")
        with Quipu(Proxy(self, b"GET", *[LOST] * 99).address, timeout=0.1) as quipu:
            self.assertRaises(Unavailable, quipu.get, "t:refused")

    def test_a_bound_does_not_hide_a_doubt(self) -> None:
        with Quipu(Proxy(self, b"INCRBY", instead(b"-INDOUBT x\r\n")).address) as quipu:
            self.assertRaisesRegex(OutcomeUnknown, "OUTOFBOUNDS", quipu.add, "t:credit:{bound}", -1)

    def test_a_connection_that_was_closed_while_idle_causes_no_doubt(self) -> None:
        proxy = Proxy(self, b"none")
        with Quipu(proxy.address) as quipu:
            quipu.add("t:idle")
            proxy.clients[0].shutdown(socket.SHUT_RDWR)
            self.assertRaises(OutOfBounds, quipu.add, "t:credit:{idle}", -1)

    def test_an_invalid_reply_leaves_the_outcome_unknown(self) -> None:
        with Quipu(Proxy(self, b"INCRBY", after(b"+nonsense\r\n")).address) as quipu:
            self.assertRaises(OutcomeUnknown, quipu.add, "t:nonsense")

    def test_a_key_has_the_time_of_the_cluster(self) -> None:
        proxy = Proxy(self, b"INCRBY", LOST, NOPERM)
        with Quipu(proxy.address) as quipu, patch("time.time", return_value=0), patch("time.time_ns", return_value=0):
            self.assertEqual(quipu.run("INCR", "t:undated"), 1)
            with self.assertRaises(OutcomeUnknown) as caught:
                quipu.add("t:dated")
            key = caught.exception.idempotency_key or ""
            self.assertEqual(quipu.add("t:dated", idempotency_key=key), 1)
        first, second, by_caller = (
            re.findall(rb"AT\r\n\S+\r\n(\d+)", each) for each in proxy.requests if b"INCRBY" in each
        )
        self.assertEqual((first, by_caller), (second, []))
        self.assertEqual(int(key[:8] + key[9:13], 16), int(first[0]))
        self.assertAlmostEqual(int(first[0]) / 1000, time.time(), delta=60)

    def test_a_key_is_not_ahead_of_this_machine(self) -> None:
        ahead = b"*2\r\n:%d\r\n:0\r\n" % (time.time() + 600)
        proxy = Proxy(self, b"TIME", instead(ahead))
        with Quipu(proxy.address) as quipu:
            quipu.add("t:ahead")
        [at] = re.findall(rb"AT\r\n\S+\r\n(\d+)", b"".join(proxy.requests))
        self.assertAlmostEqual(int(at) / 1000, time.time(), delta=60)

    def test_a_wrong_date_and_a_lost_reply_count_once(self) -> None:
        proxy = Proxy(self, b"Q.ONCE", LOST)
        with patch("time.time", return_value=time.time() - 3 * 86400), Quipu(proxy.address) as quipu:
            self.assertEqual(quipu.add("t:behind"), 1)

    def test_a_retry_after_the_retention_keeps_its_time(self) -> None:
        # The cluster's time is ahead, and it corrects the keys. It would take one with its own time for a new one.
        times = [b"*2\r\n:%d\r\n:0\r\n" % (time.time() + seconds) for seconds in (3600, 3600 + 660)]
        replies = [None, b"-IDEMPOTENCYEXPIRED x\r\n", b"-IDEMPOTENCYEXPIRED x\r\n", b":1\r\n"]

        def answer(request: bytes, _: object) -> bytes | None:
            return times.pop(0) if b"TIME" in request else replies.pop(0)

        proxy = Proxy(self, (b"TIME", b"Q.ONCE"), *[answer] * 6)
        with Quipu(proxy.address) as quipu:
            self.assertRaisesRegex(OutcomeUnknown, "IDEMPOTENCYEXPIRED", quipu.add, "t:late")
            quipu.add("t:late")
        *retried, next_call = re.findall(rb"AT\r\n\S+\r\n(\d+)", b"".join(proxy.requests))
        self.assertEqual(len(set(retried)), 1)
        self.assertAlmostEqual(int(next_call) / 1000, time.time(), delta=60)

    def test_a_suspended_client_asks_for_the_time_again(self) -> None:
        long_ago = instead(b"*2\r\n:1\r\n:0\r\n")
        with Quipu(Proxy(self, b"TIME", long_ago).address) as quipu:
            # This leaves it with a time that is long past, as a suspension would.
            self.assertRaisesRegex(QuipuError, "IDEMPOTENCYEXPIRED", quipu.add, "t:suspended")
            self.assertEqual(quipu.add("t:suspended"), 1)

    def test_a_settlement_in_doubt_can_be_repeated(self) -> None:
        key = "t:use:{doubt}"
        with Quipu(Proxy(self, b"Q.SETTLE", instead(b"-INDOUBT x\r\n"), NOPERM).address) as quipu:
            with self.assertRaises(OutcomeUnknown) as caught, quipu.hold({key: 9}, seconds=600) as job:
                job.settle({key: 4})
            self.assertEqual(job.settle({key: 4}, idempotency_key=caught.exception.idempotency_key).values, {key: 4})

    def test_the_end_of_a_hold_has_a_brief_key_if_the_server_can(self) -> None:
        proxy = Proxy(self, b"Q.RELEASE", instead(b"-ERR unknown command 'FOR', with args beginning with: \r\n"))
        with Quipu(proxy.address) as quipu:
            with quipu.hold({"t:brief": 1}, seconds=600) as job:
                job.settle()
            with quipu.hold({"t:brief": 1}, seconds=600) as job:
                job.settle(idempotency_key=uuid.uuid4().hex)
            with quipu.hold({"t:brief": 1}, seconds=600) as job:
                job.release()
        ends = [b"FOR\r\n$6\r\n600000" in each for each in proxy.requests if b"Q.ONCE" in each]
        self.assertEqual(ends, [True, False, True, False])

    def test_a_part_stays_in_doubt_if_its_hold_has_ended(self) -> None:
        proxy = Proxy(self, b"Q.SETTLE", LOST, instead(b"-HOLDENDED x; key=x&state=expired\r\n"))
        with Quipu(proxy.address) as quipu, quipu.hold({"t:part": 9}, seconds=600) as job:
            self.assertRaises(OutcomeUnknown, job.settle_part, {"t:part": 4})

    def test_an_interrupted_erasure_stays_in_doubt(self) -> None:
        proxy = Proxy(self, b"Q.ERASE", instead(b"-INDOUBT x\r\n"), *[instead(b"-HELD x\r\n")] * 2)
        with Quipu(proxy.address) as quipu:
            self.assertRaises(OutcomeUnknown, quipu.erase, "{half}")
            with self.assertRaises(QuipuError) as caught:
                quipu.erase("{half}")
            self.assertEqual(caught.exception.code, "HELD")

    def test_a_server_that_is_loading_is_awaited(self) -> None:
        loading = instead(b"-LOADING x\r\n")
        with Quipu(Proxy(self, (b"LINEAGE", b"INCRBY"), loading, lambda _, ask: ask(), loading).address) as quipu:
            self.assertEqual(quipu.add("t:loading"), 1)

    def test_a_wrong_token_is_not_retried(self) -> None:
        with Quipu(f"quipu://nobody:wrong@{NODES}") as quipu, self.assertRaises(QuipuError) as caught:
            quipu.get("t:any")
        self.assertEqual(caught.exception.code, "WRONGPASS")


class Deadlines(unittest.TestCase):
    def assert_ends_soon(self, error: type[QuipuError], text: str, call: Callable[[], object]) -> None:
        """The clients of these tests wait a minute for a silent node."""
        start = time.monotonic()
        self.assertRaisesRegex(error, text, call)
        self.assertLess(time.monotonic() - start, 3)

    def test_a_timeout_ends_a_call_at_any_stage(self) -> None:
        async def add(address: str) -> None:
            async with AsyncQuipu(address, attempt_timeout=60) as quipu:
                await quipu.add("t:stalled", timeout=0.5)

        for word, error, text in [
            (b"LINEAGE", Unavailable, "cannot connect"),
            (b"TIME", Unavailable, "did not reply"),
            (b"INCRBY", OutcomeUnknown, "within 0.5 s: .* did not reply"),
        ]:
            address = Proxy(self, word, SILENT, SILENT).address
            with Quipu(address, timeout=0.5, attempt_timeout=60) as quipu:
                self.assert_ends_soon(error, text, partial(quipu.add, "t:stalled"))
            self.assert_ends_soon(error, text, partial(asyncio.run, add(address)))

    def test_a_timeout_includes_the_lookup_of_a_name(self) -> None:
        end = threading.Event()
        self.addCleanup(end.set)
        with patch("socket.getaddrinfo", lambda *_: end.wait(30) and []), Quipu(ADDRESS) as quipu:
            self.assert_ends_soon(Unavailable, "cannot connect", lambda: quipu.get("t:any", timeout=0.1))

    def test_a_slow_handshake_serves_the_next_call(self) -> None:
        greeted = threading.Event()
        proxy = Proxy(self, b"LINEAGE", until(greeted))
        with Quipu(proxy.address) as quipu:
            for _ in range(3):
                self.assertRaises(Unavailable, quipu.get, "t:any", timeout=0.02)
            greeted.set()
            quipu.get("t:any")
        self.assertEqual(sum(b"LINEAGE" in each for each in proxy.requests), 1)

    def test_a_hold_that_times_out_is_released(self) -> None:
        key, arrived = "t:use:{timed}", threading.Event()
        # Either the reply is late, or the request comes after the first release.
        for fault in (SILENT, until(arrived)):
            proxy = Proxy(self, b"Q.HOLD", fault)
            with Quipu(proxy.address) as quipu:
                quipu.get(key)
                self.assertRaises(OutcomeUnknown, quipu.open_hold, {key: 9}, seconds=600, timeout=0.3)
            sent = re.findall(rb"(t:use:{timed}:\w+)", b"".join(proxy.requests))
            self.assertEqual(admin.available(key), 100)
            self.assertRaises(HoldEnded, admin.open_hold, {key: 9}, seconds=600, id=sent[0].decode())
        arrived.set()

    def test_a_hold_with_an_id_can_be_retried(self) -> None:
        id = f"t:{uuid.uuid4()}"
        with Quipu(Proxy(self, b"Q.HOLD", SILENT).address) as quipu:
            quipu.get("t:any")
            self.assertRaises(OutcomeUnknown, quipu.open_hold, {"t:named": 9}, seconds=600, id=id, timeout=0.3)
        admin.open_hold({"t:named": 9}, seconds=600, id=id).release()

    def test_a_cancelled_hold_is_released_after_its_loop_has_ended(self) -> None:
        key = "t:use:{cancelled}"

        async def request(id: str | None) -> None:
            loop, [task] = asyncio.get_running_loop(), asyncio.all_tasks()
            proxy.faults.append(lambda _, ask: (ask(), loop.call_soon_threadsafe(task.cancel), b"")[2])
            async with quipu.hold({key: 9}, seconds=600, id=id):
                self.fail("the block was entered")

        proxy = Proxy(self, b"Q.HOLD")
        quipu = AsyncQuipu(proxy.address)
        for id in (None, f"t:{uuid.uuid4()}"):
            self.assertRaises(asyncio.CancelledError, asyncio.run, request(id))
        asyncio.run(quipu.close())
        self.assertEqual(admin.available(key), 100)

    def test_one_client_serves_many_loops_and_threads(self) -> None:
        quipu = AsyncQuipu(ADDRESS)

        async def add() -> list[int]:
            return await asyncio.gather(*(quipu.add("t:loops") for _ in range(3)))

        with ThreadPoolExecutor(3) as threads:
            values = [value for some in threads.map(lambda _: asyncio.run(add()), range(9)) for value in some]
        self.assertCountEqual(values, range(1, 28))


class Settlements(unittest.TestCase):
    def test_it_names_every_held_counter(self) -> None:
        with admin.hold({"t:use:{all}": 9, "t:slots": 1}, seconds=600) as job:
            for handle in (job, admin.hold_by_id(job.id)):
                self.assertRaisesRegex(ValueError, "omits t:slots", handle.settle, {"t:use:{all}": 4})
            used = {"t:use:{all}": 4, "t:slots": 0}
            self.assertEqual(admin.hold_by_id(job.id).settle(used).values, used)

    def test_it_outlasts_the_timeout_of_its_client(self) -> None:
        key = "t:use:{patient}"
        job = admin.open_hold({key: 9}, seconds=600)
        with Quipu(Proxy(self, b"Q.SETTLE", LOST, *REFUSED).address, timeout=0.001) as quipu:
            self.assertEqual(quipu.hold_by_id(job.id).settle({key: 4}).values, {key: 4})

    def test_it_goes_on_after_its_own_timeout(self) -> None:
        for call in ("settle", "settle_part"):
            key = f"t:use:{{late {call}}}"
            with Quipu(Proxy(self, b"Q.SETTLE", *REFUSED).address) as quipu, quipu.hold({key: 9}, seconds=600) as job:
                self.assertRaises(OutcomeUnknown, getattr(job, call), {key: 4}, timeout=0.001)
            self.assertEqual((admin.get(key), admin.available(key)), (4, 96))

    def test_close_names_what_is_unbooked(self) -> None:
        key = "t:use:{unbooked}"
        quipu = Quipu(Proxy(self, b"Q.SETTLE", *REFUSED * 99).address)
        job = quipu.open_hold({key: 9}, seconds=600)
        self.assertRaises(OutcomeUnknown, job.settle, {key: 4}, timeout=0.01)
        with self.assertRaisesRegex(UnbookedError, re.escape(job.id)) as caught:
            quipu.close(timeout=0.01)
        self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).unbooked, [Unbooked(job.id, {key: 4}, False)])

    def test_a_program_that_ends_without_close_books_it(self) -> None:
        key = "t:use:{exit}"
        job = admin.open_hold({key: 9}, seconds=600)
        address = Proxy(self, b"Q.SETTLE", *REFUSED).address
        program = f"import quipudb; quipudb.Quipu({address!r}).hold_by_id({job.id!r}).settle(timeout=0.001)"
        ended = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
        self.assertIn(b"OutcomeUnknown", ended.stderr)
        self.assertEqual(admin.get(key), 9)


class ClusterId(unittest.TestCase):
    def test_a_wrong_id_changes_nothing(self) -> None:
        with Quipu(f"{ADDRESS}?cluster=0123456789ab") as quipu:
            self.assertRaisesRegex(WrongCluster, "uses cluster 0123456789ab", quipu.add, "t:stranger")
        self.assertEqual(admin.get("t:stranger"), 0)

    def test_a_stranger_gets_neither_token_nor_command(self) -> None:
        stranger, own = Proxy(self, b"LINEAGE", lineage("b")), Proxy(self, b"LINEAGE", lineage("a"))
        address = f"{stranger.address},{own.node}?cluster=a"
        with next(each for each in iter(lambda: Quipu(address), None) if each.node == stranger.node) as quipu:
            self.assertEqual((quipu.add("t:own"), quipu.node), (1, own.node))
        self.assertEqual([each for each in stranger.requests if b"AUTH" in each or b"INCRBY" in each], [])

    def test_only_successors_are_followed(self) -> None:
        for second, query, is_followed in [
            (lineage("b"), "", False),
            (lineage("a", replaced=1), "", False),
            (lineage("b", complete="x,a"), "", True),
            (lineage("b", partial="a"), "", False),
            (lineage("b", partial="a"), "?acceptDataLoss=true", True),
            (lineage("b", partial="x"), "?acceptDataLoss=true", False),
        ]:
            with Quipu(Proxy(self, b"LINEAGE", lineage("a"), second).address + query) as quipu:
                quipu.get("t:any")
                quipu.close()
                if is_followed:
                    quipu.get("t:any")
                else:
                    self.assertRaises(WrongCluster, quipu.get, "t:any")

    def test_a_datastore_that_went_back_in_time_gets_no_command(self) -> None:
        offer = instead(b"+id=a complete= partial= replaced=0 positions=1\r\n")
        at_5, at_20, rewound = (instead(each) for each in (b"+0:5\r\n", b"+0:20\r\n", b"-REWOUND it has less\r\n"))
        # The first Q.POSITIONS ends a handshake, and the second follows the write.
        for query, is_followed in [("", False), ("?acceptDataLoss=true", True)]:
            proxy = Proxy(self, (b"LINEAGE", b"POSITIONS"), offer, at_5, at_20, offer, rewound, offer, at_20)
            with Quipu(proxy.address + query) as quipu:
                quipu.add("t:rewound")
                quipu.close()
                for _ in range(2):
                    if is_followed:
                        quipu.get("t:rewound")
                    else:
                        self.assertRaisesRegex(WrongCluster, "went back in time", quipu.get, "t:rewound")
            self.assertEqual(sum(b"0:20" in each for each in proxy.requests), 1)


class Tls(unittest.TestCase):
    def test_both_clients_check_the_node_and_show_their_certificate(self) -> None:
        async def add_async(address: str, **options: Any) -> int:
            async with AsyncQuipu(address, **options) as quipu:
                return await quipu.add("t:tls")

        def add(address: str, **options: Any) -> int:
            with Quipu(address, **options) as quipu:
                return quipu.add("t:tls")

        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        crt, key = f"{directory.name}/crt", f"{directory.name}/key"
        command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=node -addext"
        words = [*command.split(), "subjectAltName=IP:127.0.0.1", "-out", crt, "-keyout", key]
        subprocess.run(words, check=True, capture_output=True)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=crt)
        context.load_cert_chain(crt, key)
        context.verify_mode = ssl.CERT_REQUIRED

        class Secured(Proxy):
            def finish_request(self, client: Any, address: Any) -> None:
                with suppress(OSError), context.wrap_socket(client, server_side=True) as secured:
                    super().finish_request(secured, address)

        address = Secured(self, b"none").address.replace("quipu:", "quipus:")
        files = {"ca": crt, "certificate": crt, "key": key}
        calls: list[Callable[..., int]] = [add, lambda *given, **options: asyncio.run(add_async(*given, **options))]
        for call, total in zip(calls, (1, 2)):
            self.assertEqual(call(address, **files), total)
            self.assertRaises(Unavailable, call, address, certificate=crt, key=key, timeout=0.5)
            self.assertRaises(Unavailable, call, address.replace("127.0.0.1", "localhost"), **files, timeout=0.5)


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_a_change_is_applied_once(self) -> None:
        proxy = Proxy(self, b"INCRBY", LOST, SILENT, INDOUBT, *REFUSED)
        async with AsyncQuipu(proxy.address, attempt_timeout=0.5) as quipu:
            self.assertEqual((await quipu.add("t:async", 5), admin.get("t:async"), proxy.faults), (5, 5, []))

    async def test_a_wrong_id_changes_nothing(self) -> None:
        async with AsyncQuipu(f"{ADDRESS}?cluster=0123456789ab") as quipu:
            with self.assertRaises(WrongCluster):
                await quipu.add("t:stranger")
        self.assertEqual(admin.get("t:stranger"), 0)

    async def test_replies_with_nulls(self) -> None:
        async with AsyncQuipu(ADDRESS) as quipu:
            await quipu.set_key_rule("t:use:{nulls}", max=5)
            self.assertEqual((await quipu.get("t:absent"), await quipu.info("t:absent")), (0, None))

    async def test_more_tasks_than_connections(self) -> None:
        async with AsyncQuipu(ADDRESS) as quipu:
            values = await asyncio.gather(*(quipu.add("t:many") for _ in range(300)))
        self.assertCountEqual(values, range(1, 301))

    async def test_a_cancelled_task_books_its_use_and_releases_the_rest(self) -> None:
        for call in ("settle", "settle_part"):
            await self.cancel_during(call)

    async def cancel_during(self, call: str) -> None:
        key, loop = f"t:use:{{{call}}}", asyncio.get_running_loop()

        def cancel(*_: object) -> bytes:
            loop.call_soon_threadsafe(task.cancel)
            return b"-OVERLOADED x\r\n"

        async def stream() -> None:
            async with quipu.hold({key: 50}, seconds=600) as job:
                await getattr(job, call)({key: 20})

        async with AsyncQuipu(Proxy(self, b"Q.SETTLE", cancel, *REFUSED).address) as quipu:
            task = asyncio.create_task(stream())
            await asyncio.wait([task])
        self.assertEqual((task.cancelled(), admin.get(key), admin.available(key)), (True, 20, 80))

"""Tests plans and passes against the cluster at QUIPU_ADDRESS, which python.deep.test.ts starts."""

import asyncio
import json
import os
import pickle
import subprocess
import sys
import threading
import time
import unittest
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from functools import partial
from typing import Any
from unittest.mock import patch

import quipudb
from quipudb import (
    AsyncQuipu,
    Decision,
    HoldEnded,
    OutcomeUnknown,
    Pass,
    Plans,
    Quipu,
    QuipuError,
    RefusedCount,
    UnbookedError,
)
from quipudb._decision import read_decision
from quipudb._meter import Meter
from quipudb._plan_results import CSV_END, CSV_HEADER, csv_line, read_usage
from test_client import ADDRESS, LOST, NOPERM, REFUSED, SILENT, Fault, Proxy, instead

MONTHLY = {"meter": "tokens", "included": 1000, "then": "credit", "every": "period"}
REQUESTS = {"meter": "requests", "max": 3}
FILE: dict[str, Any] = {
    "default": "basic",
    # No period ends while the tests run, except once a year.
    "period": {"every": "year"},
    "plans": {
        "basic": {"requests": REQUESTS, "monthly": MONTHLY, "images": {"meter": "images", "max": 100}},
        "single": {"requests": REQUESTS, "monthly": MONTHLY, "running": {"concurrent": 1}},
        "paced": {
            "pace": {"meter": "tokens", "per": "key", "rate": "100/day"},
            "trial": {"meter": "requests", "max": 1, "enforce": False},
        },
    },
}
ONE, PASSES = {"requests": 1}, (b"Q.ADMIT", b"Q.REPORT")
# A busy machine can take longer than the default for an admission.
PATIENT = patch.dict(quipudb.AsyncPlans.admit.__kwdefaults__, timeout=20)
admin = Quipu(ADDRESS)
api = admin.plans("p:")


def setUpModule() -> None:
    api.apply(FILE)
    PATIENT.start()


def tearDownModule() -> None:
    PATIENT.stop()
    admin.close()


def new_customer(plan: str | None = None) -> str:
    name = uuid.uuid4().hex
    if plan is not None:
        api.customer(name).set(plan=plan)
    return name


def left(customer: str) -> dict[str, int | None]:
    return {name: limit.left for name, limit in api.customer(customer).limits().limits.items()}


def has_left(customer: str, expected: dict[str, int]) -> bool:
    return left(customer) == expected


def booked(customer: str) -> tuple[int, int, int]:
    """Returns the included usage, the paid usage and the debt."""
    return next(((row.included, row.paid, row.debt) for row in api.usage(customer=customer)), (0, 0, 0))


def wait_until(is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 20
    while not is_done():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.02)


def through(test: unittest.TestCase, proxy: Proxy) -> tuple[Quipu, Plans]:
    """The client is connected, so that a short deadline is spent on the admission."""
    quipu = Quipu(proxy.address)
    test.addCleanup(quipu.close)
    quipu.add("p-connected")
    return quipu, quipu.plans("p:")


class Outage(Proxy):
    """Refuses admissions and reports while it `is_down`."""

    def __init__(self, test: unittest.TestCase, is_down: bool = True) -> None:
        self.is_down = is_down

        def answer(request: bytes, ask: Callable[[], bytes]) -> bytes:
            return b"-NOQUORUM x\r\n" * sum(map(request.count, PASSES)) if self.is_down else ask()

        super().__init__(test, PASSES, *[answer] * 9999)


def sent(proxy: Proxy, word: bytes) -> int:
    return b"".join(proxy.requests).count(word)


class Parity(unittest.TestCase):
    def test_both_modes_have_the_same_calls(self) -> None:
        for name in ("Plans", "PlanCustomer", "Pass"):
            kinds = getattr(quipudb, name), getattr(quipudb, f"Async{name}")
            blocking, other = ([each for each in dir(kind) if each[0] != "_"] for kind in kinds)
            self.assertEqual(blocking, other)

    def test_responses_and_csv_equal_those_of_typescript(self) -> None:
        with open(os.environ["QUIPU_VECTORS"], encoding="utf-8") as file:
            vectors = json.load(file)
        self.assertGreater(min(len(vectors["decisions"]), len(vectors["usage"])), 100)
        for reply, *response in vectors["decisions"]:
            decision, _ = read_decision(reply)
            self.assertEqual([decision.status, decision.headers, decision.body], response)
        for row, line in vectors["usage"]:
            self.assertEqual(csv_line(read_usage(row)), line)
        self.assertEqual([CSV_HEADER, CSV_END], vectors["frame"])


class Administration(unittest.TestCase):
    def test_a_preview_changes_nothing(self) -> None:
        plans, file = admin.plans(f"{new_customer()}:"), {"plans": {"a": {"requests": REQUESTS}}}
        self.assertIsNone(plans.get())
        self.assertTrue(plans.apply(file).is_changed)
        plans.customer("acme").set(plan="a")
        plans.admit("acme", {"requests": 3})
        [change] = plans.apply({"plans": {"a": {"requests": REQUESTS | {"max": 2}}}}, preview=True).changes
        self.assertEqual((change.plan, change.limit, change.customers, change.customers_above), ("a", "requests", 1, 1))
        self.assertEqual((plans.get(), plans.apply(file).is_changed), (dict(file, prefix=plans.prefix), False))
        self.assertRaisesRegex(
            QuipuError, "plans.a.r.rate", plans.apply, {"plans": {"a": {"r": {"meter": "m", "rate": "0/day"}}}}
        )
        self.assertRaisesRegex(ValueError, "prefix", plans.apply, {"prefix": "p:", "plans": {}})

    def test_a_ranking_may_take_longer_than_an_attempt(self) -> None:
        proxy = Proxy(self, b"Q.USAGE", *[lambda _, ask: (threading.Event().wait(1.5), ask())[1]] * 2)

        async def rank() -> None:
            async with AsyncQuipu(proxy.address, attempt_timeout=1) as quipu:
                await quipu.plans("p:").usage(top=1)

        with Quipu(proxy.address, attempt_timeout=1) as quipu:
            quipu.plans("p:").usage(top=1)
        asyncio.run(rank())
        self.assertEqual(sent(proxy, b"Q.USAGE"), 2)

    def test_the_books_of_a_customer(self) -> None:
        name = f'={new_customer()}"'
        customer = api.customer(name)
        customer.set(plan="basic", every="year", zone="Asia/Tokyo", anchor=date(2027, 1, 17), paid_max={"monthly": 50})
        self.assertTrue(customer.grant("pay-1", 10**9).is_new)
        self.assertEqual([api.admit(name, {"tokens": each}).allowed for each in (1051, 1050, 1)], [False, True, False])
        customer.set(paid_max={"monthly": None})
        api.admit(name, {"tokens": 10**8 - 1050}).finish()
        self.assertEqual(api.usage(top=1)[0].customer, name)
        start = customer.new_period("upgrade").start
        [row] = api.usage(until=start, customer=name)
        self.assertEqual(
            (row.end, row.included, row.paid, row.debt, row.is_final), (start, 1000, 10**8 - 1000, 0, True)
        )
        self.assertEqual(api.usage_csv(until=start, customer=name), CSV_HEADER + csv_line(row) + CSV_END)
        self.assertEqual(customer.revoke("pay-1").spent, row.paid)
        self.assertEqual((customer.limits().plan, customer.limits().is_own_plan), ("basic", True))
        customer.set(plan=None)
        self.assertEqual((customer.limits().plan, customer.limits().is_own_plan), ("basic", False))

    def test_usage_has_all_pages(self) -> None:
        plans = admin.plans("r:")
        plans.apply({"default": "a", "period": {"every": "year"}, "plans": {"a": {"monthly": MONTHLY}}})
        names = [f"c{number}" for number in range(40)]
        for name in names:
            plans.admit(name, {"tokens": 1})
        self.assertCountEqual([row.customer for row in plans.usage_rows()], names)

    def test_bad_input_is_not_sent(self) -> None:
        proxy = Outage(self)
        admit: Any = through(self, proxy)[1].admit
        cases: list[tuple[type[Exception], str, dict[str, Any]]] = [
            (ValueError, "`customer` must not contain", {"customer": "a}:{b"}),
            (ValueError, "`customer` must have 1 to 128 bytes", {"customer": "ä" * 65}),
            (TypeError, "`customer` must be a string", {"customer": 7}),
            (ValueError, r"`per\['key'\]` must not contain", {"per": {"key": "a:b"}}),
            (ValueError, r"`use\['tokens'\]` must be from 0", {"use": {"tokens": -1}}),
            (TypeError, r"`estimate\['tokens'\]` must be an int", {"estimate": {"tokens": 1.5}}),
            (TypeError, "`use` must be a mapping", {"use": 1}),
            (ValueError, "is not a name", {"use": {"a b": 1}}),
            (ValueError, "`id` must have", {"id": ""}),
            (ValueError, "`seconds` must be from 1", {"seconds": 0.5}),
            (ValueError, "`if_unavailable`", {"if_unavailable": "yes"}),
        ]
        for error, text, arguments in cases:
            self.assertRaisesRegex(error, text, partial(admit, customer="a", if_unavailable="allow"), **arguments)
        self.assertEqual(sent(proxy, b"Q.ADMIT"), 0)
        self.assertRaisesRegex(ValueError, "`customer`", api.customer, "a}")
        self.assertRaisesRegex(ValueError, "then: credits", api.customer("a").grant, "a", 1, credit="credits")
        self.assertRaisesRegex(ValueError, "montly", api.customer("a").set, plan="single", paid_max={"montly": 1})
        self.assertFalse(api.customer("a").limits().is_own_plan)


class Admissions(unittest.TestCase):
    def test_a_refusal_is_a_result(self) -> None:
        name = new_customer("paced")
        self.assertTrue(api.admit(name, {"tokens": 100, "requests": 2}, per={"key": "k"}))
        with api.admit(name, {"tokens": 50}, per={"key": "k"}) as refused:
            self.assertEqual(
                (bool(refused), refused.verdict, refused.status, refused.plan), (False, "WAIT", 429, "paced")
            )
            self.assertAlmostEqual(int(refused.headers["Retry-After"]), 43_200, delta=60)
            self.assertEqual((refused.body or {})["violated-policies"], ["pace"])
            self.assertRaisesRegex(ValueError, "check `allowed`", refused.use, {"tokens": 1})
        self.assertIn(RefusedCount(name, "trial", 1), api.would_have_refused(limit="trial"))
        limits = api.customer(name).limits(per={"key": "k"}).limits
        self.assertEqual((limits["pace"].left, limits["trial"].would_have_refused), (0, 1))

    def test_an_error_is_never_a_free_request(self) -> None:
        self.assertRaisesRegex(QuipuError, "tokns", api.admit, new_customer(), {"tokns": 1}, if_unavailable="allow")
        self.assertRaisesRegex(QuipuError, "key", api.admit, new_customer("paced"), ONE, if_unavailable="allow")
        plans = through(self, Proxy(self, b"Q.ADMIT", NOPERM))[1]
        self.assertRaisesRegex(QuipuError, "NOPERM", plans.admit, "a", ONE, if_unavailable="allow")

    def test_a_lost_reply_counts_once(self) -> None:
        name, (_, plans) = new_customer(), through(self, Proxy(self, b"Q.ADMIT", LOST, *REFUSED))
        self.assertEqual(plans.admit(name, ONE).limits["requests"].left, 2)

    def test_one_that_lapses_before_its_reply_is_cancelled_and_admitted_anew(self) -> None:
        name = new_customer("single")

        def after_the_lapse(_: bytes, ask: Callable[[], bytes]) -> bytes:
            wait_until(lambda: left(name)["running"] == 1)
            return ask()

        quipu, plans = through(self, Proxy(self, b"Q.ADMIT", LOST, after_the_lapse))
        with plans.admit(name, ONE, estimate={"tokens": 9}, seconds=1) as entry:
            self.assertTrue(entry.allowed and not entry.outage)
        quipu.close()
        self.assertEqual(left(name), {"requests": 2, "monthly": 1000, "running": 1})

    def test_known_amounts_need_one_round_trip(self) -> None:
        quipu, plans = through(self, proxy := Proxy(self, b"none"))
        with plans.admit(new_customer(), ONE) as entry:
            self.assertTrue(entry.allowed)
        quipu.close()
        self.assertEqual((sent(proxy, b"Q.ADMIT"), sent(proxy, b"Q.REPORT")), (1, 0))

    def test_one_that_times_out_is_refused_and_cancelled(self) -> None:
        name, (quipu, plans) = new_customer("single"), through(self, Proxy(self, b"Q.ADMIT", SILENT))
        PATIENT.stop()
        self.addCleanup(PATIENT.start)
        start = time.monotonic()
        entry = plans.admit(name, ONE, estimate={"tokens": 9}, seconds=600)
        self.assertLess(time.monotonic() - start, 3)
        self.assertEqual((entry.status, entry.headers), (503, {"Retry-After": "1"}))
        self.assertIsInstance(entry.outage, OutcomeUnknown)
        quipu.close()
        self.assertEqual(left(name), {"requests": 3, "monthly": 1000, "running": 1})

    def test_a_refusal_after_a_doubt_is_cancelled(self) -> None:
        refusal = instead(b"*4\r\n+WAIT\r\n+basic\r\n:0\r\n:5\r\n")
        name, (quipu, plans) = new_customer(), through(self, Proxy(self, b"Q.ADMIT", LOST, refusal))
        self.assertEqual(plans.admit(name, ONE).status, 429)
        quipu.close()
        self.assertEqual(left(name)["requests"], 3)

    # An attempt that is on its way at the deadline would be in doubt.
    @patch("quipudb._cluster.PAUSE_FIRST_SECONDS", 9)
    @patch("quipudb._cluster.PAUSE_MAX_SECONDS", 9)
    def test_nothing_is_cancelled_that_never_arrived_or_may_be_retried(self) -> None:
        name, proxy = new_customer(), Proxy(self, b"Q.ADMIT", SILENT, *REFUSED * 99)
        quipu, plans = through(self, proxy)
        self.assertRaisesRegex(OutcomeUnknown, "or cancel it", plans.admit, name, ONE, id="own", timeout=0.3)
        self.assertEqual([plans.admit(name, ONE, id=id, timeout=2).status for id in ("unsent", None)], [503, 503])
        quipu.close()
        self.assertEqual((sent(proxy, b"Q.REPORT"), api.admit(name, ONE, id="own").limits["requests"].left), (0, 2))

    def test_an_own_id_is_not_refused_after_a_doubt_and_can_be_cancelled(self) -> None:
        refusal = instead(b"*4\r\n+WAIT\r\n+basic\r\n:0\r\n:5\r\n")
        name, (_, plans) = new_customer(), through(self, Proxy(self, b"Q.ADMIT", LOST, refusal))
        self.assertRaises(OutcomeUnknown, plans.admit, name, ONE, id="own")
        self.assertEqual(left(name)["requests"], 2)
        for id in ("own", "own", "unknown"):
            plans.cancel(name, id)
        self.assertEqual(left(name)["requests"], 3)

    def test_end_users_learn_nothing_about_shared_limits(self) -> None:
        plans = admin.plans("shared:")
        plans.apply({**FILE, "shared": {"provider": {"meter": "images", "rate": "10/day"}}})
        self.assertTrue(plans.admit(new_customer(), {"images": 10}).limits["provider"].is_shared)
        entry = plans.admit(new_customer(), {"images": 5})
        self.assertEqual((entry.status, int(entry.headers["Retry-After"]) > 40_000), (429, True))
        self.assertNotIn("provider", json.dumps([entry.headers, entry.body]))

    def test_late_usage_counts_once_whether_or_not_the_admission_arrived(self) -> None:
        for faults in ([SILENT], REFUSED * 99):
            name, (quipu, plans) = new_customer("single"), through(self, Proxy(self, b"Q.ADMIT", *faults))
            with plans.admit(name, ONE, estimate={"tokens": 9}, timeout=0.3, if_unavailable="allow") as entry:
                self.assertTrue(entry.allowed and entry.outage)
                entry.use({"tokens": 1200})
            quipu.close()
            self.assertEqual((booked(name), left(name)["requests"], left(name)["running"]), ((1000, 0, 200), 2, 1))

    def test_late_requests_without_an_estimate_need_no_finish(self) -> None:
        name, (_, plans) = new_customer(), through(self, proxy := Outage(self))
        self.assertTrue(plans.admit(name, {"tokens": 7}, timeout=0.05, if_unavailable="allow"))
        proxy.is_down = False
        wait_until(lambda: booked(name) == (7, 0, 0))
        start = api.customer(name).new_period("next").start
        wait_until(lambda: api.usage(until=start, customer=name)[0].is_final)

    @patch("quipudb._keeper.WAITING_MAX", 2)
    @patch("quipudb._keeper.CANCELS_MAX", 0)
    def test_both_queues_name_what_they_drop(self) -> None:
        name, (quipu, plans) = new_customer(), through(self, proxy := Outage(self))
        with self.assertLogs("quipudb", "ERROR") as logs:
            proxy.faults.insert(0, LOST)
            self.assertEqual(plans.admit(name, ONE, timeout=0.3).status, 503)
            for tokens in (1, 10, 100):
                plans.admit(name, timeout=0.05, if_unavailable="allow").finish({"tokens": tokens})
        self.assertRegex("\n".join(logs.output), "(?s)the cancellation of .*'tokens': 100}.* 2 others are waiting")
        proxy.is_down = False
        with self.assertRaises(UnbookedError) as caught:
            quipu.close()
        self.assertEqual((booked(name), left(name)["requests"]), ((11, 0, 0), 2))
        for unbooked in pickle.loads(pickle.dumps(caught.exception)).passes * 2:
            api.resend(unbooked)
        self.assertEqual((booked(name), left(name)["requests"]), ((111, 0, 0), 3))


class Passes(unittest.TestCase):
    def test_it_reports_and_renews_itself(self) -> None:
        name, (_, plans) = new_customer("single"), through(self, proxy := Proxy(self, b"none"))
        with plans.admit(name, estimate={"tokens": 500}, seconds=5) as entry:
            entry.use({"tokens": 20})
            wait_until(lambda: booked(name) == (20, 0, 0) and sent(proxy, b"Q.REPORT") > 4)
            self.assertEqual(left(name), {"requests": 3, "monthly": 500, "running": 0})
            entry.use({"tokens": 1})
        entry.finish()
        self.assertEqual((left(name), sent(proxy, b"FINISH")), ({"requests": 3, "monthly": 979, "running": 1}, 1))
        self.assertRaises(HoldEnded, entry.use, {"tokens": 1})
        self.assertRaises(HoldEnded, entry.finish, {"tokens": 22})

    def test_it_grows_into_all_that_is_left_and_then_stops(self) -> None:
        name = new_customer()
        api.customer(name).grant("pay", 130)
        with api.admit(name, estimate={"tokens": 400, "images": 1}) as entry:
            entry.use({"tokens": 900, "images": 1})
            wait_until(lambda: api.customer(name).limits().limits["monthly"].remaining == 0)
            entry.use({"tokens": 229})
            wait_until(lambda: booked(name) == (1000, 129, 0))
            self.assertFalse(entry.must_stop)
            entry.use({"tokens": 1})
            wait_until(lambda: entry.must_stop)
            assert isinstance(entry.stop_reason, Decision)
            self.assertEqual([each.name for each in entry.stop_reason.refused_by], ["monthly"])
        self.assertEqual(booked(name), (1000, 130, 0))

    def test_it_learns_early_that_nothing_is_left(self) -> None:
        def refusal(left: int) -> Decision:
            return read_decision(["PAY", "a", 1, None, ["monthly", 1000, left, None, None, 0, "PAY", 1, 0]])[0]

        meter = Meter(100)
        meter.used = meter.booked = 80
        meter.note_growth(meter.wanted(), refusal(60))
        meter.note_growth(meter.wanted(), Decision("ALLOWED"))
        self.assertEqual((meter.estimate, meter.is_urgent), (160, True))
        meter.note_growth(meter.wanted(), refusal(0))
        self.assertEqual((meter.is_urgent, meter.is_spent), (False, False))
        meter.used = 160
        self.assertTrue(meter.is_spent)

    def test_a_rate_never_stops_it(self) -> None:
        name = new_customer("paced")
        with api.admit(name, per={"key": "k"}, estimate={"tokens": 10}) as entry:
            entry.use({"tokens": 500})
            wait_until(lambda: admin.get(f"p:pace:{{{name}}}:k") > 400)
            entry.use({"tokens": 500})
            wait_until(lambda: admin.get(f"p:pace:{{{name}}}:k") > 900)
            self.assertFalse(entry.must_stop)

    def test_it_outlasts_an_outage(self) -> None:
        name, (quipu, plans) = new_customer(), through(self, proxy := Outage(self, is_down=False))
        entry = plans.admit(name, estimate={"tokens": 10})
        proxy.is_down = True
        entry.use({"tokens": 50})
        wait_until(lambda: sent(proxy, b"Q.REPORT") > 2)
        self.assertFalse(entry.must_stop)
        self.assertRaisesRegex(OutcomeUnknown, "background", entry.finish, timeout=0.05)
        proxy.is_down = False
        quipu.close()
        self.assertEqual((booked(name), left(name)["monthly"]), ((50, 0, 0), 950))

    def test_its_end_is_retried(self) -> None:
        name, (_, plans) = new_customer(), through(self, Proxy(self, b"FINISH", LOST, *REFUSED))
        plans.admit(name, estimate={"tokens": 10}).finish({"tokens": 4})
        self.assertEqual(left(name)["monthly"], 996)

    def test_a_misspelled_meter_costs_only_its_own_usage(self) -> None:
        name = new_customer()
        entry = api.admit(name, estimate={"tokens": 500})
        self.assertRaisesRegex(QuipuError, "imags", entry.finish, {"tokens": 4, "imags": 1, "images": 2})
        self.assertEqual(left(name), {"requests": 3, "monthly": 996, "images": 98})

    def test_it_stops_if_its_usage_cannot_be_booked(self) -> None:
        name, quipu = new_customer(), Quipu(ADDRESS)
        entry = quipu.plans("p:").admit(name, estimate={"tokens": 10})
        api.finish(name, entry.id, {"tokens": 1})
        with self.assertLogs("quipudb", "ERROR"):
            entry.use({"tokens": 9})
            wait_until(lambda: entry.must_stop)
            self.assertRaises(HoldEnded, entry.finish)
        self.assertRaisesRegex(UnbookedError, "'tokens': 9", quipu.close)

    def test_usage_after_its_id_is_forgotten_is_booked_under_a_new_one(self) -> None:
        name, (_, plans) = new_customer(), through(self, proxy := Proxy(self, b"Q.REPORT"))
        entry = plans.admit(name, ONE, estimate={"tokens": 90}, seconds=600)
        entry.use({"tokens": 5})
        wait_until(lambda: entry._state.unbooked("") is None)
        proxy.faults.append(instead(b"-NOHOLD x\r\n"))
        entry.finish({"tokens": 12})
        self.assertEqual((booked(name), left(name)["requests"]), ((12, 0, 0), 2))

    def test_a_forgotten_id_is_kept_if_a_report_may_have_been_booked(self) -> None:
        name, (_, plans) = new_customer(), through(self, Proxy(self, b"Q.REPORT", LOST, instead(b"-NOHOLD x\r\n")))
        self.assertRaisesRegex(QuipuError, "NOHOLD", plans.admit(name, ONE).finish, {"tokens": 12})
        self.assertEqual(booked(name), (12, 0, 0))

    def test_another_process_finishes_it(self) -> None:
        name = new_customer("single")
        with Quipu(ADDRESS) as quipu, quipu.plans("p:").admit(name, estimate={"tokens": 90}, seconds=600) as entry:
            entry.use({"tokens": 5})
            entry.detach()
        self.assertEqual((booked(name), left(name)["running"]), ((5, 0, 0), 0))
        for _ in range(2):
            api.finish(name, entry.id, {"tokens": 30})
        self.assertEqual(left(name), {"requests": 3, "monthly": 970, "running": 1})
        self.assertRaisesRegex(QuipuError, "NOHOLD", api.finish, name, "unknown", {})

    def test_a_forgotten_one_books_its_usage_and_lapses(self) -> None:
        dropped, idle = new_customer("single"), new_customer("single")
        with self.assertLogs("quipudb", "WARNING"):
            api.admit(dropped, estimate={"tokens": 90}, seconds=1).use({"tokens": 5})
            entry = api.admit(idle, estimate={"tokens": 90}, seconds=1, idle_seconds=0.1)
            wait_until(lambda: left(dropped)["running"] == left(idle)["running"] == 1)
        entry.finish({"tokens": 6})
        self.assertEqual((booked(dropped), booked(idle)), ((5, 0, 0), (6, 0, 0)))

    def test_close_finishes_all_and_names_the_rest(self) -> None:
        name, (quipu, plans) = new_customer(), through(self, proxy := Outage(self, is_down=False))
        entry = plans.admit(name, estimate={"tokens": 90}, seconds=600)
        entry.use({"tokens": 5})
        quipu.close()
        self.assertEqual((entry.must_stop, left(name)["monthly"]), (True, 995))
        entry = plans.admit(name, estimate={"tokens": 90}, per={"key": "secret"})
        proxy.is_down = True
        entry.use({"tokens": 7})
        with self.assertRaisesRegex(UnbookedError, "'tokens': 7") as caught, self.assertLogs("quipudb", "ERROR"):
            quipu.close(timeout=0.1)
        self.assertNotIn("secret", repr(caught.exception))

    def test_a_program_that_ends_without_close_books_it(self) -> None:
        name = new_customer("single")
        admission = f"quipudb.Quipu({ADDRESS!r}).plans('p:').admit({name!r}, seconds=600, timeout=20)"
        program = f"import quipudb; entry = {admission}; entry.use({{'tokens': 5}})"
        subprocess.run([sys.executable, "-c", program], check=True)
        self.assertEqual(left(name), {"requests": 3, "monthly": 995, "running": 1})

    def test_a_forked_child_looks_after_its_own_passes_only(self) -> None:
        parent, child = new_customer("single"), new_customer("single")
        with api.admit(parent, seconds=600):
            if (pid := os.fork()) == 0:
                try:
                    entry = api.admit(child, seconds=600)
                    entry.use({"tokens": 5})
                    wait_until(lambda: booked(child) == (5, 0, 0))
                    admin.close()
                finally:
                    os._exit(0)
            os.waitpid(pid, 0)
            self.assertEqual((left(parent)["running"], left(child)["running"], booked(child)), (0, 1, (5, 0, 0)))

    def test_threads_share_a_pass_and_passes_share_a_thread(self) -> None:
        names = [new_customer() for _ in range(300)]
        with Quipu(ADDRESS) as quipu, ThreadPoolExecutor(8) as threads:
            others = set(threading.enumerate())
            entries = list(threads.map(quipu.plans("p:").admit, names))
            list(threads.map(Pass.use, entries * 8, [{"tokens": 1}] * 2400))
            wait_until(lambda: all(admin.get(f"p:monthly:{{{name}}}") == 8 for name in names))
            self.assertEqual([each.name for each in set(threading.enumerate()) - others].count("quipudb-passes"), 1)


class Asyncio(unittest.TestCase):
    def test_a_stream_stops_at_its_limit(self) -> None:
        name = new_customer()

        async def stream() -> int:
            used = 0
            async with (
                AsyncQuipu(ADDRESS) as quipu,
                await quipu.plans("p:").admit(name, estimate={"tokens": 100}) as entry,
            ):
                while not entry.must_stop:
                    entry.use({"tokens": 10})
                    used += 10
                    await asyncio.sleep(0.01)
            return used

        used = asyncio.run(asyncio.wait_for(stream(), 30))
        self.assertEqual(booked(name), (1000, 0, used - 1000))

    def test_a_task_that_is_cancelled_at_any_stage_leaves_the_right_books(self) -> None:
        async def request(name: str, stage: bytes) -> None:
            loop, [task] = asyncio.get_running_loop(), asyncio.all_tasks()

            def cancel(_: bytes, ask: Callable[[], bytes]) -> bytes:
                if stage == b"Q.ADMIT":
                    ask()
                loop.call_soon_threadsafe(task.cancel)
                return b""

            faults: list[Fault] = [cancel]
            proxy.words, proxy.faults = (stage,), faults
            async with await plans.admit(name, ONE, estimate={"tokens": 90}, seconds=600) as entry:
                entry.use({"tokens": 5})
                if stage == b"none":
                    task.cancel()
                    await asyncio.sleep(30)

        proxy = Proxy(self, b"none")
        quipu = AsyncQuipu(proxy.address)
        plans = quipu.plans("p:")
        for stage, requests, monthly in [(b"Q.ADMIT", 3, 1000), (b"none", 2, 995), (b"FINISH", 2, 995)]:
            name = new_customer("single")
            self.assertRaises(asyncio.CancelledError, asyncio.run, request(name, stage))
            expected = {"requests": requests, "monthly": monthly, "running": 1}
            wait_until(partial(has_left, name, expected))
        asyncio.run(quipu.close())

    def test_an_outage_delays_no_request_beyond_its_admission(self) -> None:
        name, proxy = new_customer(), Outage(self)

        async def serve() -> None:
            async with AsyncQuipu(proxy.address) as quipu:
                plans = quipu.plans("p:")
                self.assertEqual((await plans.admit(name, ONE, timeout=0.1)).status, 503)
                async with await plans.admit(name, ONE, timeout=0.1, if_unavailable="allow") as entry:
                    entry.use({"tokens": 5})
                proxy.is_down = False

        asyncio.run(asyncio.wait_for(serve(), 20))
        self.assertEqual((booked(name), left(name)["requests"]), ((5, 0, 0), 2))

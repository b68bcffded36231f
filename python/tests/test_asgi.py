"""Tests the ASGI middleware against the cluster at QUIPU_ADDRESS. The guide's test runs it in FastAPI and Uvicorn."""

import asyncio
import json
import unittest
from collections.abc import Awaitable, Callable
from typing import Any

from quipudb import ASGILimiter, AsyncPass, AsyncQuipu, HoldEnded, QuipuError, header
from quipudb._asgi import Message, Receive, Scope, Send
from test_client import ADDRESS, LOST, Proxy
from test_plans import FILE, api, booked, has_left, new_customer, wait_until

Handler = Callable[[AsyncPass, Receive], Awaitable[None]]


async def use_seven(admitted: AsyncPass, _: Receive) -> None:
    admitted.use({"tokens": 7})


class Middleware(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        api.apply(FILE)
        self.customer, self.calls = new_customer("single"), 0
        self.connect(ADDRESS)

    def connect(self, address: str) -> None:
        self.client = AsyncQuipu(address)
        self.addAsyncCleanup(self.client.close)

    async def get(
        self, handler: Handler = use_seven, names: list[str] | None = None, kind: str = "http", **options: Any
    ) -> tuple[int, dict[bytes, bytes], bytes]:
        async def app(scope: Scope, receive: Receive, send: Send) -> None:
            self.calls += 1
            await send({"type": "http.response.start", "status": 200, "headers": [(b"x-own", b"1")]})
            await handler(scope.get("state", {}).get("plan_pass"), receive)
            await send({"type": "http.response.body", "body": b"hello"})

        async def disconnect() -> Message:
            return {"type": "http.disconnect"}

        async def customer(scope: Scope) -> str | None:
            return header(scope, "X-Customer")

        async def send(message: Message) -> None:
            sent.append(message)

        sent: list[Message] = []
        headers = [(b"x-customer", name.encode()) for name in ([self.customer] if names is None else names)]
        options = {"estimate": {"tokens": 10}, "timeout": 20, **options}
        limiter = ASGILimiter(app, self.client.plans("p:"), customer, **options)
        await limiter({"type": kind, "headers": headers}, disconnect, send)
        return (sent[0].get("status", 403), dict(sent[0].get("headers", ())), sent[-1].get("body", b""))

    async def settled(self, requests: int, tokens: int) -> None:
        expected = {"requests": 3 - requests, "monthly": 1000 - tokens, "running": 1}
        await asyncio.to_thread(wait_until, lambda: has_left(self.customer, expected))
        self.assertEqual(booked(self.customer), (tokens, 0, 0))

    async def test_admits_with_headers_and_then_refuses(self) -> None:
        for count in (1, 2, 3):
            status, headers, body = await self.get()
            self.assertEqual((status, headers[b"x-own"], body), (200, b"1", b"hello"))
            self.assertIn(b'"requests";r=%d' % (3 - count), headers[b"ratelimit"])
            await self.settled(count, 7 * count)
        status, headers, body = await self.get()
        self.assertEqual((status, headers[b"content-type"]), (429, b"application/problem+json"))
        self.assertEqual(json.loads(body)["violated-policies"], ["requests"])
        self.assertEqual(((await self.get(kind="websocket"))[0], self.calls), (403, 3))

    async def test_answers_402_without_credit(self) -> None:
        self.assertEqual((await self.get(estimate=lambda _: {"tokens": 1001}))[0], 402)

    async def test_keeps_its_slot_until_the_application_returns(self) -> None:
        async def ask_again(*_: object) -> None:
            status, headers, _body = await self.get()
            self.assertEqual((status, headers[b"retry-after"]), (429, b"1"))

        await self.get(ask_again)
        await self.settled(1, 0)

    async def test_finishes_after_an_error_a_cancellation_and_a_disconnect(self) -> None:
        for count, error in enumerate([RuntimeError, asyncio.CancelledError], 1):

            async def fail(admitted: AsyncPass, _: Receive, error: type[BaseException] = error) -> None:
                admitted.use({"tokens": 2})
                raise error

            with self.assertRaises(error):
                await self.get(fail)
            await self.settled(count, 2 * count)

        async def go_on(admitted: AsyncPass, receive: Receive) -> None:
            self.assertFalse(admitted.must_stop)
            await receive()
            self.assertTrue(admitted.must_stop)
            admitted.use({"tokens": 5})

        await self.get(go_on)
        await self.settled(3, 9)

    async def test_books_what_is_used_after_the_application_returns(self) -> None:
        kept: list[AsyncPass] = []

        async def keep(admitted: AsyncPass, _: Receive) -> None:
            admitted.use({"tokens": 1})
            kept.append(admitted)

        await self.get(keep)
        for total in (51, 101):
            kept[0].use({"tokens": 20})
            kept[0].use({"tokens": 30})
            await self.settled(1, total)

        async def finish(admitted: AsyncPass, _: Receive) -> None:
            await admitted.finish()
            admitted.use({"tokens": 1})

        with self.assertRaises(HoldEnded):
            await self.get(finish)

    async def test_takes_missing_amounts_for_a_mistake(self) -> None:
        for option in ("use", "estimate"):
            nothing: dict[str, Any] = {option: lambda _: None}
            with self.assertRaises(TypeError):
                await self.get(**nothing)
        self.assertEqual(self.calls, 0)

    async def test_lets_no_request_in_without_one_valid_customer(self) -> None:
        self.assertEqual([(await self.get(names=[]))[0], (await self.get(names=[""]))[0]], [401, 401])
        for names in (["a}:{b"], ["x" * 10_000], [self.customer, "other"]):
            self.assertEqual((await self.get(names=names))[0], 400)
        self.assertEqual((await self.get(per=lambda _: {"key": None}))[0], 400)
        with self.assertRaises(QuipuError):
            await self.get(use={"typo": 1})
        self.assertEqual(self.calls, 0)

        async def expect_none(admitted: AsyncPass, _: Receive) -> None:
            self.assertIsNone(admitted)

        self.assertEqual(await self.get(expect_none, [], skip=lambda _: True), (200, {b"x-own": b"1"}, b"hello"))

    async def test_books_once_after_an_outage(self) -> None:
        self.connect(Proxy(self, b"Q.ADMIT", *[LOST] * 1000).address)
        with self.assertLogs("quipudb", "WARNING") as logs:
            self.assertEqual((await self.get(timeout=0.3))[0], 503)
        self.assertRegex("".join(logs.output), "requests get 503: .")
        await self.settled(0, 0)
        self.assertEqual((await self.get(timeout=0.3, if_unavailable="allow"))[0], 200)
        await self.settled(1, 7)

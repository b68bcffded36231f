"""Middleware for ASGI applications, such as FastAPI, Starlette and Django."""

import inspect
import json
import math
import time
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from typing import Any, TypeVar

from ._errors import QuipuError
from ._pass import AsyncPass, IfUnavailable, checked_amounts, checked_value
from ._pass_state import IDLE_SECONDS, LIFETIME_SECONDS
from ._plans import ADMIT_SECONDS, AsyncPlans
from ._unfinished import logger

# The values of scopes and messages have many types, which the ASGI specification lists.
Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

Value = TypeVar("Value")
OfScope = Callable[[Scope], Value | Awaitable[Value]]
Amounts = Mapping[str, int]

ONE_REQUEST: Amounts = {"requests": 1}
WARNING_INTERVAL_SECONDS = 60


def header(scope: Scope, name: str) -> str | None:
    """Returns a header of the request. The values of a repeated one are joined, so that `ASGILimiter` refuses it."""
    wanted = name.lower().encode()
    return ", ".join(value.decode("latin-1") for key, value in scope["headers"] if key.lower() == wanted) or None


class ASGILimiter:
    """Admits each request under its customer's plan, or answers it with the refusal. A WebSocket is one request.

    The application finds the pass in `scope["state"]["plan_pass"]`, which is `request.state.plan_pass` in FastAPI. It
    is finished when the application returns.

    The functions get the request's scope, and may be coroutines. Without a `customer`, the request gets 401. If an
    attribute of `per` is missing, it gets 400. A request for which `skip` is true has no limits and no pass. The other
    arguments are those of `AsyncPlans.admit`.
    """

    def __init__(
        self,
        app: Callable[[Scope, Receive, Send], Awaitable[None]],
        plans: AsyncPlans,
        customer: OfScope[str | None],
        *,
        use: Amounts | OfScope[Amounts] = ONE_REQUEST,
        estimate: Amounts | OfScope[Amounts] | None = None,
        per: OfScope[Mapping[str, str | None]] | None = None,
        skip: OfScope[bool] | None = None,
        if_unavailable: IfUnavailable = "refuse",
        timeout: float = ADMIT_SECONDS,
        seconds: float = LIFETIME_SECONDS,
        idle_seconds: float = IDLE_SECONDS,
    ) -> None:
        if not isinstance(plans, AsyncPlans):
            raise TypeError("`plans` must be AsyncQuipu(…).plans()")
        if not callable(customer) or not all(each is None or callable(each) for each in (per, skip)):
            raise TypeError("`customer`, `per` and `skip` must be functions of the request's scope")
        self._app, self._plans = app, plans
        self._customer, self._per, self._skip = customer, per, skip
        self._use, self._estimate = use, {} if estimate is None else estimate
        self._if_unavailable, self._timeout = if_unavailable, timeout
        self._seconds, self._idle_seconds = seconds, idle_seconds
        self._warned_at = -math.inf

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan" or await value_for(scope, self._skip) is True:
            return await self._app(scope, receive, send)
        customer = await value_for(scope, self._customer)
        if customer is None or customer == "":
            return await refuse(scope, send, problem(401, "Unauthorized", "The request names no customer."))
        per = await value_for(scope, self._per) or {}
        for subject, value in [("customer", customer), *per.items()]:
            if not is_single(value):
                # It does not quote the value, which may be an API key.
                rule = "a text of 1 to 128 bytes, without {, } or :, and without a comma"
                detail = f"The {subject} must be given once, as {rule}."
                return await refuse(scope, send, problem(400, "Bad Request", detail))
        admitted = await self._plans.admit(
            customer,
            checked_amounts(await value_for(scope, self._use), "use"),
            per=per,
            estimate=checked_amounts(await value_for(scope, self._estimate), "estimate"),
            if_unavailable=self._if_unavailable,
            timeout=self._timeout,
            seconds=self._seconds,
            idle_seconds=self._idle_seconds,
        )
        if admitted.outage is not None and time.monotonic() - self._warned_at >= WARNING_INTERVAL_SECONDS:
            self._warned_at = time.monotonic()
            result = "are served without limits" if admitted.allowed else "get 503"
            logger.warning("Quipu is unavailable, so requests %s: %s", result, admitted.outage)
        if admitted.body is not None:
            return await refuse(scope, send, admitted.body, admitted.headers)
        # A stream's generator or a thread may outlive the application's call, as after a disconnect.
        admitted._allows_late_usage = True
        try:
            await self._serve(scope, receive, send, admitted)
        finally:
            admitted._finish_later()

    async def _serve(self, scope: Scope, receive: Receive, send: Send, admitted: AsyncPass) -> None:
        is_complete = False

        async def receive_watching() -> Message:
            message = await receive()
            # Servers also say this after a complete response, when background tasks may still have work.
            if message["type"] in ("http.disconnect", "websocket.disconnect") and not is_complete:
                admitted._stop(QuipuError("CANCELED", "the caller has disconnected"))
            return message

        async def send_with_headers(message: Message) -> None:
            nonlocal is_complete
            is_complete = message["type"] == "http.response.body" and not message.get("more_body", False)
            if message["type"] in ("http.response.start", "websocket.accept"):
                message = {**message, "headers": [*message.get("headers", ()), *encoded_headers(admitted.headers)]}
            await send(message)

        scope.setdefault("state", {})["plan_pass"] = admitted
        await self._app(scope, receive_watching, send_with_headers)


async def value_for(scope: Scope, option: Any) -> Any:
    """Each option has its own type, and is a value, a function or a coroutine function."""
    value = option(scope) if callable(option) else option
    return await value if inspect.isawaitable(value) else value


def is_single(value: str) -> bool:
    """Proxies join the values of a repeated header with commas. As a name, each such list would have its own limits."""
    try:
        checked_value(value, "", forbidden="{}:,")
    except (TypeError, ValueError):
        return False
    return True


def problem(status: int, title: str, detail: str) -> dict[str, Any]:
    return {"type": "about:blank", "title": title, "status": status, "detail": detail}


def encoded_headers(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    return [(name.lower().encode(), value.encode()) for name, value in headers.items()]


async def refuse(scope: Scope, send: Send, document: dict[str, Any], headers: Mapping[str, str] | None = None) -> None:
    if scope["type"] == "websocket":
        # The server answers 403.
        return await send({"type": "websocket.close"})
    body = json.dumps(document, separators=(",", ":")).encode()
    own = {**(headers or {}), "Content-Type": "application/problem+json", "Content-Length": str(len(body))}
    await send({"type": "http.response.start", "status": document["status"], "headers": encoded_headers(own)})
    await send({"type": "http.response.body", "body": body})

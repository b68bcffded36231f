"""The blocking client. It runs the coroutines of `_client.py` on connections that block, without an event loop."""

import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    contextmanager,
)
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, cast

from ._client import AsyncQuipu
from ._hold import AsyncHold
from ._io import Io, finish
from ._pass import AsyncPass, BasePass
from ._plans import AsyncPlanCustomer, AsyncPlans

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def blocking(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return finish(method(self._inner, *args, **kwargs))

    return described(call, method)


def iterating(method: Callable[Concatenate[Any, P], AsyncIterator[T]]) -> Callable[Concatenate[Any, P], Iterator[T]]:
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        items = method(self._inner, *args, **kwargs)
        while True:
            try:
                item = finish(anext(items))
            except StopAsyncIteration:
                return
            yield item

    return described(call, method)


def opening(method: Callable[Concatenate[Any, P], Awaitable[AsyncHold]]) -> Callable[Concatenate[Any, P], "Hold"]:
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Hold:
        return Hold(finish(method(self._inner, *args, **kwargs)))

    return described(call, method)


def admitting(method: Callable[Concatenate[Any, P], Awaitable[AsyncPass]]) -> Callable[Concatenate[Any, P], "Pass"]:
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Pass:
        return Pass(finish(method(self._inner, *args, **kwargs)))

    return described(call, method)


def scoped(
    method: Callable[Concatenate[Any, P], AbstractAsyncContextManager[AsyncHold]],
) -> Callable[Concatenate[Any, P], AbstractContextManager["Hold"]]:
    @contextmanager
    def call(self: Any, /, *args: Any, **kwargs: Any) -> Iterator[Hold]:
        block = method(self._inner, *args, **kwargs)
        hold = finish(block.__aenter__())
        try:
            yield Hold(hold)
        finally:
            finish(block.__aexit__(None, None, None))

    return described(call, method)


def described(call: T, method: Any) -> T:
    """Gives `call` the name, signature and docstring of `method`, for `help()` and editors."""
    functools.update_wrapper(cast(Any, call), method)
    return call


class Hold:
    """Reserved amounts of counters. All amounts are totals since the hold was opened, and keep their original sign."""

    def __init__(self, inner: AsyncHold) -> None:
        self._inner = inner
        self.id = inner.id
        self.amounts = inner.amounts
        """The total reserved on each counter."""

    grow = blocking(AsyncHold.grow)
    settle_part = blocking(AsyncHold.settle_part)
    settle = blocking(AsyncHold.settle)
    release = blocking(AsyncHold.release)
    extend = blocking(AsyncHold.extend)


class Pass(BasePass):
    """The answer to `admit`. If it is `allowed`, it renews itself until you `finish` it, as its `with` block does."""

    def __init__(self, inner: AsyncPass) -> None:
        super().__init__(inner._client, inner._state, inner.decision, inner.outage)
        self._inner = inner

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        finish(self._inner.__aexit__(kind))

    detach = blocking(AsyncPass.detach)
    finish = blocking(AsyncPass.finish)


class PlanCustomer:
    """One customer of a set of plans."""

    def __init__(self, inner: AsyncPlanCustomer) -> None:
        self._inner = inner
        self.name = inner.name

    set = blocking(AsyncPlanCustomer.set)
    grant = blocking(AsyncPlanCustomer.grant)
    revoke = blocking(AsyncPlanCustomer.revoke)
    new_period = blocking(AsyncPlanCustomer.new_period)
    limits = blocking(AsyncPlanCustomer.limits)


class Plans:
    """The plans under one prefix, with their customers and usage."""

    def __init__(self, inner: AsyncPlans) -> None:
        self._inner = inner
        self.prefix = inner.prefix

    def customer(self, name: str) -> PlanCustomer:
        return PlanCustomer(self._inner.customer(name))

    apply = blocking(AsyncPlans.apply)
    get = blocking(AsyncPlans.get)
    admit = admitting(AsyncPlans.admit)
    finish = blocking(AsyncPlans.finish)
    cancel = blocking(AsyncPlans.cancel)
    resend = blocking(AsyncPlans.resend)
    usage = blocking(AsyncPlans.usage)
    usage_csv = blocking(AsyncPlans.usage_csv)
    usage_rows = iterating(AsyncPlans.usage_rows)
    would_have_refused = blocking(AsyncPlans.would_have_refused)


class Unsuspended(AsyncQuipu):
    _io_type = Io


class Quipu:
    """A blocking client with the arguments and calls of `AsyncQuipu`. Threads and forks can share one."""

    def __init__(
        self,
        address: str,
        *,
        timeout: float = 30,
        attempt_timeout: float = 4,
        ca: str | None = None,
        certificate: str | None = None,
        key: str | None = None,
    ) -> None:
        self._inner = Unsuspended(
            address, timeout=timeout, attempt_timeout=attempt_timeout, ca=ca, certificate=certificate, key=key
        )

    @property
    def node(self) -> str:
        """The node that receives the next call, as written in the address."""
        return self._inner.node

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def hold_by_id(self, id: str) -> Hold:
        """Returns a handle for a hold opened by another call or process. The handle does not know its `amounts`."""
        return Hold(self._inner.hold_by_id(id))

    def plans(self, prefix: str = "api:") -> Plans:
        """Returns the plans under a prefix, with their customers and usage."""
        return Plans(self._inner.plans(prefix))

    close = blocking(AsyncQuipu.close)
    run = blocking(AsyncQuipu.run)
    run_idempotent = blocking(AsyncQuipu.run_idempotent)
    add = blocking(AsyncQuipu.add)
    get = blocking(AsyncQuipu.get)
    available = blocking(AsyncQuipu.available)
    info = blocking(AsyncQuipu.info)
    set_rule = blocking(AsyncQuipu.set_rule)
    set_key_rule = blocking(AsyncQuipu.set_key_rule)
    grant = blocking(AsyncQuipu.grant)
    revoke = blocking(AsyncQuipu.revoke)
    hold = scoped(AsyncQuipu.hold)
    open_hold = opening(AsyncQuipu.open_hold)
    set_period = blocking(AsyncQuipu.set_period)
    new_period = blocking(AsyncQuipu.new_period)
    customer = blocking(AsyncQuipu.customer)
    erase = blocking(AsyncQuipu.erase)
    windows = blocking(AsyncQuipu.windows)
    scan_windows = iterating(AsyncQuipu.scan_windows)

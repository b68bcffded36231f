"""The calls of the client. `_blocking.py` derives the blocking client from them."""

import math
import os
import re
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from datetime import date, datetime
from types import EllipsisType
from typing import TYPE_CHECKING, Any, TypeVar, cast
from zoneinfo import ZoneInfo

from ._async_io import AsyncIo
from ._cluster import Call, Cluster, checked_seconds
from ._errors import OutcomeUnknown, UnbookedError
from ._hold import AsyncHold, additions, new_hold_id
from ._io import Io
from ._keeper import Keeper
from ._plans import AsyncPlans
from ._request import Once, Request, Word, times
from ._results import (
    CounterInfo,
    Customer,
    Granted,
    KeyWindows,
    Period,
    Revoked,
    read_customer,
    read_granted,
    read_info,
    read_period,
    read_revoked,
    read_windows,
)
from ._unfinished import CLOSE_SECONDS, Unfinished

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")

SCAN_SECONDS = 600.0

# They would change a connection that later calls share.
STATEFUL = re.compile(r"MULTI|WATCH|SELECT|AUTH|HELLO|RESET|QUIT|CLIENT|[PS]?(UN)?SUBSCRIBE|Q\.READMODE", re.IGNORECASE)


class AsyncQuipu:
    """A client for asyncio. Tasks, event loops, threads and forks can share one. It connects on first use.

    `address` is `quipu://user:token@host1:7379,host2:7379`, or `quipus://…` for TLS. `timeout` is the deadline of a
    call in seconds, including connecting and all retries, and each call can set its own. A call moves on from a node
    that is silent for `attempt_timeout` seconds. `ca`, `certificate` and `key` are paths of PEM files. Every call can
    raise a `QuipuError`.
    """

    _io_type: type[Io] = AsyncIo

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
        tls = {"ssl_ca_certs": ca, "ssl_certfile": certificate, "ssl_keyfile": key}
        self._cluster = Cluster(address, attempt_timeout, tls)
        self._io = self._io_type()
        self._timeout = checked_seconds(timeout)
        self._unfinished_by_pid: dict[int, Unfinished] = {}
        self._keepers_by_pid: dict[int, Keeper] = {}

    @property
    def _unfinished(self) -> Unfinished:
        """A forked child leaves the earlier jobs to its parent."""
        known = self._unfinished_by_pid
        return known.get(os.getpid()) or known.setdefault(os.getpid(), Unfinished(self._cluster))

    @property
    def _keeper(self) -> Keeper:
        """A forked child leaves the earlier passes to its parent."""
        known = self._keepers_by_pid
        return known.get(os.getpid()) or known.setdefault(os.getpid(), Keeper(self._cluster))

    @property
    def node(self) -> str:
        """The node that receives the next call, as written in the address."""
        return self._cluster.node

    async def close(self, *, timeout: float = CLOSE_SECONDS) -> None:
        """Finishes all passes, waits for them and for settlements and releases in progress, and closes the connections.

        Raises `UnbookedError` if usage remains unconfirmed after `timeout`. Let all other calls return first.
        """
        deadline = time.monotonic() + checked_seconds(timeout)
        try:
            self._keeper.finish_all()
            settlements = await self._unfinished.close(self._io, deadline)
            passes = await self._keeper.close(self._io, deadline)
        finally:
            await self._io.close()
        if settlements or passes:
            raise UnbookedError(settlements, passes)

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def plans(self, prefix: str = "api:") -> AsyncPlans:
        """Returns the plans under a prefix, with their customers and usage."""
        return AsyncPlans(self, prefix)

    async def run(self, *words: Word, idempotency_key: str | None = None, timeout: float | None = None) -> Any:
        """Runs any command on keys exactly once, and returns its reply: an int, a str, None or a list."""
        return await self._send(Once(*words, key=idempotency_key), timeout)

    async def run_idempotent(self, command: str, *arguments: Word, timeout: float | None = None) -> Any:
        """Runs a command that is safe to retry, such as a read. It may be executed several times."""
        if STATEFUL.fullmatch(command.split()[0]):
            raise ValueError(f"{command} needs a dedicated connection; use redis-py for it")
        request = Request(command, *arguments)
        # A late batch sends copies, and only the caller vouches for this command.
        request.is_quick = False
        return await self._send(request, timeout)

    async def _send(self, request: Request, timeout: float | None) -> Any:
        return await Call(self._cluster, self._io, self._timeout if timeout is None else timeout).send(request)

    async def _read(self, *words: Word, timeout: float | None) -> Any:
        return await self._send(Request(*words, is_read=True), timeout)

    async def _scan(self, request: Request, timeout: float | None) -> Any:
        """For a request that may read every key before it answers. Its connection waits out any silence."""
        call = Call(self._cluster, self._io, SCAN_SECONDS if timeout is None else timeout)
        # This moves on from a node that is really silent.
        await Call(self._cluster, self._io, min(call.seconds, self._timeout)).send(Request("PING", is_read=True))
        call.cluster, call.io = self._cluster.without_attempt_timeout(call.seconds), self._io_type()
        try:
            return await call.send(request)
        finally:
            await call.io.close()

    async def add(
        self, key: str, amount: int = 1, *, idempotency_key: str | None = None, timeout: float | None = None
    ) -> int:
        """Adds to a counter, or subtracts if `amount` is negative. Returns the new value. Raises `OutOfBounds`."""
        value: int = await self._send(Once("INCRBY", key, amount, key=idempotency_key, read=int), timeout)
        return value

    async def get(self, key: str, *, timeout: float | None = None) -> int:
        """Returns the value of a counter, or 0 if it does not exist."""
        return int(await self._read("GET", key, timeout=timeout) or 0)

    async def available(self, key: str, *, timeout: float | None = None) -> int | None:
        """Returns the remaining stock or quota, excluding held amounts. None if a quota has no limit."""
        left: int | None = await self._read("Q.AVAILABLE", key, timeout=timeout)
        return left

    async def info(self, key: str, *, timeout: float | None = None) -> CounterInfo | None:
        """Returns the value, bounds, held amounts and grants of a counter, or None if it does not exist."""
        reply = await self._read("Q.INFO", key, timeout=timeout)
        return None if reply is None else read_info(reply[1::2])

    async def set_rule(
        self,
        prefix: str,
        *,
        min: int | None | EllipsisType = ...,
        max: int | None | EllipsisType = ...,
        rate: str | None | EllipsisType = ...,
        every: str | None | EllipsisType = ...,
        zone: str | ZoneInfo | EllipsisType = ...,
        from_first_use: bool = False,
        keep: int | None | EllipsisType = ...,
        overdraft: bool | EllipsisType = ...,
        force: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Sets the given properties for all counters with a prefix; None turns one off. Only admins may call it.

        `every` is the window of a quota, such as `day` or `month`, and `keep` the number of periods for which closed
        windows are kept. `overdraft` lets a settlement exceed the bounds. `force` accepts counters that break the rule.
        With `from_first_use`, each window starts when its counter is created. With a `rate` such as `600/minute`, the
        counter drains instead, and `max` is the burst.
        """
        words = properties(MIN=min, MAX=max, RATE=rate, EVERY=every, ZONE=zone if zone is ... else str(zone))
        words += properties(FROM="first-use" if from_first_use else ..., KEEP=keep)
        if overdraft is not ...:
            words += ["OVERDRAFT"] if overdraft else ["OVERDRAFT", "NONE"]
        await self._send(Request("Q.RULE", "SET", prefix, *words, *(["FORCE"] if force else [])), timeout)

    async def set_key_rule(
        self,
        key: str,
        *,
        min: int | None | EllipsisType = ...,
        max: int | None | EllipsisType = ...,
        rate: str | EllipsisType = ...,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Sets one key's bounds for every window, keeping its current usage. None means unlimited.

        `rate` replaces the rate of its prefix.
        """
        bounds = properties(MIN=min, MAX=max, RATE=rate)
        await self.run("Q.RULE", "SET", key, "EXACT", *bounds, idempotency_key=idempotency_key, timeout=timeout)

    async def grant(
        self,
        key: str,
        id: str,
        amount: int,
        *,
        starts: datetime | None = None,
        expires: datetime | None = None,
        timeout: float | None = None,
    ) -> Granted:
        """Adds credit once per `id`. Unused credit is removed when the grant expires."""
        words: list[Word] = [key, id, amount, *times(STARTS=starts, EXPIRES=expires)]
        return await self._run_with_id("Q.GRANT", *words, read=read_granted, timeout=timeout)

    async def revoke(self, key: str, id: str, *, chargeback: bool = False, timeout: float | None = None) -> Revoked:
        """Revokes a grant's unused credit, even before the grant arrives. A chargeback also reclaims spent credit."""
        words = [key, id, *(["CHARGEBACK"] if chargeback else [])]
        return await self._run_with_id("Q.REVOKE", *words, read=read_revoked, timeout=timeout)

    async def _run_with_id(self, *words: Word, read: Callable[[Any], T], timeout: float | None) -> T:
        """For calls that are safe to repeat as they are. The idempotency key only keeps `is_new` true in a retry."""
        try:
            return cast(T, await self._send(Once(*words, read=read), timeout))
        except OutcomeUnknown as unknown:
            unknown.idempotency_key = None
            raise

    @asynccontextmanager
    async def hold(
        self,
        amounts: Mapping[str, int],
        *,
        seconds: float,
        id: str | None = None,
        owner: str | None = None,
        up_to: bool = False,
        timeout: float | None = None,
    ) -> AsyncIterator[AsyncHold]:
        """Opens a hold as `open_hold` does, and releases it at the end of the block unless it was settled."""
        hold = await self._open(amounts, seconds, id, owner, up_to, timeout, is_scoped=True)
        try:
            yield hold
        finally:
            await hold._leave(timeout)

    async def open_hold(
        self,
        amounts: Mapping[str, int],
        *,
        seconds: float,
        id: str | None = None,
        owner: str | None = None,
        up_to: bool = False,
        timeout: float | None = None,
    ) -> AsyncHold:
        """Reserves all amounts or none: negative for credit, positive for a quota. Raises `OutOfBounds`.

        The hold expires after `seconds`. With `up_to`, it holds less if less is available. For user permissions,
        `id` counts as a key; the default begins with the first key. If the call is cancelled or its outcome is unknown,
        a hold without an `id` is released in the background. One with an `id` stays, so that you can retry the call.
        """
        return await self._open(amounts, seconds, id, owner, up_to, timeout, is_scoped=False)

    async def _open(
        self,
        amounts: Mapping[str, int],
        seconds: float,
        id: str | None,
        owner: str | None,
        up_to: bool,
        timeout: float | None,
        is_scoped: bool,
    ) -> AsyncHold:
        words = [*([] if owner is None else ["OWNER", owner]), *(["UPTO"] if up_to else []), *additions(amounts)]
        hold = AsyncHold(self, new_hold_id(next(iter(amounts), "")) if id is None else id, amounts)
        request = Request("Q.HOLD", hold.id, math.ceil(seconds * 1000), *words, read=hold._noting(amounts))
        try:
            await self._send(request, timeout)
        except BaseException as error:
            # A block that is cancelled would have released its hold a moment later.
            if request.is_in_doubt and (id is None or (is_scoped and not isinstance(error, Exception))):
                hold._undo(request, seconds)
            raise
        return hold

    def hold_by_id(self, id: str) -> AsyncHold:
        """Returns a handle for a hold opened by another call or process. The handle does not know its `amounts`."""
        return AsyncHold(self, id)

    async def set_period(
        self,
        customer: str,
        every: str,
        *,
        zone: str | ZoneInfo = "UTC",
        anchor: date | None = None,
        timeout: float | None = None,
    ) -> Period:
        """Sets one billing period for all keys of a customer, such as `use:{acme}`, keeping current usage.

        `anchor` is a date, or a datetime without `tzinfo`, on which a period begins in `zone`.
        """
        if isinstance(anchor, datetime):
            if anchor.tzinfo is not None:
                raise ValueError("the anchor is a local time in `zone`; pass it without tzinfo")
            anchor = anchor.replace(microsecond=0)
        elif anchor is not None and not isinstance(anchor, date):
            raise TypeError(f"`anchor` must be a date or a datetime, such as date(2027, 1, 17), not {anchor!r}")
        start = [] if anchor is None else ["FROM", anchor.isoformat()]
        words = [customer, "EVERY", every, "ZONE", str(zone), *start]
        return await self._run_with_id("Q.PERIOD", *words, read=read_period, timeout=timeout)

    async def new_period(self, customer: str, id: str, *, timeout: float | None = None) -> Period:
        """Closes a customer's windows and starts the next period now, once per `id`."""
        return await self._run_with_id("Q.NEWPERIOD", customer, id, read=read_period, timeout=timeout)

    async def customer(
        self,
        customer: str,
        *,
        after: datetime | None = None,
        until: datetime | None = None,
        timeout: float | None = None,
    ) -> Customer:
        """Returns a customer's period and keys, with their grants and windows. Windows are selected as in `windows`."""
        return read_customer(
            await self._read("Q.CUSTOMER", customer, *times(AFTER=after, UNTIL=until), timeout=timeout)
        )

    async def erase(self, customer: str, *, idempotency_key: str | None = None, timeout: float | None = None) -> int:
        """Deletes all keys of a customer with their grants, rules and windows. Returns the number of keys.

        The number may be too low after a retry, which also happens if erasing takes longer than `attempt_timeout`.
        """
        count: int = await self._send(Once("Q.ERASE", customer, key=idempotency_key, read=int), timeout)
        return count

    async def windows(
        self, key: str, *, after: datetime | None = None, until: datetime | None = None, timeout: float | None = None
    ) -> KeyWindows:
        """Returns the windows of a key that end after `after`, and no later than `until`."""
        return read_windows(await self._read("Q.WINDOWS", key, *times(AFTER=after, UNTIL=until), timeout=timeout))

    async def scan_windows(
        self, prefix: str, *, after: datetime | None = None, until: datetime | None = None, timeout: float | None = None
    ) -> AsyncIterator[KeyWindows]:
        """Yields the windows of each key under a prefix, in no particular order. Skips keys without windows.

        `timeout` applies to each request of the iteration.
        """
        pattern, cursor = re.sub(r"[\\*?\[\]]", r"\\\g<0>", prefix) + "*", "0"
        while True:
            cursor, page = await self._read(
                "Q.WINDOWSCAN", cursor, "MATCH", pattern, *times(AFTER=after, UNTIL=until), timeout=timeout
            )
            for each in page:
                yield read_windows(each)
            if cursor == "0":
                return


def properties(**given: Word | None | EllipsisType) -> list[Word]:
    words: list[Word] = []
    for name, value in given.items():
        if not isinstance(value, EllipsisType):
            words += [name, "NONE" if value is None else value]
    return words

"""The calls of the client. `_blocking.py` derives the blocking client from them."""

import math
import re
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import date, datetime, timedelta
from types import EllipsisType
from typing import Any
from zoneinfo import ZoneInfo

from ._cluster import Cluster, Word
from ._errors import OutcomeUnknown, QuipuError
from ._io import AsyncIo, Io
from ._results import (
    EPOCH,
    CounterInfo,
    Customer,
    Granted,
    KeyWindows,
    Period,
    Revoked,
    Settlement,
    read_customer,
    read_info,
    read_period,
    read_settlement,
    read_windows,
    time_of,
)

# They would change a connection that later calls share.
STATEFUL = re.compile(r"MULTI|WATCH|SELECT|AUTH|HELLO|RESET|QUIT|CLIENT|[PS]?(UN)?SUBSCRIBE|Q\.READMODE", re.IGNORECASE)


class AsyncQuipu:
    """A client for asyncio. Share one among all tasks of an event loop. It connects on first use.

    `address` is `quipu://user:token@host1:7379,host2:7379`, or `quipus://…` for TLS. A call is retried for `timeout`
    seconds, and moves on from a node that is silent for `attempt_timeout` seconds. `ca`, `certificate` and `key` are
    paths of PEM files. Every call can raise a `QuipuError`.
    """

    _io: type[Io] = AsyncIo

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
        self._cluster = Cluster(self._io(), address, timeout, attempt_timeout, tls)

    @property
    def node(self) -> str:
        """The node that receives the next call, as written in the address."""
        return self._cluster.node

    async def close(self) -> None:
        """Closes the connections. Call it after all other calls have returned."""
        await self._cluster.close()

    async def __aenter__(self) -> "AsyncQuipu":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def run(self, *words: Word, idempotency_key: str | None = None) -> Any:
        """Runs any command on keys exactly once, and returns its reply: an int, a str, None or a list."""
        key = uuid.uuid4().hex if idempotency_key is None else idempotency_key
        return await self._cluster.send(words, idempotency_key=key)

    async def run_idempotent(self, command: str, *arguments: Word) -> Any:
        """Runs a command that is safe to retry, such as a read. It may be executed several times."""
        if STATEFUL.fullmatch(command.split()[0]):
            raise ValueError(f"{command} needs a dedicated connection; use redis-py for it")
        return await self._cluster.send([command, *arguments])

    async def _read(self, *words: Word) -> Any:
        return await self._cluster.send(words, is_read=True)

    async def add(self, key: str, amount: int = 1, *, idempotency_key: str | None = None) -> int:
        """Adds to a counter, or subtracts if `amount` is negative. Returns the new value. Raises `OutOfBounds`."""
        return int(await self.run("INCRBY", key, amount, idempotency_key=idempotency_key))

    async def get(self, key: str) -> int:
        """Returns the value of a counter, or 0 if it does not exist."""
        return int(await self._read("GET", key) or 0)

    async def available(self, key: str) -> int | None:
        """Returns the remaining stock or quota, excluding held amounts. None if a quota has no limit."""
        left: int | None = await self._read("Q.AVAILABLE", key)
        return left

    async def info(self, key: str) -> CounterInfo | None:
        """Returns the value, bounds, held amounts and grants of a counter, or None if it does not exist."""
        reply = await self._read("Q.INFO", key)
        return None if reply is None else read_info(reply[1::2])

    async def set_rule(
        self,
        prefix: str,
        *,
        min: int | None | EllipsisType = ...,
        max: int | None | EllipsisType = ...,
        every: str | None | EllipsisType = ...,
        zone: str | ZoneInfo | EllipsisType = ...,
        keep: int | None | EllipsisType = ...,
        overdraft: bool | EllipsisType = ...,
        force: bool = False,
    ) -> None:
        """Sets the given properties for all counters with a prefix; None turns one off. Only admins may call it.

        `every` is the window of a quota, such as `day` or `month`, and `keep` the number of periods for which closed
        windows are kept. `overdraft` lets a settlement exceed the bounds. `force` accepts counters that break the rule.
        """
        words = properties(MIN=min, MAX=max, EVERY=every, ZONE=zone if zone is ... else str(zone), KEEP=keep)
        if overdraft is not ...:
            words += ["OVERDRAFT"] if overdraft else ["OVERDRAFT", "NONE"]
        await self._cluster.send(["Q.RULE", "SET", prefix, *words, *(["FORCE"] if force else [])])

    async def set_key_rule(
        self,
        key: str,
        *,
        min: int | None | EllipsisType = ...,
        max: int | None | EllipsisType = ...,
        idempotency_key: str | None = None,
    ) -> None:
        """Sets one key's bounds for every window, keeping its current usage. None means unlimited."""
        await self.run("Q.RULE", "SET", key, "EXACT", *properties(MIN=min, MAX=max), idempotency_key=idempotency_key)

    async def grant(
        self, key: str, id: str, amount: int, *, starts: datetime | None = None, expires: datetime | None = None
    ) -> Granted:
        """Adds credit once per `id`. Unused credit is removed when the grant expires."""
        is_new, value, *_ = await self._run_with_id("Q.GRANT", key, id, amount, *times(STARTS=starts, EXPIRES=expires))
        return Granted(bool(is_new), value)

    async def revoke(self, key: str, id: str, *, chargeback: bool = False) -> Revoked:
        """Revokes a grant's unused credit, even before the grant arrives. A chargeback also reclaims spent credit."""
        is_new, *totals = await self._run_with_id("Q.REVOKE", key, id, *(["CHARGEBACK"] if chargeback else []))
        return Revoked(bool(is_new), *totals[:7])

    async def _run_with_id(self, *words: Word) -> Any:
        """For calls that are safe to repeat as they are. The idempotency key only keeps `is_new` true in a retry."""
        try:
            return await self.run(*words)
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
    ) -> AsyncIterator["AsyncHold"]:
        """Opens a hold as `open_hold` does, and releases it at the end of the block unless it was settled."""
        hold = await self.open_hold(amounts, seconds=seconds, id=id, owner=owner, up_to=up_to)
        try:
            yield hold
        finally:
            await hold._leave()

    async def open_hold(
        self,
        amounts: Mapping[str, int],
        *,
        seconds: float,
        id: str | None = None,
        owner: str | None = None,
        up_to: bool = False,
    ) -> "AsyncHold":
        """Reserves all amounts or none: negative for credit, positive for a quota. Raises `OutOfBounds`.

        The hold expires after `seconds`. With `up_to`, it holds less if less is available. For user permissions,
        `id` counts as a key; the default begins with the first key.
        """
        id = new_hold_id(next(iter(amounts), "")) if id is None else id
        options = [*([] if owner is None else ["OWNER", owner]), *(["UPTO"] if up_to else [])]
        held = await self._cluster.send(["Q.HOLD", id, math.ceil(seconds * 1000), *options, *additions(amounts)])
        return AsyncHold(self, id, dict(zip(amounts, held)))

    def hold_by_id(self, id: str) -> "AsyncHold":
        """Returns a handle for a hold opened by another call or process. The handle does not know its `amounts`."""
        return AsyncHold(self, id, {})

    async def set_period(
        self, customer: str, every: str, *, zone: str | ZoneInfo = "UTC", anchor: date | None = None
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
        return read_period(await self._run_with_id("Q.PERIOD", customer, "EVERY", every, "ZONE", str(zone), *start))

    async def new_period(self, customer: str, id: str) -> Period:
        """Closes a customer's windows and starts the next period now, once per `id`."""
        return read_period(await self._run_with_id("Q.NEWPERIOD", customer, id))

    async def customer(
        self, customer: str, *, after: datetime | None = None, until: datetime | None = None
    ) -> Customer:
        """Returns a customer's period and keys, with their grants and windows. Windows are selected as in `windows`."""
        return read_customer(await self._read("Q.CUSTOMER", customer, *times(AFTER=after, UNTIL=until)))

    async def erase(self, customer: str, *, idempotency_key: str | None = None) -> int:
        """Deletes all keys of a customer with their grants, rules and windows. Returns the number of keys.

        The number may be too low after a retry, which also happens if erasing takes longer than `attempt_timeout`.
        """
        return int(await self.run("Q.ERASE", customer, idempotency_key=idempotency_key))

    async def windows(self, key: str, *, after: datetime | None = None, until: datetime | None = None) -> KeyWindows:
        """Returns the windows of a key that end after `after`, and no later than `until`."""
        return read_windows(await self._read("Q.WINDOWS", key, *times(AFTER=after, UNTIL=until)))

    async def scan_windows(
        self, prefix: str, *, after: datetime | None = None, until: datetime | None = None
    ) -> AsyncIterator[KeyWindows]:
        """Yields the windows of each key under a prefix, in no particular order. Skips keys without windows."""
        pattern, cursor = re.sub(r"[\\*?\[\]]", r"\\\g<0>", prefix) + "*", "0"
        while True:
            cursor, page = await self._read("Q.WINDOWSCAN", cursor, "MATCH", pattern, *times(AFTER=after, UNTIL=until))
            for each in page:
                yield read_windows(each)
            if cursor == "0":
                return


class AsyncHold:
    """Reserved amounts of counters. All amounts are totals since the hold was opened, and keep their original sign."""

    def __init__(self, client: AsyncQuipu, id: str, amounts: dict[str, int]) -> None:
        self.id = id
        self.amounts = amounts
        """The total reserved on each counter."""
        self._client = client
        self._cluster = client._cluster
        self._may_have_ended = False
        self._turn = client._cluster.io.lock()

    async def grow(self, totals: Mapping[str, int]) -> None:
        """Increases the hold to these totals, all or none. Raises `OutOfBounds`, leaving the hold unchanged."""
        held = await self._cluster.send(["Q.GROW", self.id, *additions(totals)])
        self.amounts.update(zip(totals, held))

    async def settle_part(self, totals: Mapping[str, int]) -> Settlement:
        """Settles the usage so far and keeps the hold open. Any excess that cannot be covered is in `unbooked`."""
        words: list[Word] = ["Q.SETTLE", self.id, "PART", *additions(totals)]
        reply = await self._book(lambda: self._cluster.send(words))
        return read_settlement(list(totals), reply)

    async def settle(
        self, totals: Mapping[str, int] | None = None, *, idempotency_key: str | None = None
    ) -> Settlement:
        """Settles these totals, or by default everything held, and closes the hold. The remainder is released.

        Nothing more is settled for counters missing from `totals`.
        Raises `OutOfBounds` if an excess cannot be covered; the hold then stays open. Raises `HoldEnded`.
        """
        if totals is not None and not totals:
            raise ValueError("specify at least one counter; to settle nothing, release the hold")
        reply = await self._end(["Q.SETTLE", self.id, *additions(totals or {})], idempotency_key)
        return read_settlement(list(totals or {}), reply)

    async def release(self, *, idempotency_key: str | None = None) -> None:
        """Closes the hold and releases everything that is not settled. Raises `HoldEnded`."""
        await self._end(["Q.RELEASE", self.id], idempotency_key)

    async def extend(self, seconds: float) -> datetime:
        """Extends the hold to at least `seconds` from now. Returns its expiry time."""
        return time_of(await self._cluster.send(["Q.EXTEND", self.id, math.ceil(seconds * 1000)]))

    async def _book(self, call: Callable[[], Awaitable[Any]]) -> Any:
        """Runs `call` after the earlier ones, and to its end, so a cancelled task loses no use that it has reported."""

        async def in_turn() -> Any:
            async with self._turn:
                return await call()

        return await self._cluster.io.shield(in_turn())

    async def _end(self, words: list[Word], idempotency_key: str | None) -> Any:
        # After a settlement with an unknown outcome, a release would keep a retry from booking the use.
        before, self._may_have_ended = self._may_have_ended, True
        try:
            return await self._book(lambda: self._client.run(*words, idempotency_key=idempotency_key))
        except (QuipuError, TypeError) as error:
            self._may_have_ended = before or isinstance(error, OutcomeUnknown)
            raise

    async def _leave(self) -> None:
        """Releases the hold at the end of its block. If that fails, it expires."""
        if not self._may_have_ended:
            with suppress(QuipuError):
                await self.release()


def new_hold_id(key: str) -> str:
    """Begins with the key, so the same rights apply, and has its hash slot if it can, so one shard is enough."""
    suffix = uuid.uuid4().hex
    room = 254 - len(suffix)
    start = key if "{" in key else f"{key}:{{{key}}}"
    return f"{start.encode()[:room].decode(errors='ignore')}:{suffix}"


def additions(amounts: Mapping[str, int]) -> list[Word]:
    if not isinstance(amounts, Mapping):
        raise TypeError(f"pass the amounts by key, as in {{'use:{{acme}}': 500}}, not {amounts!r}")
    words: list[Word] = []
    for key, amount in amounts.items():
        words += ["ADD", key, amount]
    return words


def properties(**given: Word | None | EllipsisType) -> list[Word]:
    words: list[Word] = []
    for name, value in given.items():
        if not isinstance(value, EllipsisType):
            words += [name, "NONE" if value is None else value]
    return words


def times(**given: datetime | None) -> list[Word]:
    words: list[Word] = []
    for name, time in given.items():
        if time is not None:
            if not isinstance(time, datetime):
                raise TypeError(f"`{name.lower()}` must be a datetime with a time zone, not {time!r}")
            if time.utcoffset() is None:
                raise ValueError(f"`{name.lower()}` needs a time zone, such as tzinfo=timezone.utc")
            words += [name, max(0, (time - EPOCH) // timedelta(milliseconds=1))]
    return words

"""Holds: amounts of counters that are reserved until they are settled, released or expire."""

import math
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any

from ._cluster import Call, checked_seconds, is_outage
from ._errors import OutcomeUnknown, QuipuError, Unavailable, Unbooked
from ._request import Once, Request, Word
from ._results import Settlement, read_settlement, time_of
from ._unfinished import PATIENCE_SECONDS, Job

if TYPE_CHECKING:
    from ._client import AsyncQuipu

# The end of a block waits this long for its release, which then goes on in the background.
LEAVE_SECONDS = 2.0
NAME_ALL = "name every counter of the hold, with 0 if nothing of it was used"


class AsyncHold:
    """Reserved amounts of counters. All amounts are totals since the hold was opened, and keep their original sign."""

    def __init__(self, client: "AsyncQuipu", id: str, keys: Iterable[str] = ()) -> None:
        self.id = id
        self.amounts: dict[str, int] = {}
        """The total reserved on each counter."""
        self._client = client
        self._keys = list(keys)
        """Its counters, if this handle has opened it."""
        self._may_have_ended = False

    async def grow(self, totals: Mapping[str, int], *, timeout: float | None = None) -> None:
        """Increases the hold to these totals, all or none. Raises `OutOfBounds`, leaving the hold unchanged."""
        await self._client._send(Request("Q.GROW", self.id, *additions(totals), read=self._noting(totals)), timeout)

    async def settle_part(self, totals: Mapping[str, int], *, timeout: float | None = None) -> Settlement:
        """Settles the usage so far and keeps the hold open. Any excess that cannot be covered is in `unbooked`.

        It is retried like `settle`.
        """
        request = Request("Q.SETTLE", self.id, "PART", *additions(totals), read=settlement_reader(totals))
        job = self._job(lambda call: call.send(request), timeout, Unbooked(self.id, dict(totals), is_part=True))
        settlement: Settlement = await self._finish(job, request, timeout)
        return settlement

    async def settle(
        self,
        totals: Mapping[str, int] | None = None,
        *,
        idempotency_key: str | None = None,
        timeout: float | None = None,
    ) -> Settlement:
        """Settles these totals, or by default everything held, and closes the hold. The remainder is released.

        `totals` must name every counter of the hold, with 0 if nothing of it was used. A settlement is retried for six
        minutes, so that it outlasts a failover. `timeout` and cancellation end only your wait: it goes on in the
        background, and `close` names it if it fails.

        Raises `OutOfBounds` if an excess cannot be covered; the hold then stays open. Raises `HoldEnded`.
        """
        words = additions({} if totals is None else totals)
        settlement = Unbooked(self.id, None if totals is None else dict(totals), is_part=False)
        if settlement.totals == {}:
            raise ValueError(f"the totals are empty: {NAME_ALL}")
        request = Once(
            "Q.SETTLE", self.id, *words, key=key_or_new(idempotency_key), read=settlement_reader(totals or {})
        )
        request.is_brief = idempotency_key is None and self._gives_up_soon(timeout)

        async def run(call: Call) -> Any:
            if settlement.totals is not None and not request.is_in_doubt:
                missing = [key for key in self._keys or await self._ask_keys(call) if key not in settlement.totals]
                if missing:
                    raise ValueError(f"the settlement of {self.id} omits {', '.join(missing)}: {NAME_ALL}")
            return await call.send(request)

        result: Settlement = await self._end(self._job(run, timeout, settlement), request, timeout)
        return result

    async def release(self, *, idempotency_key: str | None = None, timeout: float | None = None) -> None:
        """Closes the hold and releases everything that is not settled. Raises `HoldEnded`.

        If the call times out or is cancelled, the release goes on in the background.
        """
        request = Once("Q.RELEASE", self.id, key=key_or_new(idempotency_key))
        request.is_brief = idempotency_key is None and self._gives_up_soon(timeout)
        unfinished = self._client._unfinished

        async def run(call: Call) -> None:
            await call.wait_while(lambda: unfinished.is_booking(self.id), "a settlement of this hold is unanswered")
            await call.send(request)

        await self._end(self._job(run, timeout), request, self._client._timeout if timeout is None else timeout)

    async def extend(self, seconds: float, *, timeout: float | None = None) -> datetime:
        """Extends the hold to at least `seconds` from now. Returns its expiry time."""
        request = Request("Q.EXTEND", self.id, math.ceil(seconds * 1000), read=time_of)
        expiry: datetime = await self._client._send(request, timeout)
        return expiry

    def _noting(self, keys: Iterable[str]) -> Callable[[list[int]], None]:
        """Returns the function that notes the reserved totals of these keys."""
        names = list(keys)
        return lambda held: self.amounts.update(zip(names, held))

    async def _ask_keys(self, call: Call) -> list[str]:
        """Returns the counters of the hold, which never change. It has none once it is settled or released."""
        reply = await call.send(Request("Q.HOLDINFO", self.id, is_read=True)) or []
        return list(dict(zip(reply[::2], reply[1::2])).get("amounts", [])[::2])

    def _gives_up_soon(self, timeout: float | None) -> bool:
        """True if no attempt comes after ten minutes. A hold ends only once, so a later retry is harmless anyway."""
        return max(self._client._timeout, 0 if timeout is None else checked_seconds(timeout)) <= PATIENCE_SECONDS

    def _job(self, run: Callable[[Call], Any], timeout: float | None, settlement: Unbooked | None = None) -> Job:
        seconds = max(PATIENCE_SECONDS, self._client._timeout, 0 if timeout is None else checked_seconds(timeout))
        return Job(self.id, run, time.monotonic() + seconds, settlement)

    async def _finish(self, job: Job, request: Request, timeout: float | None) -> Any:
        client = self._client
        seconds = max(PATIENCE_SECONDS, client._timeout) if timeout is None else timeout
        call = Call(client._cluster, client._io, seconds, is_patient=True)
        try:
            return await client._unfinished.run(job, call)
        except Unavailable as error:
            if call.deadline < job.until:
                raise request.unknown(f"it goes on in the background after: {error}") from error
            raise

    async def _end(self, job: Job, request: Request, timeout: float | None) -> Any:
        before, self._may_have_ended = self._may_have_ended, True
        try:
            return await self._finish(job, request, timeout)
        except Exception as error:
            # Unless a settlement was refused, a release would keep a retry from booking the usage.
            self._may_have_ended = before or isinstance(error, OutcomeUnknown) or is_outage(error)
            raise

    async def _leave(self, timeout: float | None) -> None:
        """Releases the hold at the end of its block."""
        if not self._may_have_ended:
            with suppress(QuipuError):
                await self.release(timeout=min(LEAVE_SECONDS, timeout or self._client._timeout))

    def _undo(self, opening: Request, seconds: float) -> None:
        """Releases a hold that `opening` may have opened for `seconds`, or still may."""
        release = Request("Q.RELEASE", self.id, is_read=True)

        async def run(call: Call) -> None:
            try:
                await call.send(release)
            except QuipuError as error:
                if error.code != "NOHOLD":
                    raise
                # The request may still be on its way. It is refused if its hold has been opened and released before.
                await call.send(opening)
                await call.send(release)

        self._client._unfinished.start(self._job(run, seconds))


def key_or_new(idempotency_key: str | None) -> str:
    """A job may fail before its first attempt and go on, so its error needs a key already. A hold ends only once."""
    return uuid.uuid4().hex if idempotency_key is None else idempotency_key


def settlement_reader(totals: Mapping[str, int]) -> Callable[[list[Any]], Settlement]:
    keys = list(totals)
    return lambda reply: read_settlement(keys, reply)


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

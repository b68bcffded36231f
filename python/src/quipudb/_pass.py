"""Passes: the admission of one request, and the handle through which it reports its usage."""

import re
import weakref
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

from ._cluster import Call, checked_seconds, is_outage
from ._decision import Decision, Limit, Verdict, read_decision
from ._errors import HoldEnded, OutcomeUnknown, QuipuError
from ._keeper import Keeper
from ._meter import AMOUNT_MAX
from ._pass_state import PassState
from ._request import Request, encoded
from ._unfinished import PATIENCE_SECONDS

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._client import AsyncQuipu

IfUnavailable = Literal["refuse", "allow"]

METERS_MAX = 32
NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]{0,31}")


class BasePass:
    """What blocking code and asyncio share of a pass: the answer, and everything else that never waits."""

    def __init__(
        self, client: "AsyncQuipu", state: PassState, decision: Decision, outage: QuipuError | None = None
    ) -> None:
        self._client = client
        self._state = state
        self.customer = state.customer
        self.decision = decision
        """The answer to the admission."""
        self.outage = outage
        """Why no decision came in time, or None if one did."""
        self._allows_late_usage = False
        """True for middleware, whose application cannot know when its pass ends."""
        self._sequel: PassState | None = None

    def __repr__(self) -> str:
        return f"<pass {self.id} of {self._state.key}: {self.decision.verdict}>"

    def __bool__(self) -> bool:
        """Otherwise `if api.admit(…):` would let everybody in."""
        return self.allowed

    @property
    def id(self) -> str:
        """With the customer, it lets another process finish the pass: see `detach`."""
        return self._state.id

    @property
    def allowed(self) -> bool:
        return self.decision.allowed

    @property
    def verdict(self) -> Verdict:
        return self.decision.verdict

    @property
    def plan(self) -> str | None:
        """None after an `outage`."""
        return self.decision.plan

    @property
    def retry_after(self) -> float | None:
        """The seconds after which a retry can succeed. None unless the verdict is WAIT."""
        return self.decision.retry_after

    @property
    def status(self) -> int:
        """The HTTP status: 200, 429, 402, or 503 if Quipu did not answer."""
        return self.decision.status

    @property
    def headers(self) -> dict[str, str]:
        """`RateLimit`, `RateLimit-Policy` and `Retry-After`, as far as they apply."""
        return self.decision.headers

    @property
    def body(self) -> dict[str, Any] | None:
        """The problem document of a refusal (`application/problem+json`). None if the request is allowed."""
        return self.decision.body

    @property
    def limits(self) -> dict[str, Limit]:
        """By name, the limits as they were after the admission. It has the shared ones: not for end users."""
        return {limit.name: limit for limit in self.decision.limits}

    @property
    def must_stop(self) -> bool:
        """True once a quota or credit is used up, usage cannot be booked, or middleware has lost the caller.

        Never for a rate or an outage.
        """
        return self._state.stop is not None

    @property
    def stop_reason(self) -> Decision | QuipuError | None:
        """The refusal or the error for which the work must stop."""
        return self._state.stop

    def use(self, amounts: Mapping[str, int]) -> None:
        """Adds to the usage, which is reported in the background. It never waits. Raises `HoldEnded` after the end.

        `use({})` only shows that the work goes on.
        """
        state, keeper = self._state, self._client._keeper
        checked_amounts(amounts, "amounts")
        self._require_admission()
        with keeper.lock:
            if state.is_detached or (state.ending is not None and not self._allows_late_usage):
                raise self._ended()
            if state.ending is None:
                state.add(amounts)
            else:
                # A sequel collects usage until its only report, which gives it its time.
                if self._sequel is None or self._sequel.at_ms is not None or self._sequel.is_given_up:
                    self._sequel = state.sequel()
                state = self._sequel
                state.add(amounts)
                state.end("FINISH")
            keeper.place(state)

    def _require_admission(self) -> None:
        if not self.allowed:
            raise ValueError(f"the request was refused ({self.verdict}): check `allowed` before the work")

    def _ended(self) -> HoldEnded:
        message = f"the pass has ended here with the totals {self._state.totals}, so further usage is not booked"
        return HoldEnded("HOLDENDED", message, {"key": self.id, "state": "settled"})


class AsyncPass(BasePass):
    """The answer to `admit`. If it is `allowed`, it renews itself until you `finish` it, as its `with` block does."""

    _lenient_seconds: float | None = None
    """With `if_unavailable="allow"`, the longest time for which a caller waits for Quipu."""

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, kind: type[BaseException] | None = None, *_: object) -> None:
        if kind is None or issubclass(kind, Exception):
            await self.finish()
        else:
            # A task that is cancelled, a generator that is closed or a program that is interrupted must not wait.
            self._finish_later()

    def _finish_later(self) -> None:
        if self._end({}):
            self._client._keeper.release(self._state)

    def _stop(self, reason: QuipuError) -> None:
        with self._client._keeper.lock:
            self._state.stop = self._state.stop or reason

    async def finish(self, totals: Mapping[str, int] | None = None, *, timeout: float | None = None) -> None:
        """Books the usage, and gives back the slots and the rest of the estimates. `totals` include what `use` got.

        It is harmless to repeat, also on a pass that is refused or detached. It waits through a failover, for up to six
        minutes. `timeout` and cancellation end only your wait: it goes on in the background, and `close` names the
        usage if that fails. With `if_unavailable="allow"`, it waits no longer than the admission, and no outage raises.
        """
        if timeout is not None:
            checked_seconds(timeout)
        # Unless middleware has ended it before, the application now knows that it has ended.
        self._allows_late_usage &= self._state.ending is not None
        if self._end({} if totals is None else checked_amounts(totals, "totals")):
            await self._send(timeout)

    def _end(self, totals: Mapping[str, int]) -> bool:
        """False if there is nothing to finish."""
        state = self._state
        if totals:
            self._require_admission()
        if not self.allowed:
            return False
        with self._client._keeper.lock:
            if state.ending is None and not state.is_detached:
                state.raise_to(totals)
            elif any(total > state.totals.get(name, 0) for name, total in totals.items()):
                raise self._ended()
            if not state.is_detached:
                state.end("FINISH")
        return not state.is_detached

    async def detach(self, *, timeout: float | None = None) -> None:
        """Reports the usage so far, and leaves the pass to another process, which finishes it by its `id`.

        It keeps its slots and estimates for the `seconds` of its admission, and can be finished for a day after that.
        """
        if self.allowed:
            with self._client._keeper.lock:
                self._state.is_detached = self._state.ending is None
                self._state.leave()
            await self._send(timeout)

    async def _send(self, timeout: float | None) -> None:
        client, state, lenient_seconds = self._client, self._state, self._lenient_seconds
        if not state.needs_report or (state.is_late and lenient_seconds is not None and timeout is None):
            client._keeper.release(state)
        else:
            seconds = lenient_seconds or max(PATIENCE_SECONDS, client._timeout) if timeout is None else timeout
            try:
                await client._keeper.send(state, Call(client._cluster, client._io, seconds, is_patient=True))
            except QuipuError as error:
                if not is_outage(error):
                    raise
                if lenient_seconds is None and state.needs_report:
                    raise OutcomeUnknown("INDOUBT", f"the report goes on in the background after: {error}") from error
        if state.error is not None:
            raise state.error
        if state.is_given_up and lenient_seconds is None:
            raise OutcomeUnknown("INDOUBT", f"the client has given up pass {self.id!r}; repeat the call")


class Admission(Request):
    def __init__(self, state: PassState) -> None:
        super().__init__(read=read_decision)
        self.is_quick = True
        self.had_doubt = False
        """True if an attempt before the last may have been applied, or still may be."""
        self._state = state

    @property
    def needs_time(self) -> bool:
        return not self.is_in_doubt

    def next_attempt(self, key_ms: int, cluster_ms: int) -> Sequence[bytes]:
        self.had_doubt = self.is_in_doubt
        if self.needs_time:
            self._state.date(cluster_ms)
            self.words = [encoded(word) for word in self._state.admission()]
        return self.words

    def is_conclusive(self, reply: Any) -> bool:
        """A refused id is not remembered."""
        return isinstance(reply, list) and reply[:1] == ["ALLOWED"]


async def admit(
    client: "AsyncQuipu", state: PassState, timeout: float, if_unavailable: IfUnavailable, may_cancel: bool
) -> AsyncPass:
    request, keeper = Admission(state), client._keeper
    outage: QuipuError | None = None
    try:
        decision, state.is_open = await Call(client._cluster, client._io, timeout).send(request)
        # A refused id is not remembered, so a copy of the request that is still on its way could be admitted.
        is_in_doubt = request.had_doubt and not decision.allowed
        if is_in_doubt and not may_cancel:
            outage = OutcomeUnknown("INDOUBT", "an earlier attempt has no answer")
    except BaseException as error:
        is_in_doubt = request.is_in_doubt
        if not (isinstance(error, QuipuError) and is_outage(error)):
            if is_in_doubt and may_cancel:
                cancel(keeper, state)
            raise
        # A copy, because its traceback refers to the pass, which then would not be seen to be dropped.
        decision, outage = Decision("UNAVAILABLE"), type(error)(error.code, error.message)
    if outage is not None and if_unavailable == "allow":
        decision = Decision("ALLOWED")
        state.admit_late()
    elif is_in_doubt and may_cancel:
        cancel(keeper, state)
    elif is_in_doubt:
        # A refusal promises that nothing is charged.
        message = f"the request {state.id!r} may have been admitted: retry it with the same id, or cancel it"
        raise OutcomeUnknown("INDOUBT", message) from outage
    result = AsyncPass(client, state, decision, outage)
    result._lenient_seconds = timeout if if_unavailable == "allow" else None
    state.handle = weakref.ref(result)
    if decision.allowed and state.needs_report:
        with keeper.lock:
            keeper.place(state)
    return result


def cancel(keeper: Keeper, state: PassState) -> None:
    state.end("CANCEL")
    keeper.release(state)


def checked_amounts(amounts: Mapping[str, int], place: str) -> Mapping[str, int]:
    """The server checks them too, but it may hear of them only when the work is done."""
    for name, amount in checked_names(amounts, place, "{'tokens': 500}").items():
        if isinstance(amount, bool) or not isinstance(amount, int):
            raise TypeError(f"`{place}[{name!r}]` must be an int, not {amount!r}")
        if not 0 <= amount <= AMOUNT_MAX:
            raise ValueError(f"`{place}[{name!r}]` must be from 0 to 10**15, not {amount}")
    return amounts


def checked_attributes(per: Mapping[str, str]) -> Mapping[str, str]:
    for name, value in checked_names(per, "per", "{'key': 'k1'}").items():
        checked_value(value, f"per[{name!r}]")
    return per


def checked_names(values: Mapping[str, Any], place: str, example: str) -> Mapping[str, Any]:
    if not isinstance(values, Mapping):
        raise TypeError(f"`{place}` must be a mapping, such as {example}, not {values!r}")
    if len(values) > METERS_MAX:
        raise ValueError(f"`{place}` may have at most {METERS_MAX} entries, not {len(values)}")
    for name in values:
        checked_name(name, place)
    return values


def checked_name(name: str, place: str) -> str:
    if not isinstance(name, str) or not NAME.fullmatch(name):
        raise ValueError(f"`{place}`: {name!r:.80} is not a name: a letter, then up to 31 letters, digits, _ or -")
    return name


def checked_value(value: str, place: str, bytes_max: int = 128, forbidden: str = "{}:") -> str:
    """It becomes a part of keys, where these characters could reach the counters of another customer."""
    if not isinstance(value, str):
        raise TypeError(f"`{place}` must be a string, not {value!r:.80}")
    if not 0 < len(encoded(value)) <= bytes_max:
        raise ValueError(f"`{place}` must have 1 to {bytes_max} bytes, not {len(encoded(value))}")
    if not set(forbidden).isdisjoint(value):
        # The message does not quote the value, which may be an API key.
        raise ValueError(f"`{place}` must not contain any of {' '.join(forbidden)}")
    return value

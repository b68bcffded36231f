"""The calls on the plans under one prefix, and on one of their customers."""

import json
import time
from collections.abc import AsyncIterator, Mapping
from datetime import date, datetime
from types import EllipsisType
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from ._cluster import checked_seconds
from ._decision import Decision
from ._errors import HoldEnded, OutcomeUnknown, UnbookedPass
from ._pass import (
    AsyncPass,
    IfUnavailable,
    admit,
    checked_amounts,
    checked_attributes,
    checked_name,
    checked_names,
    checked_value,
)
from ._pass_state import IDLE_SECONDS, LIFETIME_SECONDS, PassState, new_id, pairs
from ._plan_results import (
    CSV_END,
    CSV_HEADER,
    CustomerLimits,
    PlanChanges,
    RefusedCount,
    Usage,
    csv_line,
    read_changes,
    read_limits,
    read_usage,
)
from ._request import Request, Word, times
from ._results import Granted, Period, Revoked

if TYPE_CHECKING:
    from ._client import AsyncQuipu

ADMIT_SECONDS = 1.0
# A server remembers an id for an hour, and a cancellation has to arrive within it.
ADMIT_SECONDS_MAX = 600
LIFETIME_SECONDS_MAX = 86_400


class AsyncPlans:
    """The plans under one prefix, with their customers and usage."""

    def __init__(self, client: "AsyncQuipu", prefix: str) -> None:
        self._client = client
        self.prefix = checked_value(prefix, "prefix", 48, "{}")

    def customer(self, name: str) -> "AsyncPlanCustomer":
        return AsyncPlanCustomer(self, checked_value(name, "customer"))

    async def apply(
        self, plans: Mapping[str, Any], *, preview: bool = False, timeout: float | None = None
    ) -> PlanChanges:
        """Replaces all plans in one write, and returns what changed. A `preview` changes nothing.

        `plans` is the content of a plans file, such as `{"default": "free", "plans": {"free": {…}}}`.
        """
        if not isinstance(plans, Mapping):
            raise TypeError(f"`plans` must be a mapping with the content of a plans file, not {plans!r:.80}")
        if plans.get("prefix", self.prefix) != self.prefix:
            raise ValueError(f"these plans have the prefix {plans['prefix']!r}, not {self.prefix!r}")
        text = json.dumps({**plans, "prefix": self.prefix}, default=as_json, allow_nan=False)
        request = Request(
            "Q.PLANS", "APPLY", text, *(["PREVIEW"] if preview else []), is_read=preview, read=read_changes
        )
        changes: PlanChanges = await self._client._scan(request, timeout)
        return changes

    async def get(self, *, timeout: float | None = None) -> dict[str, Any] | None:
        """Returns the plans as they were last applied, or None if there are none."""
        reply = await self._client._read("Q.PLANS", "GET", self.prefix, timeout=timeout)
        return None if reply is None else dict(json.loads(reply))

    async def admit(
        self,
        customer: str,
        use: Mapping[str, int] | None = None,
        *,
        per: Mapping[str, str] | None = None,
        estimate: Mapping[str, int] | None = None,
        id: str | None = None,
        if_unavailable: IfUnavailable = "refuse",
        timeout: float = ADMIT_SECONDS,
        seconds: float = LIFETIME_SECONDS,
        idle_seconds: float = IDLE_SECONDS,
    ) -> AsyncPass:
        """Decides on a request by all limits of the customer's plan. A refusal is a result, and changes nothing.

        `use` is booked at once, and `estimate` is held until the pass is finished. `per` has the attributes that limits
        count by. Without an answer within `timeout`, the request is refused with 503, or with `if_unavailable="allow"`
        let in and booked later.

        An `id` of your own is admitted once within an hour, so never take it from an end user. The client never cancels
        it, so if the request may have been booked without an answer, this raises `OutcomeUnknown` instead of refusing.
        Then retry within `seconds`, or call `cancel`.

        Slots and estimates outlive this process by `seconds`. They also return after `idle_seconds` without `use`.
        """
        if if_unavailable not in ("refuse", "allow"):
            raise ValueError(f'`if_unavailable` must be "refuse" or "allow", not {if_unavailable!r}')
        if not 1 <= checked_seconds(seconds, "seconds") <= LIFETIME_SECONDS_MAX:
            raise ValueError(f"`seconds` must be from 1 to {LIFETIME_SECONDS_MAX}, not {seconds}")
        if checked_seconds(timeout) > ADMIT_SECONDS_MAX:
            raise ValueError(f"the `timeout` of an admission must be at most {ADMIT_SECONDS_MAX}, not {timeout}")
        deadline = time.monotonic() + timeout
        while True:
            state = PassState(
                self.prefix,
                checked_value(customer, "customer"),
                new_id() if id is None else checked_id(id),
                {} if use is None else checked_amounts(use, "use"),
                {} if per is None else checked_attributes(per),
                {} if estimate is None else checked_amounts(estimate, "estimate"),
                seconds,
                checked_seconds(idle_seconds, "idle_seconds"),
            )
            try:
                # The application may be retrying its own id at this moment, and a cancellation would end that request.
                return await admit(self._client, state, timeout, if_unavailable, may_cancel=id is None)
            except OutcomeUnknown as error:
                cause = error.__cause__
                if id is not None or not (isinstance(cause, HoldEnded) and cause.state == "expired"):
                    raise
                # The pass lapsed before an answer arrived, and is canceled. The request starts again with a new id.
                timeout = max(0.001, deadline - time.monotonic())

    async def finish(self, customer: str, id: str, totals: Mapping[str, int], *, timeout: float | None = None) -> None:
        """Finishes a pass that another process has detached, as the pass's own `finish` would.

        `totals` are its usage since the admission, including what that process has reported.
        """
        state = PassState(self.prefix, checked_value(customer, "customer"), checked_id(id), {}, {}, {})
        state.is_open = True
        await AsyncPass(self._client, state, Decision("ALLOWED")).finish(totals, timeout=timeout)

    async def cancel(self, customer: str, id: str, *, timeout: float | None = None) -> None:
        """Undoes the admission of your own `id`, if you give up a request that you have not served.

        It is safe whether or not the admission has arrived, and the id cannot be admitted afterwards. Usage that was
        reported stays booked.
        """
        state = PassState(self.prefix, checked_value(customer, "customer"), checked_id(id), {}, {}, {})
        state.end("CANCEL")
        await AsyncPass(self._client, state, Decision("ALLOWED")).finish(timeout=timeout)

    async def resend(self, unbooked: UnbookedPass, *, timeout: float | None = None) -> None:
        """Repeats the last report of a pass that a client has given up. It never counts twice."""
        if unbooked.prefix != self.prefix:
            raise ValueError(f"the pass has the prefix {unbooked.prefix!r}, not {self.prefix!r}")
        customer = checked_value(unbooked.customer, "customer")
        state = PassState(self.prefix, customer, unbooked.id, unbooked.use, unbooked.per, {})
        state.is_late, state.at_ms = True, int(times(ADMITTED=unbooked.admitted)[1])
        if unbooked.action == "cancel":
            state.end("CANCEL")
        await AsyncPass(self._client, state, Decision("ALLOWED")).finish(unbooked.totals, timeout=timeout)

    async def usage(
        self,
        period: str | None = None,
        *,
        after: datetime | None = None,
        until: datetime | None = None,
        customer: str | None = None,
        limit: str | None = None,
        top: int | None = None,
        timeout: float | None = None,
    ) -> list[Usage]:
        """Returns a row for each customer, allowance and period, in no particular order. Bill a row once it is final.

        `period`, such as `2027-01`, selects the periods that end in that month, and `after` and `until` those that end
        between them. The default is the running periods. `top` returns the largest customers of each allowance,
        largest first. `timeout` applies to each request.
        """
        rows = self.usage_rows(
            period, after=after, until=until, customer=customer, limit=limit, top=top, timeout=timeout
        )
        return [row async for row in rows]

    async def usage_csv(
        self,
        period: str | None = None,
        *,
        after: datetime | None = None,
        until: datetime | None = None,
        customer: str | None = None,
        limit: str | None = None,
        top: int | None = None,
        timeout: float | None = None,
    ) -> str:
        """Returns the rows of `usage` as CSV. The last has the state `end`, which shows that none is missing."""
        rows = self.usage_rows(
            period, after=after, until=until, customer=customer, limit=limit, top=top, timeout=timeout
        )
        return "".join([CSV_HEADER, *[csv_line(row) async for row in rows], CSV_END])

    async def usage_rows(
        self,
        period: str | None = None,
        *,
        after: datetime | None = None,
        until: datetime | None = None,
        customer: str | None = None,
        limit: str | None = None,
        top: int | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Usage]:
        """Yields the rows of `usage`, a page at a time."""
        words = options(PERIOD=period, CUSTOMER=customer, LIMIT=limit, TOP=top) + times(AFTER=after, UNTIL=until)
        send = self._client._send if top is None else self._client._scan
        cursor = None
        while cursor != "0":
            request = Request("Q.USAGE", self.prefix, *words, *options(CURSOR=cursor), is_read=True)
            cursor, page = await send(request, timeout)
            for row in page:
                yield read_usage(row)

    async def would_have_refused(
        self, *, limit: str | None = None, top: int | None = None, timeout: float | None = None
    ) -> list[RefusedCount]:
        """Returns the `top` customers, ten by default, whom each unenforced limit would have refused most often."""
        request = Request("Q.PLANS", "REFUSED", self.prefix, *options(LIMIT=limit, TOP=top), is_read=True)
        return [RefusedCount(*row[:3]) for row in await self._client._scan(request, timeout)]


class AsyncPlanCustomer:
    """One customer of a set of plans. `timeout` applies to each request of a call."""

    def __init__(self, plans: AsyncPlans, name: str) -> None:
        self.name = name
        self._plans = plans
        self._client = plans._client
        self._key = f"{plans.prefix}{{{name}}}"

    async def set(
        self,
        *,
        plan: str | None | EllipsisType = ...,
        every: str | None = None,
        zone: str | ZoneInfo | None = None,
        anchor: date | None = None,
        paid_max: Mapping[str, int | None] | None = None,
        timeout: float | None = None,
    ) -> None:
        """Changes what is given, keeping the customer's usage. These are separate writes, so repeat a call that fails.

        `plan` is None for the default plan. `every`, `zone` and `anchor` are the billing period, as in `set_period`.
        `paid_max` has, by allowance, the most that credit pays in each period; None returns to the plan's `paidMax`.
        """
        if every is None and (zone is not None or anchor is not None):
            raise ValueError('`zone` and `anchor` need `every`, such as "month"')
        if paid_max:
            await self._check_caps(paid_max, timeout)
        if not isinstance(plan, EllipsisType):
            name = "DEFAULT" if plan is None else checked_name(plan, "plan")
            await self._client._send(Request("Q.PLAN", self._key, name), timeout)
        if every is not None:
            await self._client.set_period(self._key, every, zone=zone or "UTC", anchor=anchor, timeout=timeout)
        for name, cap in (paid_max or {}).items():
            words = ["Q.RULE", "SET", self._counter(f"{name}.paid"), "EXACT", "MAX"]
            await self._client.run(*words, "RULE" if cap is None else cap, timeout=timeout)

    async def _check_caps(self, paid_max: Mapping[str, int | None], timeout: float | None) -> None:
        """A rule on a key that no limit uses would be accepted, and cap nothing."""
        caps = checked_names(paid_max, "paid_max", "{'monthly': 500}")
        checked_amounts({name: cap for name, cap in caps.items() if cap is not None}, "paid_max")
        allowances = await self._allowances_with_credit(timeout)
        for name in caps:
            if name not in allowances:
                raise ValueError(f"`paid_max[{name!r}]`: no plan has an allowance with this name and with `then`")
            if "per" in allowances[name]:
                raise ValueError(f"`paid_max[{name!r}]`: the allowance has a cap for each {allowances[name]['per']}")

    async def _allowances_with_credit(self, timeout: float | None) -> dict[str, Any]:
        plans = (await self._plans.get(timeout=timeout) or {}).get("plans", {})
        return {name: limit for plan in plans.values() for name, limit in plan.items() if limit.get("then")}

    def _counter(self, name: str) -> str:
        return f"{self._plans.prefix}{name}:{{{self.name}}}"

    async def grant(
        self,
        id: str,
        amount: int,
        *,
        credit: str = "credit",
        starts: datetime | None = None,
        expires: datetime | None = None,
        timeout: float | None = None,
    ) -> Granted:
        """Adds credit once per `id`. It pays any debt first. `credit` is the name that an allowance has in `then`."""
        # Nothing could spend credit with a misspelled name.
        if all(limit["then"] != credit for limit in (await self._allowances_with_credit(timeout)).values()):
            raise ValueError(f"`credit`: no allowance under {self._plans.prefix} has `then: {credit}`")
        key = self._counter(credit)
        return await self._client.grant(key, id, amount, starts=starts, expires=expires, timeout=timeout)

    async def revoke(
        self, id: str, *, credit: str = "credit", chargeback: bool = False, timeout: float | None = None
    ) -> Revoked:
        """Revokes a grant's unused credit, even before the grant arrives. A chargeback also reclaims spent credit."""
        key = self._counter(checked_name(credit, "credit"))
        return await self._client.revoke(key, id, chargeback=chargeback, timeout=timeout)

    async def new_period(self, id: str, *, timeout: float | None = None) -> Period:
        """Starts the next billing period now, with fresh allowances, once per `id`."""
        return await self._client.new_period(self._key, id, timeout=timeout)

    async def limits(self, *, per: Mapping[str, str] | None = None, timeout: float | None = None) -> CustomerLimits:
        """Returns the plan and what is left of its limits. Those whose attribute is not in `per` are left out."""
        attributes = pairs("PER", checked_attributes(per or {}))
        return read_limits(await self._client._read("Q.LIMITS", self._key, *attributes, timeout=timeout))


def options(**given: Word | None) -> list[Word]:
    return [word for name, value in given.items() if value is not None for word in (name, value)]


def checked_id(id: str) -> str:
    return checked_value(id, "id", 64, "")


def as_json(value: object) -> object:
    """YAML parsers turn `from: 2027-01-17` into a date."""
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, (date, ZoneInfo)):
        return value.isoformat() if isinstance(value, date) else str(value)
    raise TypeError(f"plans cannot contain {value!r:.80}")

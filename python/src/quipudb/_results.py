"""The results that have several values, and how they are read from replies. All times are in UTC.

A later server may append items to a reply, so each reader takes only those that it knows.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


def time_of(ms: int | str) -> datetime:
    return EPOCH + timedelta(milliseconds=int(ms))


def optional_time(ms: int | str | None) -> datetime | None:
    return None if ms is None else time_of(ms)


@dataclass(frozen=True)
class Grant:
    """Credit with an id. `amount` is the sum of `left`, `held`, `spent`, `expired` and `revoked`."""

    id: str
    amount: int
    left: int
    expires: datetime | None
    state: Literal["pending", "active", "expired", "revoked"]
    starts: datetime | None
    """None once it has started."""
    held: int
    spent: int
    expired: int
    revoked: int


@dataclass(frozen=True)
class CounterInfo:
    value: int
    min: int | None
    max: int | None
    held: int
    """The amount that open holds will subtract."""
    adding: int
    """The amount that open holds will add."""
    available: int | None
    """The remaining stock or quota, excluding held amounts. None if a quota has no limit."""
    grants: list[Grant]


def read_info(reply: list[Any]) -> CounterInfo:
    value, _, minimum, maximum, _, held, available, adding, _, _, listed = reply[:11]
    grants = [
        Grant(id, amount, left, optional_time(end), state, optional_time(start), *rest[:4])
        for id, amount, left, end, state, start, *rest in listed or []
    ]
    return CounterInfo(int(value), minimum, maximum, held, adding, available, grants)


@dataclass(frozen=True)
class Granted:
    is_new: bool
    """False if this id was already granted or revoked on the counter."""
    value: int


def read_granted(reply: list[Any]) -> Granted:
    return Granted(bool(reply[0]), reply[1])


@dataclass(frozen=True)
class Revoked:
    """`amount` is the sum of `revoked`, `held`, `spent` and `expired`, or 0 if the grant has not arrived.

    These are the grant's totals, so a retry reports them again, with `is_new` False.
    """

    is_new: bool
    value: int
    amount: int
    revoked: int
    held: int
    spent: int
    expired: int
    charged: int
    """The amount that a chargeback reclaimed for `spent`."""


def read_revoked(reply: list[Any]) -> Revoked:
    return Revoked(bool(reply[0]), *reply[1:8])


@dataclass(frozen=True)
class PastWindow:
    """An amount charged to the closed window that admitted it, rather than the current one."""

    key: str
    amount: int
    window_end: datetime


@dataclass(frozen=True)
class Settlement:
    is_late: bool
    """True if the hold had expired, and the amounts were taken again."""
    values: dict[str, int]
    """The new value of each counter named in the call."""
    unbooked: dict[str, int]
    """By key, the usage of a counter that is gone or, in a part, the usage beyond the hold that could not be covered."""
    past_windows: list[PastWindow]


def read_settlement(keys: list[str], reply: list[Any]) -> Settlement:
    state, *items = reply
    others = [item for item in items if isinstance(item, list)]
    return Settlement(
        is_late=state == "LATE",
        values=dict(zip(keys, items)),
        unbooked={key: amount for key, amount, end, *_ in others if end is None},
        past_windows=[PastWindow(key, amount, time_of(end)) for key, amount, end, *_ in others if end is not None],
    )


@dataclass(frozen=True)
class Window:
    start: datetime
    end: datetime
    used: int
    limit: int | None
    state: Literal["open", "closed", "final"]
    """A closed window can still change. A final one cannot."""
    holds: int
    """The number of open holds in it."""
    hold_ids: list[str]
    """Up to ten of the holds that keep a closed window from being final. Always empty in a scan."""


@dataclass(frozen=True)
class KeyWindows:
    key: str
    since: datetime | None
    """Every window with usage that ended after this time is kept. None if the rule has no `keep`."""
    windows: list[Window]
    """Oldest first. Windows without usage are omitted."""


def read_windows(reply: list[Any]) -> KeyWindows:
    key, since, listed = reply[:3]
    windows = [
        Window(time_of(start), time_of(end), used, limit, state, holds, ids)
        for start, end, used, limit, state, holds, *ids in listed
    ]
    return KeyWindows(key, optional_time(since), windows)


@dataclass(frozen=True)
class Period:
    """The current window of a customer."""

    is_new: bool
    """False if the call changed nothing."""
    start: datetime
    end: datetime


def read_period(reply: list[Any]) -> Period:
    return Period(bool(reply[0]), time_of(reply[1]), time_of(reply[2]))


@dataclass(frozen=True)
class CustomerKey(KeyWindows):
    info: CounterInfo | None
    """None if the key currently has no counter."""


@dataclass(frozen=True)
class Customer:
    period: str | None
    """Such as `month ZONE Europe/Berlin FROM 2027-01-17`. None, like `start` and `end`, if none was set."""
    start: datetime | None
    end: datetime | None
    keys: dict[str, CustomerKey]


def read_customer(reply: list[Any]) -> Customer:
    _, period, start, end, listed = reply[:5]
    keys = {each[0]: CustomerKey(**vars(read_windows(each)), info=each[4] and read_info(each[4])) for each in listed}
    return Customer(period, optional_time(start), optional_time(end), keys)

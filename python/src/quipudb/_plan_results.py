"""The results of calls on plans, besides decisions, and usage as CSV."""

import json
import re
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from ._decision import Limit, limit_fields
from ._results import time_of


@dataclass(frozen=True)
class PlanChange:
    subject: Literal["default", "period", "plan", "limit", "shared"]
    plan: str | None
    limit: str | None
    before: str | None
    """The old definition as text. None if it is added."""
    after: str | None
    """None if it is removed."""
    customers: int | None
    """The number of customers whom it concerns. None unless they were counted, as in a preview."""
    customers_above: int | None
    """In the preview of a lowered limit, the number of customers who are already above it."""


@dataclass(frozen=True)
class PlanChanges:
    is_changed: bool
    """False if these plans were already in force."""
    changes: list[PlanChange]


def read_changes(reply: str) -> PlanChanges:
    fields = ("subject", "plan", "limit", "before", "after", "customers", "customersAbove")
    read = json.loads(reply)
    return PlanChanges(read["isChanged"], [PlanChange(*(each[name] for name in fields)) for each in read["changes"]])


@dataclass(frozen=True)
class CustomerLimit(Limit):
    would_have_refused: int
    """For a limit that is not enforced, the number of requests that it would have refused."""


@dataclass(frozen=True)
class CustomerLimits:
    plan: str
    is_own_plan: bool
    """False if the customer is on the default plan."""
    limits: dict[str, CustomerLimit]


def read_limits(reply: list[Any]) -> CustomerLimits:
    plan, is_own_plan, *rows = reply
    return CustomerLimits(
        plan, bool(is_own_plan), {row[0]: CustomerLimit(*limit_fields(row), row[9] or 0) for row in rows}
    )


@dataclass(frozen=True)
class RefusedCount:
    """How many requests of a customer a limit that is not enforced would have refused."""

    customer: str
    limit: str
    count: int


@dataclass(frozen=True)
class Usage:
    """What one customer has used of one allowance in one period."""

    customer: str
    limit: str
    start: datetime
    end: datetime
    included: int
    paid: int
    """The usage that credit paid for."""
    debt: int
    """The usage that fit neither."""
    unconfirmed: int
    """What lapsed leases may have spent. It counts against the allowance, but is none of the above."""
    is_final: bool
    """True if the period has ended and no pass can add to it, so that the row never changes."""


def read_usage(row: list[Any]) -> Usage:
    customer, limit, start_ms, end_ms, included, paid, debt, unconfirmed, is_final = row[:9]
    return Usage(customer, limit, time_of(start_ms), time_of(end_ms), included, paid, debt, unconfirmed, bool(is_final))


# The lines equal those of packages/core/src/csv.ts.
CSV_HEADER = "customer,limit,start,end,included,paid,debt,unconfirmed,state\n"
CSV_END = ",,,,,,,,end\n"
# A spreadsheet may run a cell that begins so. An apostrophe gets another, so that a program can undo the mark.
NEEDS_MARK = re.compile(r"[\s\x00-\x1f\x7f-\x9f\ufeff=+\-@\uff1d\uff0b\uff0d\uff20']")


def csv_line(row: Usage) -> str:
    customer = ("'" if NEEDS_MARK.match(row.customer) else "") + row.customer.replace('"', '""')
    start, end = (each.isoformat(timespec="milliseconds").replace("+00:00", "Z") for each in (row.start, row.end))
    state = "final" if row.is_final else "open"
    return f'"{customer}",{row.limit},{start},{end},{row.included},{row.paid},{row.debt},{row.unconfirmed},{state}\n'

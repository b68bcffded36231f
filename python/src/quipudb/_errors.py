"""The exceptions, and how an error reply becomes one."""

import re
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal
from urllib.parse import parse_qsl

from ._results import optional_time


class QuipuError(Exception):
    """A call failed. It changed nothing, unless this is an `OutcomeUnknown`."""

    def __init__(self, code: str, message: str, fields: dict[str, str] | None = None) -> None:
        super().__init__(code, message, fields)
        self.code = code
        """The first word of the server's error, such as `NOPERM`, `HELD` or `KEPT`."""
        self.message = message
        self.fields = fields or {}
        """All fields of the error, as sent by the server."""

    def __str__(self) -> str:
        return f"{self.code} {self.message}"

    @property
    def key(self) -> str | None:
        """The counter that rejected the change, or the id of the hold that ended."""
        return self.fields.get("key")


class OutOfBounds(QuipuError):
    """The change would move a counter outside its bounds."""

    @property
    def bound(self) -> str:
        """`min` or `max`: the bound that the change would cross."""
        return self.fields["bound"]

    @property
    def available(self) -> int:
        """The amount available before that bound. Negative after a chargeback, or if usage exceeds the limit."""
        return int(self.fields["available"])

    @property
    def window_end(self) -> datetime | None:
        """When the quota resets, or with a rate, when the amount fits. None if there is no such time."""
        return optional_time(self.fields.get("windowEndMs"))

    @property
    def never_fits(self) -> bool:
        """True if the amount is larger than the burst of a rate, so no retry can succeed."""
        return "neverFits" in self.fields

    @property
    def hold_end(self) -> datetime | None:
        """When the next hold on the counter expires. None if nothing is held."""
        return optional_time(self.fields.get("holdEndMs"))


class HoldEnded(QuipuError):
    """The hold is no longer open."""

    @property
    def state(self) -> str:
        """`settled`, `released` or `expired`; or `gone` if the counter `key` no longer exists."""
        return self.fields["state"]


class WrongCluster(QuipuError):
    """None of the nodes in the address belongs to the cluster that this client uses."""


class Unavailable(QuipuError):
    """No node could serve the call in time. `code` comes from the last attempt."""


class OutcomeUnknown(QuipuError):
    """The change may have been applied, or still may be. Retry the call with `idempotency_key` to find out."""

    idempotency_key: str | None = None
    """None if the call is safe to retry as is."""


@dataclass(frozen=True)
class Unbooked:
    """A settlement that was not confirmed. To book it, repeat it on `hold_by_id(hold_id)`: it never counts twice."""

    hold_id: str
    totals: dict[str, int] | None
    """None for everything that is held."""
    is_part: bool

    def __str__(self) -> str:
        return f"{'a part of ' if self.is_part else ''}{self.hold_id} with {self.totals or 'all it holds'}"


@dataclass(frozen=True)
class UnbookedPass:
    """Usage that may not be booked, or an admission that may not be undone. Give it to `plans(prefix).resend`."""

    prefix: str
    customer: str
    id: str
    action: Literal["finish", "cancel"]
    """`cancel` for a request that was refused, but whose admission may have been booked."""
    admitted: datetime
    use: dict[str, int]
    per: dict[str, str] = field(repr=False)
    """Messages leave it out, because it may have an API key."""
    totals: dict[str, int]
    """What the pass has used besides `use`."""
    reason: str

    def __str__(self) -> str:
        name = f"pass {self.id!r} of {self.prefix + '{' + self.customer + '}'!r}"
        return f"the cancellation of {name}" if self.action == "cancel" else f"{name} with {self.use} and {self.totals}"


# The most settlements and passes that a message names.
NAMED_MAX = 20


class UnbookedError(OutcomeUnknown):
    """Raised by `close` if settlements or passes were not confirmed. The connections are closed all the same."""

    def __init__(self, unbooked: list[Unbooked], passes: list[UnbookedPass] | None = None) -> None:
        both = [*unbooked, *(passes or [])]
        rest = [f"and {len(both) - NAMED_MAX} more"] if len(both) > NAMED_MAX else []
        names = "; ".join([*map(str, both[:NAMED_MAX]), *rest])
        super().__init__("INDOUBT", f"these may be unbooked, so repeat them: {names}")
        # For pickle, which passes them to this constructor.
        self.args = (unbooked, passes)
        self.unbooked = unbooked
        self.passes = passes or []


def error_of(reply: str) -> QuipuError:
    """Parses an error reply: a code, a message and, in a refusal, fields that are encoded like the query of a URL."""
    code, _, message = reply.partition(" ")
    if code == "NOAUTH":
        return QuipuError(
            code, "the server requires a token: put it in the address, as in quipu://shop:TOKEN@host:7379"
        )
    refusal = re.fullmatch(r"(.*); (\w+=\S*)", message) if code != "ERR" else None
    if refusal is None:
        return QuipuError(code, message)
    fields = dict(parse_qsl(refusal[2], keep_blank_values=True, errors="surrogateescape"))
    if code == "OUTOFBOUNDS" and "available" in fields:
        return OutOfBounds(code, refusal[1], fields)
    return (HoldEnded if code == "HOLDENDED" else QuipuError)(code, refusal[1], fields)

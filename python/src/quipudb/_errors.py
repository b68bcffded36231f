"""The exceptions, and how an error reply becomes one."""

import re
from dataclasses import dataclass
from datetime import datetime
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


# The most settlements that a message names.
NAMED_MAX = 20


class UnbookedError(OutcomeUnknown):
    """Raised by `close` if settlements were not confirmed. The connections are closed all the same."""

    def __init__(self, unbooked: list[Unbooked]) -> None:
        rest = [f"and {len(unbooked) - NAMED_MAX} more"] if len(unbooked) > NAMED_MAX else []
        names = "; ".join([*map(str, unbooked[:NAMED_MAX]), *rest])
        super().__init__("INDOUBT", f"these settlements may be unbooked, so repeat them: {names}")
        # For pickle, which passes them to this constructor.
        self.args = (unbooked,)
        self.unbooked = unbooked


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

"""The exceptions, and how an error reply becomes one."""

import re
from datetime import datetime
from urllib.parse import parse_qsl

from ._results import optional_time


class QuipuError(Exception):
    """A call has failed. It has changed nothing, unless this is an `OutcomeUnknown`."""

    def __init__(self, code: str, message: str, fields: dict[str, str] | None = None) -> None:
        super().__init__(code, message, fields)
        self.code = code
        """The first word of the server's error, such as `NOPERM`, `HELD` or `KEPT`."""
        self.message = message
        self.fields = fields or {}
        """All fields of a refusal, as the server has sent them."""

    def __str__(self) -> str:
        return f"{self.code} {self.message}"

    @property
    def key(self) -> str | None:
        """The counter that has refused, or the id of a hold that has ended."""
        return self.fields.get("key")


class OutOfBounds(QuipuError):
    """A counter has too little left."""

    @property
    def bound(self) -> str:
        """`min` or `max`: the bound that the change would cross."""
        return self.fields["bound"]

    @property
    def available(self) -> int:
        """What is left until that bound. Negative after a chargeback, or a limit below what is used."""
        return int(self.fields["available"])

    @property
    def window_end(self) -> datetime | None:
        """When the quota resets. None if the counter has no windows."""
        return optional_time(self.fields.get("windowEndMs"))

    @property
    def hold_end(self) -> datetime | None:
        """The earliest end of a hold on the counter. None if nothing is held."""
        return optional_time(self.fields.get("holdEndMs"))


class HoldEnded(QuipuError):
    """The hold is no longer open."""

    @property
    def state(self) -> str:
        """`settled`, `released` or `expired`; or `gone` if the counter `key` no longer exists."""
        return self.fields["state"]


class WrongCluster(QuipuError):
    """No node of the address belongs to the cluster that this client uses."""


class Unavailable(QuipuError):
    """No node could serve the call in time. `code` is that of the last attempt."""


class OutcomeUnknown(QuipuError):
    """The change may have been made, or may still be. Repeat the call with `idempotency_key` to find out."""

    idempotency_key: str | None = None
    """None if the call is safe to repeat as it is."""


def error_of(reply: str) -> QuipuError:
    """Parses an error reply: a code, a message and, in a refusal, fields that are encoded like the query of a URL."""
    code, _, message = reply.partition(" ")
    if code == "NOAUTH":
        return QuipuError(code, "the server requires a token: put it in the address, as in quipu://shop:TOKEN@host:7379")
    refusal = re.fullmatch(r"(.*); (\w+=\S*)", message) if code != "ERR" else None
    if refusal is None:
        return QuipuError(code, message)
    fields = dict(parse_qsl(refusal[2], keep_blank_values=True, errors="surrogateescape"))
    if code == "OUTOFBOUNDS" and "available" in fields:
        return OutOfBounds(code, refusal[1], fields)
    return (HoldEnded if code == "HOLDENDED" else QuipuError)(code, refusal[1], fields)

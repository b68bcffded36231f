"""The Python client for Quipu. Use `Quipu` in blocking code, and `AsyncQuipu` with asyncio."""

from ._blocking import Hold, Quipu
from ._client import AsyncQuipu
from ._errors import (
    HoldEnded,
    OutcomeUnknown,
    OutOfBounds,
    QuipuError,
    Unavailable,
    Unbooked,
    UnbookedError,
    WrongCluster,
)
from ._hold import AsyncHold
from ._results import (
    CounterInfo,
    Customer,
    CustomerKey,
    Grant,
    Granted,
    KeyWindows,
    PastWindow,
    Period,
    Revoked,
    Settlement,
    Window,
)

__all__ = [
    "AsyncHold",
    "AsyncQuipu",
    "CounterInfo",
    "Customer",
    "CustomerKey",
    "Grant",
    "Granted",
    "Hold",
    "HoldEnded",
    "KeyWindows",
    "OutOfBounds",
    "OutcomeUnknown",
    "PastWindow",
    "Period",
    "Quipu",
    "QuipuError",
    "Revoked",
    "Settlement",
    "Unavailable",
    "Unbooked",
    "UnbookedError",
    "Window",
    "WrongCluster",
]

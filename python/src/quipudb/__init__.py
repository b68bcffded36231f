"""The Python client for Quipu. Use `Quipu` in blocking code, and `AsyncQuipu` with asyncio."""

from ._asgi import ASGILimiter, header
from ._blocking import Hold, Pass, PlanCustomer, Plans, Quipu
from ._client import AsyncQuipu
from ._decision import Decision, Limit
from ._errors import (
    HoldEnded,
    OutcomeUnknown,
    OutOfBounds,
    QuipuError,
    Unavailable,
    Unbooked,
    UnbookedError,
    UnbookedPass,
    WrongCluster,
)
from ._hold import AsyncHold
from ._pass import AsyncPass
from ._plan_results import (
    CustomerLimit,
    CustomerLimits,
    PlanChange,
    PlanChanges,
    RefusedCount,
    Usage,
)
from ._plans import AsyncPlanCustomer, AsyncPlans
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
    "ASGILimiter",
    "AsyncHold",
    "AsyncPass",
    "AsyncPlanCustomer",
    "AsyncPlans",
    "AsyncQuipu",
    "CounterInfo",
    "Customer",
    "CustomerKey",
    "CustomerLimit",
    "CustomerLimits",
    "Decision",
    "Grant",
    "Granted",
    "Hold",
    "HoldEnded",
    "KeyWindows",
    "Limit",
    "OutOfBounds",
    "OutcomeUnknown",
    "Pass",
    "PastWindow",
    "Period",
    "PlanChange",
    "PlanChanges",
    "PlanCustomer",
    "Plans",
    "Quipu",
    "QuipuError",
    "RefusedCount",
    "Revoked",
    "Settlement",
    "Unavailable",
    "Unbooked",
    "UnbookedError",
    "UnbookedPass",
    "Usage",
    "Window",
    "WrongCluster",
    "header",
]

"""A decision, and the HTTP response that tells an end user about it.

The status, headers and body equal those of packages/core/src/decision-headers.ts, which names their standards.
"""

import math
from dataclasses import dataclass
from typing import Any, Literal

Verdict = Literal["ALLOWED", "WAIT", "PAY", "NEVER", "UNAVAILABLE"]
Refusal = Literal["WAIT", "PAY", "NEVER"]

STATUSES = {"ALLOWED": 200, "WAIT": 429, "NEVER": 429, "PAY": 402, "UNAVAILABLE": 503}
PROBLEM_TYPES = "https://iana.org/assignments/http-problem-types"
# The largest integer in a structured field (RFC 9651, section 3.3.1).
FIELD_INTEGER_MAX = 999_999_999_999_999


@dataclass(frozen=True)
class Limit:
    """The state of one limit. Durations are seconds."""

    name: str
    size: int | None
    """None if it is unlimited, like `left`."""
    left: int | None
    """For an allowance, what is left of its included part."""
    reset_after: float | None
    window: float | None
    credit: int | None
    """What an allowance could spend beyond `left`."""
    refusal: Refusal | None
    """Set if this limit refuses the request, or would if it were enforced."""
    is_enforced: bool
    is_shared: bool
    """True for a limit of all customers together. The response has neither its name nor its numbers."""

    @property
    def remaining(self) -> int | None:
        """What the customer can still use, including credit. None if it is unlimited."""
        return None if self.left is None else max(0, self.left) + max(0, self.credit or 0)


def limit_fields(row: list[Any]) -> tuple[str, Any, Any, float | None, float | None, Any, Any, bool, bool]:
    name, size, left, reset_ms, window_ms, credit, refusal, enforced, shared = row[:9]
    return name, size, left, seconds_of(reset_ms), seconds_of(window_ms), credit, refusal, bool(enforced), bool(shared)


def seconds_of(ms: int | None) -> float | None:
    return None if ms is None else ms / 1000


@dataclass(frozen=True)
class Decision:
    verdict: Verdict
    """WAIT: a retry can succeed later. PAY: only credit or another plan helps. NEVER: the request exceeds a limit."""
    plan: str | None = None
    """None if Quipu did not answer."""
    retry_after: float | None = None
    """The seconds after which a retry can succeed. Set only for WAIT."""
    limits: tuple[Limit, ...] = ()

    @property
    def allowed(self) -> bool:
        return self.verdict == "ALLOWED"

    @property
    def refused_by(self) -> list[Limit]:
        """The enforced limits that refused."""
        return [limit for limit in self.limits if limit.is_enforced and limit.refusal is not None]

    @property
    def status(self) -> int:
        """The HTTP status: 200, 429, 402 or 503."""
        return STATUSES[self.verdict]

    @property
    def headers(self) -> dict[str, str]:
        """`RateLimit`, `RateLimit-Policy` and `Retry-After`, as far as they apply."""
        own = [each for each in self.limits if each.is_enforced and not each.is_shared]
        shown = [each for each in own if each.size is not None and each.left is not None]
        headers = {}
        if shown:
            headers["RateLimit-Policy"] = ", ".join(
                item(each.name, q=each.size, w=None if each.window is None else max(1, each.window)) for each in shown
            )
            headers["RateLimit"] = ", ".join(item(each.name, r=each.remaining, t=each.reset_after) for each in shown)
        if self.verdict in ("WAIT", "UNAVAILABLE"):
            headers["Retry-After"] = str(self._retry_seconds)
        return headers

    @property
    def body(self) -> dict[str, Any] | None:
        """The problem document of a refusal (`application/problem+json`). None if the request is allowed."""
        if self.allowed:
            return None
        names = [limit.name for limit in self.refused_by if not limit.is_shared]
        which = f" ({', '.join(names)})" if names else ""
        retry = f"Retry in {self._retry_seconds} s."
        title, detail = {
            "WAIT": ("Limit reached", f"A limit is reached{which}. {retry}"),
            "NEVER": ("Request exceeds a limit", f"The request exceeds a limit{which}. Waiting will not help."),
            "PAY": ("Payment required", f"The allowance is used up{which}. Add credit or change the plan."),
            "UNAVAILABLE": ("Temporarily unavailable", f"Limits cannot be checked now. {retry}"),
        }[self.verdict]
        is_full = self.verdict == "WAIT" and not names
        if is_full:
            title, detail = "At capacity", f"The service is at capacity. {retry}"
        kind = "temporary-reduced-capacity" if is_full or self.verdict == "UNAVAILABLE" else "quota-exceeded"
        problem = {"type": f"{PROBLEM_TYPES}#{kind}", "title": title, "status": self.status, "detail": detail}
        return problem | {"violated-policies": names}

    @property
    def _retry_seconds(self) -> int:
        """At least a second, because a client would take 0 for an invitation to spin."""
        return max(1, math.ceil(self.retry_after or 0))


def item(name: str, **parameters: float | None) -> str:
    given = (
        f";{key}={min(math.ceil(value), FIELD_INTEGER_MAX)}" for key, value in parameters.items() if value is not None
    )
    return f'"{name}"{"".join(given)}'


def read_decision(reply: list[Any]) -> tuple[Decision, bool]:
    """Also returns whether the pass is open, so that it must be renewed and finished."""
    verdict, plan, is_open, retry_ms, *rows = reply
    limits = tuple([Limit(*limit_fields(row)) for row in rows])
    return Decision(verdict, plan, seconds_of(retry_ms), limits), bool(is_open)

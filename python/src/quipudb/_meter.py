"""What one pass has used of one meter, and how its estimate stays ahead of that."""

from typing import Literal

from ._decision import Decision

AMOUNT_MAX = 10**15


class Meter:
    """All amounts are totals since the admission, besides what that has booked."""

    def __init__(self, estimate: int = 0) -> None:
        self.first_estimate = self.estimate = self._last_step = estimate
        self.used = 0
        self.booked = 0
        """The highest total that the server has confirmed."""
        self.standing: Literal["unproven", "known", "unknown"] = "unproven"
        """Only the server knows the meters of the plans."""
        self.refusal: Decision | None = None
        """Set while all growth is refused."""
        self._offer: int | None = None
        """The total to ask for next, after a larger one was refused."""

    @property
    def is_low(self) -> bool:
        """True if a quarter of the last step is left. So an estimate that is about right costs no request."""
        return self.used > 0 and 4 * (self.estimate - self.used) <= self._last_step and self.estimate < AMOUNT_MAX

    @property
    def is_urgent(self) -> bool:
        """True if it cannot wait for the next regular report. After a refusal, it has to."""
        return self.is_low and self.refusal is None and self.standing != "unknown"

    @property
    def is_spent(self) -> bool:
        return self.refusal is not None and self.used >= self.estimate

    def wanted(self) -> int:
        """A step is at least half the usage, so a long job needs few of them, and holds little that others lack."""
        step = max(self.first_estimate, (self.used + 1) // 2)
        return self._offer or min(AMOUNT_MAX, max(self.used, self.estimate) + step)

    def note_growth(self, asked: int, decision: Decision) -> None:
        if decision.allowed:
            self.estimate, self._last_step = asked, asked - self.booked
            if self._offer is not None:
                # It has the rest, and stays low: so it learns that no more will come before it has used that up.
                self._last_step *= 4
            self._offer = self.refusal = None
            return
        room = min((limit.remaining or 0 for limit in decision.refused_by), default=0)
        offer = max(self.estimate, self.booked) + room
        # Each offer is lower than the last, so this ends even while other passes take what is left.
        self._offer, self.refusal = (offer, None) if room > 0 and offer < asked else (None, decision)

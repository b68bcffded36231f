"""What a client knows about one pass: which report is due when, and what an answer means. It does no I/O."""

import math
import secrets
import time
import weakref
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from ._decision import Decision
from ._errors import QuipuError, UnbookedPass
from ._meter import AMOUNT_MAX, Meter
from ._request import Word
from ._results import time_of

# After a crash, the slots and estimates of a pass return within this time.
LIFETIME_SECONDS = 10.0
# A pass is renewed this often in its lifetime, so that one renewal may fail.
RENEWALS_PER_LIFETIME = 3
# A process that dies loses at most the usage of this time.
REPORT_SECONDS = 1.0
IDLE_SECONDS = 600.0
# How long the last report is tried. A server remembers an id for an hour; the rest allows for clocks that differ.
GIVE_UP_SECONDS = 3300.0

Ending = Literal["FINISH", "CANCEL"]


@dataclass(frozen=True)
class Report:
    words: list[Word]
    totals: dict[str, int]
    growth: tuple[Meter, int] | None
    ending: Ending | None


class PassState:
    """The keeper's lock guards it. Times are values of `time.monotonic()`."""

    def __init__(
        self,
        prefix: str,
        customer: str,
        id: str,
        use: Mapping[str, int],
        per: Mapping[str, str],
        estimate: Mapping[str, int],
        seconds: float = LIFETIME_SECONDS,
        idle_seconds: float = IDLE_SECONDS,
    ) -> None:
        self.prefix, self.customer, self.id = prefix, customer, id
        self.key = f"{prefix}{{{customer}}}"
        self._use, self._per, self._estimate = dict(use), dict(per), dict(estimate)
        self._meters = {name: Meter(amount) for name, amount in estimate.items()}
        self._seconds, self._idle_seconds = seconds, idle_seconds
        self._began = self._used_at = time.monotonic()
        self.at_ms: int | None = None
        """The cluster's time at the admission."""
        self.handle: weakref.ref[object] | None = None
        self.is_open = False
        self.is_late = False
        """True while the server may not know the id."""
        self._may_need_no_finish = False
        self.is_left = False
        """True if nobody here will finish it. It reports what it has used, and is not renewed."""
        self.is_detached = False
        self.ending: Ending | None = None
        self.has_ended = False
        self.is_given_up = False
        self.is_named = False
        """True once its `error` has been logged."""
        self._is_probing = False
        """True once a report was invalid. Unproven meters then go one at a time, which finds the unknown ones."""
        self._unanswered = 0
        """The reports since the last decision that may have been booked."""
        self._earlier: dict[str, int] = {}
        """What was booked under earlier ids. The server's totals do not include it."""
        self.due = self._began + seconds / RENEWALS_PER_LIFETIME
        self.until = math.inf
        """When the client gives up reporting."""
        self.stop: Decision | QuipuError | None = None
        self.error: QuipuError | None = None
        """The first reason why some usage will never be booked."""

    def date(self, now_ms: int) -> None:
        self.at_ms = self._time_of_admission(now_ms)

    def _time_of_admission(self, now_ms: float) -> int:
        return int(now_ms - (time.monotonic() - self._began) * 1000)

    def admission(self) -> list[Word]:
        estimates = pairs("ESTIMATE", self._estimate)
        return ["Q.ADMIT", self.key, "ID", self.id, *self._lifetime(), *estimates, *self._origin()]

    def _lifetime(self) -> list[Word]:
        return ["FOR", math.ceil(self._seconds * 1000)]

    def _origin(self) -> list[Word]:
        at: list[Word] = [] if self.at_ms is None else ["AT", self.at_ms]
        return [*at, *pairs("USE", self._use), *pairs("PER", self._per)]

    def admit_late(self) -> None:
        """Its known amounts are booked even if the application never finishes it."""
        self.is_late, self.due, self._may_need_no_finish = True, 0, not self._estimate
        for meter in self._meters.values():
            meter.estimate = 0

    def sequel(self) -> "PassState":
        """Returns a pass for usage after the end of this one. It is late usage under a new id."""
        later = PassState(self.prefix, self.customer, new_id(), {}, self._per, {})
        later.is_late = True
        return later

    @property
    def totals(self) -> dict[str, int]:
        return {name: meter.used for name, meter in self._meters.items() if meter.used > 0}

    @property
    def _has_news(self) -> bool:
        return self.is_late or any(
            each.used > each.booked and each.standing != "unknown" for each in self._meters.values()
        )

    @property
    def needs_report(self) -> bool:
        if self.has_ended or self.is_given_up:
            return False
        return self.ending is not None or (self.is_open and not self.is_left) or self._has_news

    def add(self, amounts: Mapping[str, int]) -> None:
        now = self._used_at = time.monotonic()
        self.is_left, self.is_given_up, self.until = False, False, math.inf
        self.due = min(self.due, now + REPORT_SECONDS)
        for name, amount in amounts.items():
            meter = self._meters.get(name) or self._meters.setdefault(name, Meter())
            meter.used = min(AMOUNT_MAX, meter.used + amount)
            if meter.is_spent:
                self.stop = self.stop or meter.refusal
            elif meter.is_urgent and self.stop is None:
                self.due = now

    def raise_to(self, totals: Mapping[str, int]) -> None:
        for name, total in totals.items():
            meter = self._meters.setdefault(name, Meter())
            meter.used = max(meter.used, total)

    def end(self, ending: Ending) -> None:
        self.ending = self.ending or ending
        self.has_ended |= self.ending == "FINISH" and not (self.is_open or self._has_news)
        self.leave()

    def leave(self) -> None:
        self.is_left, self.is_given_up, self.until = True, False, time.monotonic() + GIVE_UP_SECONDS

    def leave_if_forgotten(self, now: float) -> bool:
        """It is left to lapse, because its end would shut out a process that has been given its id."""
        is_dropped = self.handle is None or self.handle() is None
        if self.is_left or not (is_dropped or now - self._used_at > self._idle_seconds):
            return False
        self.leave()
        if is_dropped and self._may_need_no_finish and not self.totals:
            # Only our own report opens such a pass, and it would keep its period from being final for a day.
            self.ending = "FINISH"
        return True

    def _under_this_id(self, totals: Mapping[str, int]) -> dict[str, int]:
        return {name: total - self._earlier.get(name, 0) for name, total in totals.items()}

    def report(self) -> Report:
        self._unanswered += 1
        meters = {name: meter for name, meter in self._meters.items() if meter.used > 0 and meter.standing != "unknown"}
        later = [name for name, meter in meters.items() if meter.standing == "unproven"][1:] if self._is_probing else []
        totals = {name: meter.used for name, meter in meters.items() if name not in later}
        ending = None if later else self.ending
        words: list[Word] = ["Q.REPORT", self.key, self.id]
        words += self._lifetime() if ending is None else [ending]
        words += [*pairs("TOTAL", self._under_this_id(totals)), *(self._origin() if self.is_late else [])]
        low = [name for name in totals if meters[name].is_low and not self.is_left and self.stop is None]
        if not low:
            return Report(words, totals, None, ending)
        # One meter grows at a time, because an answer does not say to which meter a limit belongs.
        name = min(low, key=lambda each: meters[each].refusal is not None)
        wanted = meters[name].wanted()
        words += pairs("ESTIMATE", self._under_this_id({name: wanted}))
        return Report(words, totals, (meters[name], wanted), ending)

    def note_answer(self, report: Report, decision: Decision, is_open: bool) -> None:
        self.is_open, self.is_late, self._unanswered = is_open, False, 0
        self.has_ended |= report.ending is not None
        for name, total in report.totals.items():
            meter = self._meters[name]
            meter.booked, meter.standing = max(meter.booked, total), "known"
        if report.growth is not None:
            meter, asked = report.growth
            meter.note_growth(asked, decision)
            self.stop = self.stop or (meter.refusal if meter.is_spent else None)
        if not self.is_left:
            is_urgent = self.stop is None and any(meter.is_urgent for meter in self._meters.values())
            wait = min(self._seconds / RENEWALS_PER_LIFETIME, REPORT_SECONDS if self._has_news else math.inf)
            self.due = time.monotonic() + (0 if is_urgent else wait)

    def note_error(self, report: Report, error: QuipuError) -> None:
        """Takes a definite error. A misspelled meter costs only its own usage."""
        suspects = [self._meters[name] for name in report.totals if self._meters[name].standing != "known"]
        self._unanswered -= 1
        is_forgotten = error.code == "NOHOLD" or error.fields.get("state") == "expired"
        was_admitted_here = self.at_ms is not None and not self.is_late and self.ending != "CANCEL"
        if is_forgotten and was_admitted_here and self._unanswered == 0:
            self._rename()
        elif error.code != "ERR" or not suspects:
            self.has_ended, self.stop, self.error = True, self.stop or error, self.error or error
        elif len(suspects) == 1:
            suspects[0].standing, self.error = "unknown", self.error or error
        else:
            self._is_probing = True

    def _rename(self) -> None:
        """The server has forgotten the id, as it does an hour after an admission that holds nothing.

        What it has not confirmed becomes late usage under a new one.
        """
        self.is_open = False
        if not self._has_news:
            self.has_ended = self.ending is not None
            return
        self.id, self._use, self.is_late = new_id(), {}, True
        self._began, self.at_ms, self.due = time.monotonic(), None, 0
        for name, meter in self._meters.items():
            self._earlier[name] = meter.estimate = meter.booked

    def unbooked(self, reason: object) -> UnbookedPass | None:
        """Returns what the server has not confirmed. None if that changes no bill."""
        is_cancel = self.ending == "CANCEL"
        if not (is_cancel or self.is_late or any(meter.used > meter.booked for meter in self._meters.values())):
            return None
        at = time_of(self._time_of_admission(time.time() * 1000) if self.at_ms is None else self.at_ms)
        action: Literal["finish", "cancel"] = "cancel" if is_cancel else "finish"
        totals = self._under_this_id(self.totals)
        return UnbookedPass(self.prefix, self.customer, self.id, action, at, self._use, self._per, totals, str(reason))


def new_id() -> str:
    return secrets.token_urlsafe(12)


def pairs(option: str, values: Mapping[str, Word]) -> list[Word]:
    return [word for name, value in values.items() for word in (option, name, value)]

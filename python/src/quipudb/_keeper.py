"""Looks after the passes of one client in one process: it renews them, and reports what their callers could not.

One thread with a blocking connection does it, also for asyncio, whose event loop may be busy or end with the caller's
task. It sends all reports that are due in one round trip.
"""

import atexit
import itertools
import os
import random
import threading
import time
from collections.abc import Awaitable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from ._cluster import PAUSE_MAX_SECONDS, TEMPORARY, Call, Cluster, is_outage
from ._decision import read_decision
from ._errors import OutcomeUnknown, QuipuError, UnbookedError, UnbookedPass, error_of
from ._io import ErrorReply, Io, finish
from ._pass_state import PassState, Report
from ._request import Request, encoded
from ._unfinished import CLOSE_SECONDS, logger

# The most passes whose usage waits for Quipu, and the most failed ones that are remembered. Others are only logged.
WAITING_MAX = 65_536
# Admissions that wait to be cancelled. They have their own queue, so that they never crowd out usage.
CANCELS_MAX = 16_384
# Few enough that neither side's socket buffer fills while the other is still sending.
REPORTS_PER_TRIP_MAX = 256
TICK_SECONDS = 0.05
# After a temporary refusal of one report.
RETRY_SECONDS = 0.25
# The thread stays this long without a pass, so that not every request starts one.
LINGER_SECONDS = 5.0
SWEEP_SECONDS = 1.0

Queue = dict[PassState, None]


class Keeper:
    def __init__(self, cluster: Cluster) -> None:
        self.lock = threading.RLock()
        """Reentrant, because the garbage collector may close a generator, and with it a pass, at any moment."""
        self._cluster = cluster
        self._pid = os.getpid()
        self._running: Queue = {}
        """Passes that the application still has. A pass is in at most one queue."""
        self._waiting: Queue = {}
        self._cancels: Queue = {}
        self._failed: list[UnbookedPass] = []
        self._has_thread = False
        self._is_closed = False
        self._swept_at = 0.0

    def place(self, state: PassState, has_caller: bool = False) -> None:
        """Moves a pass that has changed to its queue. Call it with the lock."""
        queue: Queue | None = self._waiting
        if not state.needs_report:
            queue = None
        elif has_caller or not state.is_left:
            queue = self._running
        elif state.ending == "CANCEL":
            queue = self._cancels
        if queue is not None and state in queue:
            return
        for each in (self._running, self._waiting, self._cancels):
            each.pop(state, None)
        if queue is None:
            return
        if queue is not self._running and len(queue) >= (CANCELS_MAX if queue is self._cancels else WAITING_MAX):
            self._give_up(state, f"{len(queue)} others are waiting already")
            return
        queue[state] = None
        self._start()

    def release(self, state: PassState) -> None:
        """Has the thread send what the pass still needs to."""
        with self.lock:
            state.due = 0
            self.place(state)

    async def send(self, state: PassState, call: Call) -> None:
        """Reports for a caller, who waits. The thread goes on if the call fails in an outage, or is cancelled."""
        try:
            with self.lock:
                state.due = call.deadline
                self.place(state, has_caller=True)
            while state.needs_report:
                request = OneReport(self, state)
                try:
                    reply = await call.send(request)
                except QuipuError as error:
                    if is_outage(error) or request.report is None:
                        raise
                    reply = error.__cause__ if isinstance(error, OutcomeUnknown) else error
                self.note(state, request, reply, has_caller=True)
        finally:
            self.release(state)

    def note(self, state: PassState, request: "OneReport", reply: Any, has_caller: bool = False) -> None:
        with self.lock:
            if state.has_ended or request.report is None:
                return
            if not isinstance(reply, QuipuError):
                state.note_answer(request.report, *read_decision(reply))
            elif reply.code in TEMPORARY:
                state.due = time.monotonic() + RETRY_SECONDS
            else:
                state.note_error(request.report, reply)
            if state.error is not None and not (has_caller or state.needs_report or state.is_named):
                state.is_named = True
                self._name(state, state.error)
            self.place(state, has_caller)

    def due(self) -> list[PassState]:
        now = time.monotonic()
        with self.lock:
            if now - self._swept_at > SWEEP_SECONDS:
                self._sweep(now)
            return list(itertools.islice((state for state in self._all() if state.due <= now), REPORTS_PER_TRIP_MAX))

    def _all(self) -> Iterator[PassState]:
        """The queues may change meanwhile."""
        return (state for queue in (self._running, self._waiting, self._cancels) for state in list(queue))

    def _sweep(self, now: float) -> None:
        self._swept_at = now
        for state in self._all():
            if now > state.until:
                self._drop(state, "Quipu was unavailable for too long")
            elif state.leave_if_forgotten(now):
                if state.is_open and state.ending is None:
                    logger.warning("pass %r of %r was not finished, so it lapses", state.id, state.key)
                self.release(state)

    def finish_all(self) -> None:
        with self.lock:
            for state in self._all():
                if not state.is_left:
                    state.stop = state.stop or QuipuError("HOLDENDED", "the client was closed")
                    state.end("FINISH")
                state.due = 0
                self.place(state, has_caller=state in self._running)

    async def close(self, io: Io, deadline: float) -> list[UnbookedPass]:
        """Waits for the reports after `finish_all`, gives up those that remain, and returns what is unbooked."""
        while self._is_busy() and time.monotonic() < deadline:
            await io.sleep(0.01)
        with self.lock:
            for state in self._all():
                self._drop(state, "the client was closed")
            unbooked, self._failed, self._is_closed = self._failed, [], True
        return unbooked

    def _is_busy(self) -> bool:
        return bool(self._running or self._waiting or self._cancels)

    def _drop(self, state: PassState, why: str) -> None:
        self._give_up(state, why)
        self.place(state)

    def _give_up(self, state: PassState, why: str) -> None:
        state.is_given_up = True
        self._name(state, why)

    def _name(self, state: PassState, why: object) -> None:
        if (unbooked := state.unbooked(why)) is not None:
            logger.error("%s may be unbooked: %s", unbooked, why, extra={"unbooked": unbooked})
            if len(self._failed) < WAITING_MAX:
                self._failed.append(unbooked)

    def _at_exit(self) -> None:
        if os.getpid() == self._pid:
            self.finish_all()
            if unbooked := finish(self.close(Io(), time.monotonic() + CLOSE_SECONDS)):
                logger.error("%s", UnbookedError([], unbooked).message)

    def _start(self) -> None:
        self._is_closed = False
        if not self._has_thread:
            # An interpreter that is exiting starts no threads.
            with suppress(RuntimeError):
                threading.Thread(target=self._work, name="quipudb-passes", daemon=True).start()
                self._has_thread = True
                atexit.register(self._at_exit)

    def _work(self) -> None:
        io, busy_at, last_error = Io(), time.monotonic(), ""
        while True:
            with self.lock:
                if self._is_busy():
                    busy_at = time.monotonic()
                elif self._is_closed or time.monotonic() - busy_at > LINGER_SECONDS:
                    self._has_thread = False
                    atexit.unregister(self._at_exit)
                    break
            reports, pause = DueReports(self), TICK_SECONDS
            try:
                if self.due():
                    finish(Call(self._cluster, io, 2 * self._cluster.attempt_timeout, is_patient=True).send(reports))
                    last_error = ""
            except Exception as error:  # noqa: BLE001 (there is no caller to raise it to, and the passes need the thread)
                if not last_error:
                    logger.warning("passes cannot report now, and keep trying: %s", error)
                last_error, pause = str(error), TICK_SECONDS if is_outage(error) else PAUSE_MAX_SECONDS
            if len(reports.sent) < REPORTS_PER_TRIP_MAX or last_error:
                finish(io.sleep(pause))
        finish(io.close())


class OneReport(Request):
    """The report that a pass needs at the moment of each attempt."""

    def __init__(self, keeper: Keeper, state: PassState) -> None:
        super().__init__()
        self.is_quick = True
        self.keeper, self.state = keeper, state
        self.report: Report | None = None

    @property
    def needs_time(self) -> bool:
        return self.state.is_late and self.state.at_ms is None

    def next_attempt(self, key_ms: int, cluster_ms: int) -> Sequence[bytes]:
        with self.keeper.lock:
            if self.needs_time:
                self.state.date(cluster_ms)
            self.report = self.state.report()
        return [encoded(word) for word in self.report.words]


class DueReports(Request):
    """The reports that are due at the moment of each attempt."""

    def __init__(self, keeper: Keeper) -> None:
        super().__init__()
        self.sent: list[OneReport] = []
        self._keeper = keeper
        self._commands: list[Sequence[bytes]] = []

    @property
    def needs_time(self) -> bool:
        return True

    def next_attempt(self, key_ms: int, cluster_ms: int) -> Sequence[bytes]:
        self.sent = [OneReport(self._keeper, state) for state in self._keeper.due()]
        # Replies come in order, so a shard that is away must not always hold up the same passes.
        random.shuffle(self.sent)
        self._commands = [each.next_attempt(key_ms, cluster_ms) for each in self.sent]
        return []

    def ask(self, io: Io, connection: Any, words: Sequence[bytes], deadline: float) -> Awaitable[Any]:
        return self._exchange(io, connection, deadline)

    async def _exchange(self, io: Io, connection: Any, deadline: float) -> None:
        refusals: list[Exception] = []

        def note(index: int, reply: Any) -> None:
            error = error_of(str(reply)) if isinstance(reply, ErrorReply) else None
            if error is not None and error.code in TEMPORARY:
                refusals.append(reply)
            self._keeper.note(self.sent[index].state, self.sent[index], error or reply)

        await io.ask_each(connection, self._commands, note, deadline)
        if refusals and len(refusals) == len(self.sent):
            # Another node may do better.
            raise refusals[0]

"""Work that goes on when its caller has stopped waiting: settlements, and the release of holds.

Threads with blocking connections do it, also for asyncio, whose event loop may end with the caller's task.
"""

import atexit
import logging
import os
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ._cluster import Call, Cluster, is_outage
from ._errors import HoldEnded, Unbooked, UnbookedError
from ._io import Io, finish

# A failover of five minutes, and one more to reconnect and catch up.
PATIENCE_SECONDS = 360.0
# How long `close` waits by default. Process managers commonly allow ten seconds for a shutdown.
CLOSE_SECONDS = 5.0
THREADS_MAX = 16
# The most jobs that wait for a thread, and the most failed ones that are remembered. Others are only logged.
JOBS_MAX = 65_536
# A job lets others have its thread after this many times `attempt_timeout`, because their shards may be available.
ATTEMPTS_PER_TURN = 3

logger = logging.getLogger("quipudb")


@dataclass(eq=False)
class Job:
    hold_id: str
    run: Callable[[Call], Awaitable[Any]]
    """It is run again from its start until it has an answer."""
    until: float
    settlement: Unbooked | None = None


class Unfinished:
    """The jobs of one client in one process."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._io = Io()
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._open: dict[str, list[Job]] = {}
        """By hold, the jobs in the foreground and in the background."""
        self._queue: deque[Job] = deque()
        self._threads = 0
        self._failed: dict[str, Unbooked] = {}
        """By hold, the settlements that failed in the background."""

    def is_booking(self, hold_id: str) -> bool:
        with self._lock:
            return any(job.settlement is not None for job in self._open.get(hold_id, []))

    async def run(self, job: Job, call: Call) -> Any:
        """Runs a job for its caller. It goes on in the background if the call times out early, or is cancelled."""
        self._add(job)
        try:
            result = await job.run(call)
        except BaseException as error:
            if not isinstance(error, Exception) or (is_outage(error) and call.deadline < job.until):
                self._enqueue(job)
            else:
                self._remove(job)
            raise
        self._succeeded(job)
        return result

    def start(self, job: Job) -> None:
        """Runs a job in the background."""
        self._add(job)
        self._enqueue(job)

    async def close(self, io: Io, deadline: float) -> list[Unbooked]:
        """Waits for the jobs, gives up those that remain, and returns the settlements that are unbooked."""
        while self._open and time.monotonic() < deadline:
            await io.sleep(0.01)
        with self._lock:
            for job in (job for jobs in self._open.values() for job in jobs):
                job.until = 0
                self._remember(job)
            unbooked = list(self._failed.values())
            self._open, self._failed = {}, {}
            self._queue.clear()
        return unbooked

    def _at_exit(self) -> None:
        if os.getpid() == self._pid and (unbooked := finish(self.close(self._io, time.monotonic() + CLOSE_SECONDS))):
            logger.error("%s", UnbookedError(unbooked).message)

    def _add(self, job: Job) -> None:
        with self._lock:
            self._open.setdefault(job.hold_id, []).append(job)

    def _remove(self, job: Job, has_failed: bool = False) -> None:
        with self._lock:
            jobs = self._open.get(job.hold_id, [])
            if job not in jobs:
                return
            if has_failed and len(self._failed) < JOBS_MAX:
                self._remember(job)
            jobs.remove(job)
            if not jobs:
                del self._open[job.hold_id]

    def _remember(self, job: Job) -> None:
        known = self._failed.get(job.hold_id)
        # A final settlement includes the parts.
        if job.settlement is not None and (known is None or known.is_part or not job.settlement.is_part):
            self._failed[job.hold_id] = job.settlement

    def _succeeded(self, job: Job) -> None:
        if job.settlement is not None and not job.settlement.is_part:
            self._failed.pop(job.hold_id, None)
        self._remove(job)

    def _fail(self, job: Job, why: object) -> None:
        if job.settlement is not None:
            logger.error("the settlement of %s may be unbooked: %s", job.settlement, why)
        self._remove(job, has_failed=True)

    def _enqueue(self, job: Job) -> None:
        if len(self._queue) >= JOBS_MAX:
            self._fail(job, f"{JOBS_MAX} others are waiting already")
            return
        with self._lock:
            self._queue.append(job)
            if self._threads == THREADS_MAX:
                return
            if self._threads == 0:
                atexit.register(self._at_exit)
            # An interpreter that is exiting starts no threads.
            with suppress(RuntimeError):
                threading.Thread(target=self._work, name="quipudb", daemon=True).start()
                self._threads += 1

    def _work(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._threads -= 1
                    if self._threads == 0:
                        atexit.unregister(self._at_exit)
                        finish(self._io.close())
                    return
                job = self._queue.popleft()
            self._take_turn(job)

    def _take_turn(self, job: Job) -> None:
        seconds = ATTEMPTS_PER_TURN * self._cluster.attempt_timeout
        try:
            finish(job.run(Call(self._cluster, self._io, seconds, is_patient=True)))
        except Exception as error:  # noqa: BLE001 (there is no caller to raise it to)
            refusal = error.__cause__ or error
            if is_outage(error) and time.monotonic() < job.until:
                self._queue.append(job)
            elif job.until == 0 or (isinstance(refusal, HoldEnded) and refusal.state == "settled"):
                self._remove(job)
            else:
                self._fail(job, error)
        else:
            self._succeeded(job)

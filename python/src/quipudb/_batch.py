"""The quick calls of one turn of an event loop, which share one write to one connection.

Replies come in order, so a call that waits, as for a shard without a leader, keeps back the replies behind it. A batch
that is late therefore lets its calls go on by themselves: each sends a copy on its own connection. A copy is a retry,
except that the original can still answer, so that two refusals leave no doubt.
"""

import asyncio
from collections.abc import Awaitable, Sequence
from typing import Any

from ._cluster import Cluster
from ._errors import QuipuError, error_of
from ._io import UNSENT, ErrorReply, Io, has_succeeded, seconds_until
from ._request import Request

# Beyond some dozens, a larger batch saves nothing, and its first call waits for its last.
CALLS_MAX = 128
# Far above a sync and a round trip within a region, and far below the deadline of an admission.
LATE_SECONDS_MIN = 0.1
LATE_SECONDS_MAX = 0.5


class Lateness:
    """Says when an attempt is late. If load makes all batches slow, copies would only add to it."""

    def __init__(self) -> None:
        self._seconds = LATE_SECONDS_MIN

    def note_batch(self, seconds: float) -> None:
        self._seconds = min(max(LATE_SECONDS_MIN, 3 * seconds), LATE_SECONDS_MAX)

    def seconds_for(self, deadline: float) -> float:
        """Leaves most of a short deadline to the copy."""
        return min(self._seconds, seconds_until(deadline) / 4)


class Seat:
    """One call in a batch."""

    def __init__(self, request: Request, deadline: float, woken: "asyncio.Future[None]") -> None:
        self.request = request
        self.deadline = deadline
        self.woken = woken
        """Done when the batch has ended or is late, and from then on when the outcome has come."""
        self.has_left = False
        self.words: Sequence[bytes] | None = None
        """Set when they are sent."""
        self.outcome: Any = UNSENT
        """The reply, or a `QuipuError`."""
        self.is_held_up = False
        """True if the batch became late while an earlier call had no reply."""

    def wake(self) -> None:
        if not self.woken.done():
            self.woken.set_result(None)


class Batch(Request):
    """To the cluster it is one request with one attempt. Each of its calls retries by itself."""

    def __init__(self, io: Io, cluster: Cluster, node: str, lateness: Lateness) -> None:
        super().__init__()
        self._io, self._cluster, self._node, self._lateness = io, cluster, node, lateness
        self._loop = asyncio.get_running_loop()
        self._seats: list[Seat] = []
        self._sent: list[Seat] = []
        self._commands: list[Sequence[bytes]] = []
        self._callers = 0
        self._is_late = False
        self._task: asyncio.Task[Any] | None = None
        self._loop.call_soon(self._start)

    def has_room(self, node: str) -> bool:
        return self._task is None and node == self._node and len(self._seats) < CALLS_MAX

    async def send(self, request: Request, deadline: float) -> Any:
        """Makes the first attempt of a request, as `Cluster.attempt` does. Returns `UNSENT` if it has made none."""
        seat = Seat(request, deadline, self._loop.create_future())
        has_old_time = request.needs_time
        self._seats.append(seat)
        self._callers += 1
        try:
            await seat.woken
            if seat.words is None:
                return UNSENT
            outcome = await self._go_on(seat, seat.words) if seat.outcome is UNSENT else seat.outcome
        finally:
            seat.has_left = True
            self._callers -= 1
            if self._callers == 0 and self._task is not None:
                self._task.cancel()
        if isinstance(outcome, QuipuError):
            raise self._cluster.note_refusal(request, outcome, False, has_old_time)
        return outcome

    def _start(self) -> None:
        deadlines = [seat.deadline for seat in self._seats]
        self._task = task = self._io.start(self._attempt(self, max(deadlines)))
        timer = self._loop.call_later(self._lateness.seconds_for(min(deadlines)), self._become_late)
        began = self._loop.time()
        task.add_done_callback(lambda _: self._end(task, timer, began))

    async def _attempt(self, request: Request, deadline: float) -> Any:
        async with self._io.turn(deadline, is_quick=True):
            return await self._cluster.attempt(self._io, self._node, request, deadline)

    @property
    def needs_time(self) -> bool:
        return any(seat.request.needs_time for seat in self._seats if not seat.has_left)

    def next_attempt(self, key_ms: int, cluster_ms: int) -> Sequence[bytes]:
        # A call that is awake has been cancelled, or goes on by itself.
        self._sent = [seat for seat in self._seats if not seat.woken.done()]
        for seat in self._sent:
            seat.request.is_brief &= self._cluster.has_brief_keys
            self._commands.append(seat.request.next_attempt(key_ms, cluster_ms))
        self.is_read = all(seat.request.is_read for seat in self._sent)
        return []

    def ask(self, io: Io, connection: Any, words: Sequence[bytes], deadline: float) -> Awaitable[Any]:
        for seat, command in zip(self._sent, self._commands):
            seat.words, seat.request.is_in_doubt = command, not seat.request.is_read
        return io.ask_each(connection, self._commands, self._note, deadline)

    def _note(self, index: int, reply: Any) -> None:
        seat = self._sent[index]
        seat.outcome = error_of(str(reply)) if isinstance(reply, ErrorReply) else reply
        if self._is_late:
            seat.wake()

    def _become_late(self) -> None:
        self._is_late = True
        for seat in [each for each in self._sent if each.outcome is UNSENT][1:]:
            seat.is_held_up = True
        for seat in self._seats:
            seat.wake()

    def _end(self, task: "asyncio.Task[Any]", timer: asyncio.TimerHandle, began: float) -> None:
        timer.cancel()
        if has_succeeded(task):
            self._lateness.note_batch(self._loop.time() - began)
        failure = None if task.cancelled() else task.exception()
        for seat in self._seats:
            if seat.words is not None and seat.outcome is UNSENT:
                seat.outcome = self._silence(failure)
            seat.wake()
        self._seats, self._sent = [], []

    def _silence(self, failure: BaseException | None = None) -> QuipuError:
        is_explained = isinstance(failure, QuipuError) and failure.code == "INDOUBT"
        return error_of(str(failure) if is_explained else f"INDOUBT {self._node} did not reply: timed out")

    async def _go_on(self, seat: Seat, words: Sequence[bytes]) -> Any:
        """Returns the outcome of a call that a late batch has sent. A refusal counts only once nothing is on its way."""
        request, copy = seat.request, Request(*words, is_read=seat.request.is_read)
        seat.woken = self._loop.create_future()
        copying = self._io.start(self._attempt(copy, seat.deadline)) if seat.is_held_up else None
        pending = {seat.woken} if copying is None else {seat.woken, copying}
        try:
            while pending:
                seconds = seconds_until(seat.deadline)
                done, pending = await asyncio.wait(pending, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
                if copying in done and not copying.cancelled() and copying.exception() is None:
                    if request.is_conclusive(copying.result()):
                        return copying.result()
                    copy.is_in_doubt = False
                if seat.outcome is not UNSENT:
                    is_reply = not isinstance(seat.outcome, QuipuError)
                    if not copy.is_in_doubt or (is_reply and request.is_conclusive(seat.outcome)):
                        return seat.outcome
                if not done:
                    break
            return self._silence()
        finally:
            if copying is not None:
                copying.cancel()

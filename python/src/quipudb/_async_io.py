"""Connections, pauses and waits for asyncio, and the choice of which calls share a connection."""

import asyncio
import math
import os
import time
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Coroutine,
    Iterator,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager, nullcontext
from typing import Any

from ._batch import Batch, Lateness
from ._cluster import Cluster
from ._io import UNSENT, ErrorReply, Io, Pool, has_succeeded, seconds_until
from ._request import Request, encoded
from ._stream import Stream

# Beyond this, the calls of an event loop wait for a connection.
CONNECTIONS_MAX = 128
# Calls share no connection for this long after a late one has failed. It spans the longest pause before its retry.
CALM_SECONDS = 1.0


class LoopPool(Pool):
    def __init__(self, keeper: AsyncGenerator[None, None]) -> None:
        super().__init__()
        self.keeper = keeper
        self.turns = asyncio.Semaphore(CONNECTIONS_MAX)
        self.batch: Batch | None = None
        """The latest one."""
        self.lateness = Lateness()
        self.quick_calls = 0
        """Those in progress, in batches or on their own connections."""
        self._late_calls = 0
        self._calm_at = -math.inf

    @property
    def should_share(self) -> bool:
        """False for a single caller, and while a shard may be away: its calls would hold up one batch after another."""
        return self.quick_calls > 0 and self._late_calls == 0 and time.monotonic() >= self._calm_at

    @contextmanager
    def watching(self, deadline: float) -> Iterator[None]:
        """Notices if an attempt that should be quick is late."""
        is_late = False

        def become_late() -> None:
            nonlocal is_late
            is_late = True
            self._late_calls += 1

        timer = asyncio.get_running_loop().call_later(self.lateness.seconds_for(deadline), become_late)
        self.quick_calls += 1
        try:
            yield
        except BaseException:
            if is_late:
                self._calm_at = time.monotonic() + CALM_SECONDS
            raise
        finally:
            timer.cancel()
            self.quick_calls -= 1
            self._late_calls -= is_late


class AsyncIo(Io):
    """Waits only with `asyncio.wait`, on tasks of its own: `wait_for` can swallow the caller's cancellation."""

    def __init__(self) -> None:
        self._loops: dict[tuple[int, asyncio.AbstractEventLoop], LoopPool] = {}
        # The event loop has only weak references to tasks.
        self._tasks: set[asyncio.Task[Any]] = set()

    async def pool(self) -> LoopPool:
        owner = (os.getpid(), asyncio.get_running_loop())
        if owner not in self._loops:
            self._forget_closed_loops()
            self._loops[owner] = LoopPool(self._keep(owner))
            await anext(self._loops[owner].keeper)
        return self._loops[owner]

    async def _keep(self, owner: tuple[int, asyncio.AbstractEventLoop]) -> AsyncGenerator[None, None]:
        """Closes the connections when their loop ends: `asyncio.run` closes the generators that are still open."""
        try:
            yield
        finally:
            if owner[0] == os.getpid() and owner in self._loops:
                await self._empty(self._loops.pop(owner))

    def _forget_closed_loops(self) -> None:
        """Leaves the sockets of loops that were closed abruptly to the garbage collector."""
        for pid, loop in list(self._loops):
            if pid == os.getpid() and loop.is_closed():
                self._loops.pop((pid, loop), None)

    def connection(self, is_tls: bool, **options: Any) -> Stream:
        return Stream(is_tls, options)

    def is_usable(self, connection: Stream) -> bool:
        return connection.is_usable

    async def ask(self, connection: Stream, *words: str | bytes, deadline: float = math.inf) -> Any:
        replies: list[Any] = []
        # As in redis-py, the first word may be several, such as "CONFIG GET".
        command = [*encoded(words[0]).split(), *map(encoded, words[1:])]
        await self.ask_each(connection, [command], replies.insert, deadline)
        if isinstance(replies[0], ErrorReply):
            raise replies.pop()
        return replies[0]

    async def ask_each(
        self, connection: Stream, commands: Sequence[Sequence[bytes]], note: Callable[[int, Any], None], deadline: float
    ) -> None:
        try:
            if connection.is_new:
                await self._connect(connection)
            await connection.exchange(commands, note, deadline)
        except BaseException:
            connection.close()
            raise

    async def _connect(self, connection: Stream) -> None:
        connecting = self.start(connection.connect())
        try:
            await self.wait(connecting, time.monotonic() + connection.silence_seconds)
            connecting.result()
        finally:
            connecting.cancel()

    async def disconnect(self, connection: Stream) -> None:
        connection.close()

    async def share(self, cluster: Cluster, node: str, request: Request, deadline: float) -> Any:
        pool = await self.pool()
        if not pool.should_share:
            return UNSENT
        if pool.batch is None or not pool.batch.has_room(node):
            pool.batch = Batch(self, cluster, node, pool.lateness)
        pool.quick_calls += 1
        try:
            return await pool.batch.send(request, deadline)
        finally:
            pool.quick_calls -= 1

    @asynccontextmanager
    async def turn(self, deadline: float, is_quick: bool) -> AsyncIterator[None]:
        pool = await self.pool()
        turns = pool.turns
        if turns.locked():
            waiting = self.start(turns.acquire())
            try:
                await self.wait(waiting, deadline)
            except BaseException:
                if not waiting.cancel() and has_succeeded(waiting):
                    turns.release()
                raise
        else:
            await turns.acquire()
        try:
            with pool.watching(deadline) if is_quick else nullcontext():
                yield
        finally:
            turns.release()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def start(self, work: Coroutine[Any, Any, Any]) -> Any:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        # Marks its exception as seen, because its caller may have left.
        task.add_done_callback(has_succeeded)
        return task

    async def wait(self, future: Any, deadline: float) -> None:
        done, _ = await asyncio.wait([future], timeout=seconds_until(deadline))
        if not done:
            raise TimeoutError("timed out")

"""Connections, pauses and waits with a deadline for blocking code. `_async_io.py` has all that differs for asyncio.

The client is written once, as coroutines. Those of `Io` block instead of suspending, so a call runs to its end
without an event loop. A deadline is a value of `time.monotonic()`, and a wait that reaches it raises `TimeoutError`.
"""

import asyncio
import functools
import math
import os
import threading
import time
from collections import defaultdict, deque
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterator,
    Sequence,
)
from concurrent import futures
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar, cast

import redis
import redis.connection

if TYPE_CHECKING:
    from ._cluster import Cluster
    from ._request import Request

T = TypeVar("T")

ErrorReply = redis.ResponseError
CONNECTION_ERRORS = (redis.RedisError, OSError)

# In place of a reply, for a request that is still to be sent.
UNSENT = object()


def finish(call: Awaitable[T]) -> T:
    """Runs a coroutine that blocks instead of suspending."""
    try:
        next(call.__await__())
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a blocking call has suspended")


def seconds_until(deadline: float) -> float:
    return min(max(0, deadline - time.monotonic()), threading.TIMEOUT_MAX)


def taken(items: deque[T]) -> Iterator[T]:
    """Removes and yields the latest items. Other threads may do the same."""
    with suppress(IndexError):
        while True:
            yield items.pop()


@functools.cache
def keeping_codes(parser: type) -> type:
    """Without its table of exceptions, a parser of redis-py leaves the code in the text of every error."""
    return type("Parser", (parser,), {"EXCEPTION_CLASSES": {}})


class TimedSocket:
    """A socket with a deadline. Its timeout alone would begin anew with each piece of a reply."""

    def __init__(self, socket: Any) -> None:
        self._socket = socket
        self._silence_seconds = socket.gettimeout()
        self.deadline = math.inf

    def __getattr__(self, name: str) -> Any:
        # With a timeout of 0, redis-py only looks whether something has arrived.
        if name in ("recv", "recv_into", "sendall") and self._socket.gettimeout() != 0:
            self._socket.settimeout(max(1e-6, min(self._silence_seconds, seconds_until(self.deadline))))
        return getattr(self._socket, name)


@functools.cache
def with_timed_socket(kind: Any) -> type:
    return type("Connection", (kind,), {"_connect": lambda self: TimedSocket(kind._connect(self))})


class Pool:
    """The unused connections of one process and event loop. No other may use them."""

    def __init__(self) -> None:
        self.idle: defaultdict[tuple[str | None, str], deque[Any]] = defaultdict(deque)
        """By cluster and node, because a successor must not use an older connection."""
        self.opening: defaultdict[str, deque[Any]] = defaultdict(deque)
        """By node, the futures of connections whose callers have stopped waiting. The next call continues the wait."""


class Io:
    """Blocks. It uses the plain connections of redis-py, whose clients would reconnect without checking the cluster."""

    def __init__(self) -> None:
        # A forked child keeps the pools of its parent, because a connection that is dropped is also closed.
        self._pools: dict[int, Pool] = {}

    async def pool(self) -> Pool:
        return self._pools.get(os.getpid()) or self._pools.setdefault(os.getpid(), Pool())

    def connection(self, is_tls: bool, **options: Any) -> Any:
        """Returns a connection that opens with its first command."""
        if int(redis.__version__.split(".")[0]) >= 5:
            options["protocol"] = 2
        kind = with_timed_socket(redis.connection.SSLConnection if is_tls else redis.connection.Connection)
        connection = kind(decode_responses=True, encoding_errors="surrogateescape", **options)
        # Only the connection knows the parser for its protocol: `DefaultParser` may be one for RESP3.
        connection.set_parser(keeping_codes(connection._parser.__class__))
        return connection

    def is_usable(self, connection: Any) -> bool:
        """False if the node has closed an idle connection. A change that is sent on it would be in doubt."""
        try:
            return not connection.can_read(0)
        except CONNECTION_ERRORS:
            return False

    async def ask(self, connection: Any, *words: str | bytes, deadline: float = math.inf) -> Any:
        """Returns the reply. Closes the connection if there is none, because it would be taken for the next one."""
        try:
            connection.connect()
            connection._sock.deadline = deadline
            connection.send_command(*words)
            return connection.read_response()
        except BaseException as error:
            if not isinstance(error, ErrorReply):
                await self.disconnect(connection)
            raise

    async def ask_each(
        self, connection: Any, commands: Sequence[Sequence[bytes]], note: Callable[[int, Any], None], deadline: float
    ) -> None:
        """Sends all commands at once, and notes each reply or `ErrorReply` as it arrives."""
        try:
            connection._sock.deadline = deadline
            connection.send_packed_command(connection.pack_commands(commands))
            for index in range(len(commands)):
                try:
                    reply = connection.read_response()
                except ErrorReply as refusal:
                    reply = refusal
                note(index, reply)
        except BaseException:
            await self.disconnect(connection)
            raise

    async def disconnect(self, connection: Any) -> None:
        with suppress(*CONNECTION_ERRORS):
            connection.disconnect()

    async def share(self, cluster: "Cluster", node: str, request: "Request", deadline: float) -> Any:
        """Makes the first attempt of a quick request together with those of other calls, or returns `UNSENT`."""
        return UNSENT

    @asynccontextmanager
    async def turn(self, deadline: float, is_quick: bool) -> AsyncIterator[None]:
        """Waits until the call may have a connection. Blocking code has at most one for each thread."""
        yield

    async def sleep(self, seconds: float) -> None:
        threading.Event().wait(seconds)

    def start(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Returns the future of `work`. It has its own thread, because nothing can interrupt the lookup of a name."""
        future: futures.Future[Any] = futures.Future()

        def run() -> None:
            try:
                future.set_result(finish(work))
            except Exception as error:  # noqa: BLE001 (the future passes it on)
                future.set_exception(error)

        try:
            threading.Thread(target=run, name="quipudb-connect", daemon=True).start()
        except RuntimeError:
            # An interpreter that is exiting starts no threads.
            run()
        return future

    async def wait(self, future: Any, deadline: float) -> None:
        """Waits until `future` is done. It goes on if the wait ends first."""
        if not futures.wait([future], seconds_until(deadline)).done:
            raise TimeoutError("timed out")

    async def close(self) -> None:
        await self._empty(await self.pool())

    async def _empty(self, pool: Pool) -> None:
        for opening in list(pool.opening.values()):
            for future in taken(opening):
                if has_succeeded(future):
                    await self.disconnect(future.result()[0])
                elif isinstance(future, asyncio.Task):
                    future.cancel()
        for idle in list(pool.idle.values()):
            for connection in taken(idle):
                await self.disconnect(connection)


def has_succeeded(future: Any) -> bool:
    return bool(future.done() and not future.cancelled() and future.exception() is None)

"""All that differs between blocking code and asyncio: connections, pauses and cancellation.

The client is written once, as coroutines. Those of `Io` block instead of suspending, so a call runs to its end
without an event loop.
"""

import asyncio
import functools
import time
from collections.abc import Coroutine
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import Any, TypeVar

import redis
import redis.asyncio.connection
import redis.connection

T = TypeVar("T")

ErrorReply = redis.ResponseError
CONNECTION_ERRORS = (redis.RedisError, OSError)

# Beyond this, calls wait for a connection. Blocking code has at most one for each thread.
CONNECTIONS_MAX = 128


@functools.cache
def keeping_codes(parser: type) -> type:
    """Without its table of exceptions, a parser of redis-py leaves the code in the text of every error."""
    return type("Parser", (parser,), {"EXCEPTION_CLASSES": {}})


class Io:
    """Blocks. It uses the plain connections of redis-py, whose clients would reconnect without checking the cluster."""

    _module: Any = redis.connection

    def __init__(self) -> None:
        self.turn: AbstractAsyncContextManager[None] = nullcontext()

    def connection(self, is_tls: bool, **options: Any) -> Any:
        """Returns a connection that opens with its first command."""
        if int(redis.__version__.split(".")[0]) >= 5:
            options["protocol"] = 2
        kind = self._module.SSLConnection if is_tls else self._module.Connection
        connection = kind(decode_responses=True, encoding_errors="surrogateescape", **options)
        # Only the connection knows the parser for its protocol: `DefaultParser` may be one for RESP3.
        connection.set_parser(keeping_codes(connection._parser.__class__))
        return connection

    async def ask(self, connection: Any, *words: str | bytes) -> Any:
        await self._result(connection.send_command(*words))
        return await self._result(connection.read_response())

    async def disconnect(self, connection: Any) -> None:
        with suppress(*CONNECTION_ERRORS):
            await self._result(connection.disconnect())

    async def _result(self, returned: Any) -> Any:
        return returned

    def lock(self) -> AbstractAsyncContextManager[None]:
        """Returns a lock that keeps shielded work in order."""
        return nullcontext()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def shield(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` to its end, even if the caller is cancelled."""
        return await work

    async def drain(self) -> None:
        """Waits for all shielded work."""


class AsyncIo(Io):
    _module = redis.asyncio.connection

    def __init__(self) -> None:
        super().__init__()
        self.turn = asyncio.Semaphore(CONNECTIONS_MAX)
        self._shielded: set[asyncio.Task[Any]] = set()

    async def _result(self, returned: Any) -> Any:
        return await returned

    def lock(self) -> AbstractAsyncContextManager[None]:
        return asyncio.Lock()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def shield(self, work: Coroutine[Any, Any, T]) -> T:
        task = asyncio.create_task(work)
        self._shielded.add(task)
        task.add_done_callback(self._shielded.discard)
        return await asyncio.shield(task)

    async def drain(self) -> None:
        if self._shielded:
            await asyncio.wait(self._shielded)

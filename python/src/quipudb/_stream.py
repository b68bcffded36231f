"""A connection for asyncio. It reads all replies that have arrived in one step, where redis-py awaits each line."""

import asyncio
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, cast

from ._io import ErrorReply, seconds_until

COMMON = {b"$-1": None, b"*-1": None, b":0": 0, b":1": 1}


def packed(commands: Sequence[Sequence[bytes]]) -> bytes:
    parts = []
    for words in commands:
        parts.append(b"*%d\r\n" % len(words))
        parts += [b"$%d\r\n%b\r\n" % (len(word), word) for word in words]
    return b"".join(parts)


class ReplyParser:
    """Turns RESP2 into the values that the blocking connections return. An error is an `ErrorReply`."""

    def __init__(self) -> None:
        self.replies: deque[Any] = deque()
        self._rest: list[bytes] = []
        """The pieces of the next line. They are joined only once, because it may be long."""
        self._bulk: list[bytes] = []
        self._bulk_left = 0
        """The bytes that the open bulk string still lacks, with its line end."""
        self._arrays: list[tuple[Any, int]] = [(self.replies, -1)]
        """The arrays that are open, with the number of items that each lacks. The innermost is the last."""

    def feed(self, data: bytes) -> None:
        """Raises `ValueError` if the data is not RESP2."""
        self._rest.append(data)
        if b"\n" not in data:
            return
        *lines, rest = b"".join(self._rest).split(b"\r\n")
        self._rest = [rest]
        items, left = self._arrays.pop()
        bulk_left = self._bulk_left
        value: Any
        for line in lines:
            if bulk_left:
                bulk_left -= len(line) + 2
                if bulk_left > 0:
                    self._bulk.append(line)
                    continue
                if bulk_left < 0:
                    raise ValueError("a string is longer than announced")
                if self._bulk:
                    line, self._bulk = b"\r\n".join([*self._bulk, line]), []
                value = line.decode("utf-8", "surrogateescape")
            elif line in COMMON:
                value = COMMON[line]
            elif (kind := line[:1]) == b":":
                value = int(line[1:])
            elif kind == b"$":
                bulk_left = int(line[1:]) + 2
                continue
            elif line == b"*0":
                value = []
            elif kind == b"*":
                self._arrays.append((items, left))
                items, left = [], int(line[1:])
                continue
            elif kind == b"+":
                value = line[1:].decode("utf-8", "surrogateescape")
            elif kind == b"-":
                value = ErrorReply(line[1:].decode("utf-8", "replace"))
            else:
                raise ValueError(f"a reply begins with {line[:40]!r}")
            items.append(value)
            while (left := left - 1) == 0:
                value, (items, left) = items, self._arrays.pop()
                items.append(value)
        self._arrays.append((items, left))
        self._bulk_left = bulk_left


def tls_context(options: dict[str, Any]) -> ssl.SSLContext:
    """Trusts what redis-py trusts with these options."""
    context = ssl.create_default_context()
    if options["ssl_ca_certs"]:
        context.load_verify_locations(options["ssl_ca_certs"])
    if options["ssl_certfile"]:
        context.load_cert_chain(options["ssl_certfile"], options["ssl_keyfile"])
    return context


class Stream(asyncio.Protocol):
    """Takes the options of a connection of redis-py. It serves one exchange at a time, and never reconnects."""

    def __init__(self, is_tls: bool, options: dict[str, Any]) -> None:
        self._is_tls = is_tls
        self._options = options
        self.silence_seconds: float = options["socket_timeout"]
        self._loop = asyncio.get_running_loop()
        self._parser = ReplyParser()
        self._transport: asyncio.Transport | None = None
        self._failure: str | None = None
        self._has_news: asyncio.Future[bool] | None = None

    @property
    def is_new(self) -> bool:
        return self._transport is None

    @property
    def is_usable(self) -> bool:
        return self._transport is not None and not self._transport.is_closing() and not self._parser.replies

    async def connect(self) -> None:
        options = self._options
        try:
            context = tls_context(options) if self._is_tls else None
            await self._loop.create_connection(lambda: self, options["host"], options["port"], ssl=context)
        except ValueError as error:
            raise ConnectionError(str(error)) from error

    async def exchange(
        self, commands: Sequence[Sequence[bytes]], note: Callable[[int, Any], None], deadline: float
    ) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(packed(commands))
        replies = self._parser.replies
        for index in range(len(commands)):
            while not replies:
                await self._wait(deadline)
            note(index, replies.popleft())

    async def _wait(self, deadline: float) -> None:
        if self._failure is not None:
            raise ConnectionError(self._failure)
        self._has_news = self._loop.create_future()
        timer = self._loop.call_later(min(self.silence_seconds, seconds_until(deadline)), self._wake, False)
        try:
            if not await self._has_news:
                raise TimeoutError("timed out")
        finally:
            timer.cancel()

    def _wake(self, has_news: bool) -> None:
        if self._has_news is not None and not self._has_news.done():
            self._has_news.set_result(has_news)

    def close(self, why: str = "the connection was closed") -> None:
        self._failure = self._failure or why
        self._wake(True)
        # An orderly end would wait for a node that may be silent.
        if self._transport is not None and not self._transport.is_closing():
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._failure is not None:
            self.close()

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed(data)
        except ValueError as error:
            self.close(f"it does not speak the Redis protocol: {error}")
        self._wake(True)

    def connection_lost(self, error: Exception | None) -> None:
        self._failure = self._failure or str(error or "the node has closed the connection")
        self._wake(True)

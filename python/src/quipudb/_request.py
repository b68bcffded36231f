"""One command through all its attempts: its idempotency key, and whether it may have been applied."""

import re
import secrets
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime, timedelta
from typing import Any

from ._errors import OutcomeUnknown
from ._io import Io
from ._results import EPOCH

Word = str | bytes | int | float

UUID7 = re.compile(r"[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[\da-f]{4}-[\da-f]{12}", re.IGNORECASE)

# A server remembers an idempotency key for at least ten minutes. The rest allows for clocks that differ.
KEY_KNOWN_MS = 360_000
BRIEF_MS = 600_000

# These neither wait nor search, and a copy that arrives after later calls undoes none of them.
QUICK = {
    *(b"INCRBY", b"GET", b"Q.AVAILABLE", b"Q.INFO", b"Q.GRANT", b"Q.REVOKE", b"Q.LIMITS"),
    *(b"Q.HOLD", b"Q.GROW", b"Q.EXTEND", b"Q.SETTLE", b"Q.RELEASE", b"Q.HOLDINFO"),
}
# A node closes the connection for a command that is far too large, which must cost no other call its reply.
QUICK_BYTES_MAX = 16_384


class Request:
    """A command that is safe to repeat as it is. `read` converts its reply."""

    def __init__(self, *words: Word, is_read: bool = False, read: Callable[[Any], Any] = lambda reply: reply) -> None:
        self.words = [encoded(word) for word in words]
        self.is_read = is_read
        self.is_quick = bool(words) and self.words[0] in QUICK and sum(map(len, self.words)) <= QUICK_BYTES_MAX
        """True if it may share a connection with other calls."""
        self.is_in_doubt = False
        """True if an attempt may have been applied, or still may be."""
        self.idempotency_key: str | None = None
        self.is_brief = False
        """True if the server may forget its idempotency key after ten minutes."""
        self._read = read

    @property
    def needs_time(self) -> bool:
        """True if the next attempt takes the time of the cluster."""
        return False

    def next_attempt(self, key_ms: int, cluster_ms: int) -> Sequence[bytes]:
        return self.words

    def ask(self, io: Io, connection: Any, words: Sequence[bytes], deadline: float) -> Awaitable[Any]:
        return io.ask(connection, *words, deadline=deadline)

    def is_conclusive(self, reply: Any) -> bool:
        """True if the reply holds even if another copy of the command arrives later."""
        return True

    def note_too_old(self) -> bool:
        """Notes that its key was refused as too old. True if it had this machine's date, which may be the cause."""
        return False

    def shows_wrong_date(self, cluster_ms: int) -> bool:
        """True if its key had this machine's date, and was refused as too old while it was new."""
        return False

    def result(self, reply: Any) -> Any:
        try:
            return self._read(reply)
        except Exception as cause:
            if self.is_read:
                raise
            raise self.unknown(f"its reply {reply!r} is invalid") from cause

    def unknown(self, why: str) -> OutcomeUnknown:
        error = OutcomeUnknown("INDOUBT", f"the change may have been made; {why}")
        error.idempotency_key = self.idempotency_key
        return error


class Once(Request):
    """A command under an idempotency key, with the time of its first attempt.

    So the server refuses a retry that comes after it has forgotten the key. The client's own keys are UUIDv7, which
    keep that time when the application retries with one.
    """

    def __init__(self, *words: Word, key: str | None = None, read: Callable[[Any], Any] = lambda reply: reply) -> None:
        super().__init__(*words, read=read)
        self.idempotency_key = self._given = key
        self._head = [] if key is None else [b"Q.ONCE", encoded(key)]
        self.is_quick &= key is None or len(self._head[1]) <= QUICK_BYTES_MAX
        self._cluster_ms: int | None = None
        """The cluster's time at the first attempt, while that may still replace this machine's date."""
        self._is_too_old = False
        self._has_own_time = key is not None and UUID7.fullmatch(str(key)) is not None

    @property
    def needs_time(self) -> bool:
        return self._is_too_old or not (self.is_in_doubt or self._has_own_time)

    def next_attempt(self, key_ms: int, cluster_ms: int) -> Sequence[bytes]:
        if self.needs_time and not self.is_in_doubt:
            self.idempotency_key = uuid7(key_ms) if self._given is None else self._given
            self._head = [b"Q.ONCE", encoded(self.idempotency_key), b"AT", encoded(key_ms)]
            self._cluster_ms = cluster_ms if key_ms < cluster_ms else None
        elif self._is_too_old:
            if self.shows_wrong_date(cluster_ms):
                self._head[-1] = encoded(cluster_ms)
            self._cluster_ms = None
        self._is_too_old = False
        return [*self._head, *([b"FOR", encoded(BRIEF_MS)] if self.is_brief else []), *self.words]

    def note_too_old(self) -> bool:
        self._is_too_old = self._cluster_ms is not None
        return self._is_too_old

    def shows_wrong_date(self, cluster_ms: int) -> bool:
        # So soon, the server would still know the key of an applied attempt. Later, a new time could apply it twice.
        # Only the cluster can tell how long it has been, because this machine may have been suspended.
        return self._is_too_old and self._cluster_ms is not None and abs(cluster_ms - self._cluster_ms) < KEY_KNOWN_MS


def uuid7(time_ms: int) -> str:
    """RFC 9562, section 5.7."""
    time, chance = f"{time_ms:012x}", secrets.token_hex(10)
    return f"{time[:8]}-{time[8:]}-7{chance[:3]}-{'89ab'[int(chance[3], 16) % 4]}{chance[4:7]}-{chance[8:]}"


def encoded(word: Word) -> bytes:
    if isinstance(word, str):
        return word.encode("utf-8", "surrogateescape")
    if isinstance(word, bytes):
        return word
    if isinstance(word, bool) or not isinstance(word, (int, float)):
        raise TypeError(f"expected a string, bytes or a number, not {word!r}")
    return str(word).encode()


def times(**given: datetime | None) -> list[Word]:
    words: list[Word] = []
    for name, time in given.items():
        if time is not None:
            if not isinstance(time, datetime):
                raise TypeError(f"`{name.lower()}` must be a datetime with a time zone, not {time!r}")
            if time.utcoffset() is None:
                raise ValueError(f"`{name.lower()}` needs a time zone, such as tzinfo=timezone.utc")
            words += [name, max(0, (time - EPOCH) // timedelta(milliseconds=1))]
    return words

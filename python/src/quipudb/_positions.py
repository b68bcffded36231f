"""Remembers how far the logs of a cluster in a datastore were, to notice that the datastore has gone back in time."""

import math
import re
import time

# The client asks for the positions after each write, up to so many times in a row, and then at this interval.
QUESTIONS_IN_A_ROW = 50
QUESTION_INTERVAL_SECONDS = 0.02


class Positions:
    """What a client has seen of one cluster."""

    def __init__(self) -> None:
        self.rewind: str | None = None
        """The evidence that the cluster has lost writes. It stays, because the logs soon grow past it again."""
        self._by_shard: dict[int, int] = {}
        self._used_until = -math.inf

    def question(self) -> list[str]:
        """Returns the command that a new connection sends."""
        seen = ",".join(f"{shard}:{position}" for shard, position in self._by_shard.items())
        return ["Q.POSITIONS", seen] if seen else ["Q.POSITIONS"]

    def may_ask(self) -> bool:
        """True if the client may ask again now. The call counts as a question."""
        now = time.monotonic()
        if self._used_until > now:
            return False
        earliest = now - QUESTIONS_IN_A_ROW * QUESTION_INTERVAL_SECONDS
        self._used_until = max(self._used_until, earliest) + QUESTION_INTERVAL_SECONDS
        return True

    def note(self, reply: object) -> None:
        """Takes a reply. A shard that it skips has ended. Later shards may just be unknown to that node."""
        told = {int(shard): int(position) for shard, position in re.findall(r"(\d+):(\d+)", str(reply))}
        before, last = self._by_shard, max(told, default=-1)
        later = {shard: position for shard, position in before.items() if shard > last}
        self._by_shard = later | {shard: max(position, before.get(shard, 0)) for shard, position in told.items()}

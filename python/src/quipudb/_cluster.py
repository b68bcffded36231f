"""Sends a command to the nodes of one cluster until it has an answer, or the time is over."""

import itertools
import os
import random
import re
import time
from collections import defaultdict, deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from ._errors import OutcomeUnknown, QuipuError, Unavailable, WrongCluster, error_of
from ._io import CONNECTION_ERRORS, ErrorReply, Io

Word = str | bytes | int | float

ADDRESS = re.compile(
    r"quipu(?P<tls>s)?://(?:(?P<user>[^:@]*):(?P<token>.*)@)?(?P<nodes>[^/?@]+)(?:/(?P<database>\d*))?(?:\?(?P<query>.*))?"
)
PARAMETER = re.compile(r"cluster=[\w-]+|acceptDataLoss=(?:true|false)")
LINEAGE = re.compile(r"id=(\S+) complete=(\S*) partial=(\S*) replaced=([01])")

# Another attempt may succeed. READONLY comes from a standby cluster, which may be promoted soon.
TEMPORARY = {"INDOUBT", "OVERLOADED", "NOQUORUM", "TRYAGAIN", "READONLY", "UNREACHABLE"}
# These refuse an attempt without looking up its idempotency key, so they say nothing about an earlier one.
UNDECIDED = {"NOAUTH", "NOPERM", "SERVERERROR", "IDEMPOTENCYEXPIRED"}
# Without an idempotency key, neither do these: the hold may have ended after an earlier attempt has booked a part.
ENDED = {"HOLDENDED", "NOHOLD", "GONE"}

PAUSE_FIRST_SECONDS = 0.01
PAUSE_MAX_SECONDS = 1.0
# A client that has never reached a node probably has a wrong address. This gives a starting server time to listen.
FIRST_CONTACT_SECONDS = 3.0
FIRST_CONTACT_ADVICE = " (the address needs the Redis protocol port, 7379 by default, and quipus:// for TLS)"


class Rejected(Exception):
    """A node is of no use to this client, so the command was not sent."""

    def __init__(self, error: QuipuError) -> None:
        self.error = error


class Cluster:
    def __init__(self, io: Io, address: str, timeout: float, attempt_timeout: float, tls: dict[str, str | None]):
        parts = ADDRESS.fullmatch(address)
        # The message does not quote the address, which may have a token.
        if parts is None or not all(PARAMETER.fullmatch(each) for each in (parts["query"] or "").split("&") if each):
            raise ValueError("expected an address such as quipu://user:token@host1:7379,host2:7379/0?cluster=ID")
        if any(tls.values()) and not parts["tls"]:
            raise ValueError("certificates require a quipus:// address")
        parameters = dict(parse_qsl(parts["query"] or ""))
        self.io = io
        self.id = parameters.get("cluster")
        self._accepts_data_loss = parameters.get("acceptDataLoss") == "true"
        hosts = [urlsplit(f"//{node}") for node in parts["nodes"].split(",")]
        self._nodes = {host.netloc: (host.hostname, host.port or 7379) for host in hosts}
        self.node = random.choice(list(self._nodes))
        self._timeout = timeout
        self._options: dict[str, Any] = {
            "is_tls": bool(parts["tls"]),
            "socket_timeout": attempt_timeout,
            "socket_connect_timeout": attempt_timeout,
            **({"ssl_cert_reqs": "required", "ssl_check_hostname": True, **tls} if parts["tls"] else {}),
        }
        self._greeting = [["SELECT", parts["database"]]] if parts["database"] else []
        if parts["token"]:
            self._greeting.insert(0, ["AUTH", *(unquote(each) for each in (parts["user"], parts["token"]) if each)])
        self._has_met = False
        # By process, cluster and node: neither a forked child nor a successor may use an older connection.
        self._idle: defaultdict[tuple[int, str | None, str], deque[Any]] = defaultdict(deque)

    async def send(self, words: Sequence[Word], *, is_read: bool = False, idempotency_key: str | None = None) -> Any:
        """Returns the reply. Without an idempotency key, the command itself must be safe to repeat."""
        command = [text_of(word) for word in words]
        if idempotency_key is not None:
            command = ["Q.ONCE", idempotency_key, *command]
        started, is_in_doubt = time.monotonic(), False
        rejected: set[str] = set()
        error: QuipuError = Unavailable("OVERLOADED", "all connections of this client were busy")
        for attempt in itertools.count(1):
            async with self.io.turn:
                if time.monotonic() - started > self._timeout:
                    break
                node = self.node
                try:
                    return await self._attempt(node, command)
                except Rejected as rejection:
                    error = rejection.error
                    rejected.add(node)
                    if len(rejected) == len(self._nodes):
                        break
                except QuipuError as failure:
                    error = failure
                    if error.code in UNDECIDED or (error.code in ENDED and idempotency_key is None):
                        break
                    if error.code not in TEMPORARY:
                        # An earlier attempt may have erased a part of a large customer.
                        if words[0] == "Q.ERASE":
                            break
                        raise
            is_in_doubt |= error.code == "INDOUBT" and not is_read
            self._leave(node)
            if not self._has_met and attempt >= len(self._nodes) and time.monotonic() - started > FIRST_CONTACT_SECONDS:
                break
            pause = min(PAUSE_FIRST_SECONDS * 2 ** min(attempt - 1, 10), PAUSE_MAX_SECONDS)
            await self.io.sleep(random.uniform(pause / 2, pause))
        if is_in_doubt:
            unknown = OutcomeUnknown("INDOUBT", f"the change may have been made; the last attempt failed with: {error}")
            unknown.idempotency_key = idempotency_key
            raise unknown from error
        raise Unavailable(error.code, error.message) if error.code in TEMPORARY else error

    def _leave(self, node: str) -> None:
        """Moves on to the next node, unless another call has done so."""
        if self.node == node:
            nodes = list(self._nodes)
            self.node = nodes[(nodes.index(node) + 1) % len(nodes)]

    async def _attempt(self, node: str, command: list[str | bytes]) -> Any:
        cluster_id = self.id
        try:
            connection = self._idle[os.getpid(), cluster_id, node].pop()
        except IndexError:
            connection, cluster_id = await self._connect(node)
        idle = self._idle[os.getpid(), cluster_id, node]
        try:
            reply = await self.io.ask(connection, *command)
        except ErrorReply as refusal:
            idle.append(connection)
            raise error_of(str(refusal)) from None
        except BaseException as cause:
            # Its reply may still come, and would be taken for that of the next command.
            await self.io.disconnect(connection)
            if not isinstance(cause, CONNECTION_ERRORS):
                raise
            await self._close(idle)
            raise QuipuError("INDOUBT", f"{node} did not reply: {cause}") from cause
        idle.append(connection)
        return reply

    async def _connect(self, node: str) -> tuple[Any, str]:
        """Returns a connection and the id of its cluster. A node of another cluster does not get the token."""
        host, port = self._nodes[node]
        connection = self.io.connection(host=host, port=port, **self._options)
        try:
            cluster_id = self._check(node, await self.io.ask(connection, "Q.LINEAGE"))
            self._has_met = True
            for words in self._greeting:
                await self.io.ask(connection, *words)
            return connection, cluster_id
        except BaseException as cause:
            await self.io.disconnect(connection)
            if isinstance(cause, ErrorReply):
                error = error_of(str(cause))
                error = QuipuError(error.code, f"{node} refused the connection: {error.message}")
                is_passing = error.code in TEMPORARY or "max number of clients" in error.message
                raise QuipuError("OVERLOADED", error.message) if is_passing else Rejected(error) from None
            if isinstance(cause, CONNECTION_ERRORS):
                advice = "" if self._has_met else FIRST_CONTACT_ADVICE
                raise QuipuError("UNREACHABLE", f"cannot connect to {node}{advice}: {cause}") from cause
            raise

    def _check(self, node: str, lineage: object) -> str:
        """Stays with the first cluster that it meets, and later follows only its successors. Returns the id."""
        match = LINEAGE.match(str(lineage))
        if match is None:
            raise Rejected(WrongCluster("WRONGCLUSTER", f"{node} did not identify its cluster"))
        id, complete, partial = match[1], match[2].split(","), match[3].split(",")
        if match[4] == "1":
            problem = "whose standby has taken over: connect to the new cluster"
        elif self.id in (None, id, *complete) or (self._accepts_data_loss and self.id in partial):
            self.id = id
            return id
        elif self.id in partial:
            problem = f"which may be missing writes from cluster {self.id}: to use it anyway, add ?acceptDataLoss=true"
        else:
            problem = f"but this client uses cluster {self.id}: correct the address, or restart the client"
        raise Rejected(WrongCluster("WRONGCLUSTER", f"{node} belongs to cluster {id}, {problem}"))

    async def close(self) -> None:
        await self.io.drain()
        for idle in list(self._idle.values()):
            await self._close(idle)

    async def _close(self, idle: deque[Any]) -> None:
        with suppress(IndexError):
            while True:
                await self.io.disconnect(idle.pop())


def text_of(word: Word) -> str | bytes:
    if isinstance(word, bool) or not isinstance(word, (str, bytes, int, float)):
        raise TypeError(f"expected a string, bytes or a number, not {word!r}")
    return word if isinstance(word, (str, bytes)) else str(word)

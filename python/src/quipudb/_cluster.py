"""Sends a command to the nodes of one cluster until it has an answer, or the time is over."""

import copy
import itertools
import math
import random
import re
import threading
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from ._errors import OutcomeUnknown, QuipuError, Unavailable, WrongCluster, error_of
from ._io import (
    CONNECTION_ERRORS,
    UNSENT,
    ErrorReply,
    Io,
    Pool,
    has_succeeded,
    seconds_until,
    taken,
)
from ._positions import Positions
from ._request import Request

ADDRESS = re.compile(
    r"quipu(?P<tls>s)?://(?:(?P<user>[^:@]*):(?P<token>.*)@)?(?P<nodes>[^/?@]+)(?:/(?P<database>\d*))?(?:\?(?P<query>.*))?"
)
PARAMETER = re.compile(r"cluster=[\w-]+|acceptDataLoss=(?:true|false)")
LINEAGE = re.compile(r"id=(\S+) complete=(\S*) partial=(\S*) replaced=([01])")

# Another attempt may succeed. READONLY comes from a standby cluster, which may be promoted soon.
TEMPORARY = {"INDOUBT", "OVERLOADED", "NOQUORUM", "LOADING", "TRYAGAIN", "READONLY", "UNREACHABLE"}

PAUSE_FIRST_SECONDS = 0.01
PAUSE_MAX_SECONDS = 1.0
# A client that has never reached a node probably has a wrong address. This gives a starting server time to listen.
FIRST_CONTACT_SECONDS = 3.0
FIRST_CONTACT_ADVICE = " (the address needs the Redis protocol port, 7379 by default, and quipus:// for TLS)"
# The client asks for the time of the cluster this often, because its own clock may drift.
CLOCK_AGE_MAX_SECONDS = 60.0


class Rejected(Exception):
    """A node is of no use to this client, so the command was not sent."""

    def __init__(self, error: QuipuError) -> None:
        self.error = error


def is_outage(error: BaseException) -> bool:
    """True if a call has failed only because no node could serve it in time."""
    return isinstance(error.__cause__ if isinstance(error, OutcomeUnknown) else error, Unavailable)


def checked_seconds(seconds: float, name: str = "timeout") -> float:
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(f"`{name}` must be a number of seconds, not {seconds!r}")
    if not seconds > 0:
        raise ValueError(f"`{name}` must be above 0, not {seconds}")
    return seconds


class Call:
    """Sends the requests of one call, within one deadline. One that `is_patient` also waits for its first contact."""

    def __init__(self, cluster: "Cluster", io: Io, seconds: float, is_patient: bool = False) -> None:
        self.cluster = cluster
        self.io = io
        self.seconds = checked_seconds(seconds)
        self.deadline = time.monotonic() + seconds
        self._first_contact_deadline = math.inf if is_patient else time.monotonic() + FIRST_CONTACT_SECONDS

    async def send(self, request: Request) -> Any:
        """Returns the result. An error is definite only if that of every attempt was."""
        try:
            reply = await self._retry(request)
        except QuipuError as error:
            # Even a refusal says nothing about an attempt that is still on its way.
            if request.is_in_doubt:
                raise request.unknown(f"the last attempt failed with: {error}") from error
            raise
        return request.result(reply)

    async def _retry(self, request: Request) -> Any:
        cluster = self.cluster
        rejected: set[str] = set()
        error: QuipuError | None = None
        for attempt in itertools.count(1):
            node, earlier = cluster.node, error
            try:
                if attempt == 1 and request.is_quick and not request.is_in_doubt:
                    reply = await self.io.share(cluster, node, request, self.deadline)
                    if reply is not UNSENT:
                        return reply
                async with self.io.turn(self.deadline, request.is_quick):
                    node = cluster.node
                    return await cluster.attempt(self.io, node, request, self.deadline)
            except TimeoutError:
                error = QuipuError("OVERLOADED", "all connections of this client were busy")
            except Rejected as rejection:
                error = rejection.error
                rejected.add(node)
                if len(rejected) == len(cluster.nodes):
                    raise error from None
                cluster.leave(node)
            except QuipuError as failure:
                error = failure
                if error.code not in TEMPORARY:
                    raise
                cluster.leave(node)
            if time.monotonic() >= self.deadline:
                # The deadline may have cut this attempt short, so the one before can be the real cause.
                before = "" if earlier is None or str(earlier) == str(error) else f"; before that: {earlier}"
                raise Unavailable(error.code, f"no answer within {self.seconds:g} s: {error.message}{before}")
            if (
                not cluster.has_met
                and attempt >= len(cluster.nodes)
                and time.monotonic() > self._first_contact_deadline
            ):
                raise Unavailable(error.code, error.message) if error.code in TEMPORARY else error
            pause = min(PAUSE_FIRST_SECONDS * 2 ** min(attempt - 1, 10), PAUSE_MAX_SECONDS)
            pause = random.uniform(pause / 2, pause)
            left = seconds_until(self.deadline)
            await self.io.sleep(min(pause, left))
            if pause >= left or time.monotonic() >= self.deadline:
                raise Unavailable(error.code, f"no answer within {self.seconds:g} s: {error.message}")

    async def wait_while(self, is_waiting: Callable[[], bool], why: str) -> None:
        while is_waiting():
            if time.monotonic() >= self.deadline:
                raise Unavailable("OVERLOADED", f"no answer within {self.seconds:g} s: {why}")
            await self.io.sleep(PAUSE_FIRST_SECONDS)


class Cluster:
    """What a client knows about its cluster. All its threads and event loops share it."""

    def __init__(self, address: str, attempt_timeout: float, tls: dict[str, str | None]):
        parts = ADDRESS.fullmatch(address)
        # The message does not quote the address, which may have a token.
        if parts is None or not all(PARAMETER.fullmatch(each) for each in (parts["query"] or "").split("&") if each):
            raise ValueError("expected an address such as quipu://user:token@host1:7379,host2:7379/0?cluster=ID")
        if any(tls.values()) and not parts["tls"]:
            raise ValueError("certificates require a quipus:// address")
        parameters = dict(parse_qsl(parts["query"] or ""))
        self.id = parameters.get("cluster")
        self._accepts_data_loss = parameters.get("acceptDataLoss") == "true"
        hosts = [urlsplit(f"//{node}") for node in parts["nodes"].split(",")]
        self.nodes = {host.netloc: (host.hostname, host.port or 7379) for host in hosts}
        self.node = random.choice(list(self.nodes))
        self.attempt_timeout = checked_seconds(attempt_timeout, "attempt_timeout")
        self._options: dict[str, Any] = {
            "is_tls": bool(parts["tls"]),
            "socket_timeout": attempt_timeout,
            "socket_connect_timeout": attempt_timeout,
            **({"ssl_cert_reqs": "required", "ssl_check_hostname": True, **tls} if parts["tls"] else {}),
        }
        self._greeting = [["SELECT", parts["database"]]] if parts["database"] else []
        if parts["token"]:
            self._greeting.insert(0, ["AUTH", *(unquote(each) for each in (parts["user"], parts["token"]) if each)])
        self.has_met = False
        self._positions = Positions()
        self._nodes_with_positions: set[str] = set()
        self._clock = (-math.inf, 0)
        """A monotonic time, and the time of the cluster at that moment in ms. This machine's date may be wrong."""
        self._trusts_date = True
        """False once a new idempotency key was refused because of this machine's date."""
        self.has_brief_keys = True
        """False once a node of version 1.0 has refused `Q.ONCE … FOR`."""

    def without_attempt_timeout(self, seconds: float) -> "Cluster":
        """Returns a copy whose connections wait for a reply as long as a call of `seconds` does."""
        patient = copy.copy(self)
        patient._options = self._options | {"socket_timeout": min(seconds, threading.TIMEOUT_MAX)}
        return patient

    def leave(self, node: str) -> None:
        """Moves on to the next node, unless another call has done so."""
        if self.node == node:
            nodes = list(self.nodes)
            self.node = nodes[(nodes.index(node) + 1) % len(nodes)]

    async def attempt(self, io: Io, node: str, request: Request, deadline: float) -> Any:
        """Sends the request to one node, and returns its reply."""
        self._refuse_if_rewound()
        pool = await io.pool()
        connection, cluster_id = await self._take(io, pool, node, deadline)
        idle = pool.idle[cluster_id, node]
        was_in_doubt, is_sent = request.is_in_doubt, False
        has_old_time = request.needs_time
        try:
            clock = self._clock
            if request.needs_time and time.monotonic() - clock[0] > CLOCK_AGE_MAX_SECONDS:
                seconds, microseconds = await io.ask(connection, "TIME", deadline=deadline)
                clock = self._clock = (time.monotonic(), int(seconds) * 1000 + int(microseconds) // 1000)
                has_old_time = False
            request.is_brief &= self.has_brief_keys
            words = request.next_attempt(*(self._key_times_ms(request, *clock) if request.needs_time else (0, 0)))
            request.is_in_doubt, is_sent = not request.is_read, True
            reply = await request.ask(io, connection, words, deadline)
        except ErrorReply as refusal:
            idle.append(connection)
            raise self.note_refusal(request, error_of(str(refusal)), was_in_doubt, has_old_time) from None
        except Exception as cause:
            for other in taken(idle):
                await io.disconnect(other)
            why = str(cause) or type(cause).__name__
            raise QuipuError("INDOUBT" if is_sent else "UNREACHABLE", f"{node} did not reply: {why}") from cause
        if request.is_read or await self._track(io, node, connection, deadline):
            idle.append(connection)
        return reply

    def note_refusal(self, request: Request, error: QuipuError, was_in_doubt: bool, has_old_time: bool) -> QuipuError:
        """Returns the error of an attempt that got `error`. It is temporary if the client can do better next time."""
        if error.code != "INDOUBT":
            request.is_in_doubt = was_in_doubt
        if request.is_brief and error.message.startswith("unknown command 'FOR'"):
            self.has_brief_keys = False
            return QuipuError("TRYAGAIN", error.message)
        if error.code == "IDEMPOTENCYEXPIRED" and (request.note_too_old() or has_old_time):
            # This machine's date may be behind, or its monotonic clock stood still while it was suspended.
            self._clock = (-math.inf, 0)
            return QuipuError("TRYAGAIN", error.message)
        return error

    def _key_times_ms(self, request: Request, read_at: float, read_ms: int) -> tuple[int, int]:
        """Returns the time for a new idempotency key, and the cluster's. The first is this machine's if that is earlier.

        A cluster whose time is ahead stops correcting all keys once it has seen one with its own time.
        """
        cluster_ms = read_ms + int((time.monotonic() - read_at) * 1000)
        if request.shows_wrong_date(cluster_ms):
            self._trusts_date = False
        return min(cluster_ms, int(time.time() * 1000)) if self._trusts_date else cluster_ms, cluster_ms

    async def _track(self, io: Io, node: str, connection: Any, deadline: float) -> bool:
        """Asks a node in a datastore how far a write has brought the logs. False if that has closed the connection."""
        positions = self._positions
        if node not in self._nodes_with_positions or not positions.may_ask():
            return True
        try:
            positions.note(await io.ask(connection, "Q.POSITIONS", deadline=deadline))
        except Exception as error:  # noqa: BLE001 (the write has its answer, whatever happens here)
            return isinstance(error, ErrorReply)
        return True

    async def _compare_positions(self, io: Io, node: str, connection: Any) -> None:
        """Ends the handshake with a node in a datastore, which must have everything that this client has seen."""
        positions = self._positions
        try:
            positions.note(await io.ask(connection, *positions.question()))
        except ErrorReply as refusal:
            error = error_of(str(refusal))
            if error.code != "REWOUND":
                raise
            if self._accepts_data_loss:
                self._positions = Positions()
            else:
                positions.rewind = error.message
        self._nodes_with_positions.add(node)

    def _refuse_if_rewound(self) -> None:
        if self._positions.rewind is not None:
            what = f"the datastore of cluster {self.id} went back in time: {self._positions.rewind}"
            advice = "Tell the operator. To use the cluster anyway, restart the client"
            raise Rejected(WrongCluster("WRONGCLUSTER", f"{what}. {advice}"))

    async def _take(self, io: Io, pool: Pool, node: str, deadline: float) -> tuple[Any, str | None]:
        """Returns an idle connection or a new one, and the id of its cluster."""
        cluster_id = self.id
        for connection in taken(pool.idle[cluster_id, node]):
            if io.is_usable(connection):
                return connection, cluster_id
            await io.disconnect(connection)
        for opening in taken(pool.opening[node]):
            if has_succeeded(opening):
                connection, cluster_id = opening.result()
                pool.idle[cluster_id, node].append(connection)
                return await self._take(io, pool, node, deadline)
            if not opening.done():
                break
        else:
            opening = io.start(self._connect(io, node))
        try:
            await io.wait(opening, deadline)
        except BaseException as cause:
            # Otherwise calls whose timeout is shorter than a handshake would never get a connection.
            pool.opening[node].append(opening)
            if isinstance(cause, TimeoutError):
                raise self._unreachable(node, "it has not answered yet") from None
            raise
        opened: tuple[Any, str] = opening.result()
        return opened

    def _unreachable(self, node: str, why: object) -> QuipuError:
        advice = "" if self.has_met else FIRST_CONTACT_ADVICE
        return QuipuError("UNREACHABLE", f"cannot connect to {node}{advice}: {why}")

    async def _connect(self, io: Io, node: str) -> tuple[Any, str]:
        """Returns a connection and the id of its cluster. A node of another cluster does not get the token."""
        host, port = self.nodes[node]
        connection = io.connection(host=host, port=port, **self._options)
        try:
            lineage = await io.ask(connection, "Q.LINEAGE")
            cluster_id = self._check(node, lineage)
            self.has_met = True
            for words in self._greeting:
                await io.ask(connection, *words)
            if " positions=1" in str(lineage):
                await self._compare_positions(io, node, connection)
            else:
                self._nodes_with_positions.discard(node)
            self._refuse_if_rewound()
            return connection, cluster_id
        except BaseException as cause:
            await io.disconnect(connection)
            if isinstance(cause, ErrorReply):
                error = error_of(str(cause))
                error = QuipuError(error.code, f"{node} refused the connection: {error.message}")
                is_passing = error.code in TEMPORARY or "max number of clients" in error.message
                raise QuipuError("OVERLOADED", error.message) if is_passing else Rejected(error) from None
            if isinstance(cause, CONNECTION_ERRORS):
                raise self._unreachable(node, cause) from cause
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
            if self.id != id:
                self._positions = Positions()
            self.id = id
            return id
        elif self.id in partial:
            problem = f"which may be missing writes from cluster {self.id}: to use it anyway, add ?acceptDataLoss=true"
        else:
            problem = f"but this client uses cluster {self.id}: correct the address, or restart the client"
        raise Rejected(WrongCluster("WRONGCLUSTER", f"{node} belongs to cluster {id}, {problem}"))

"""Adapter for a NATS JetStream key-value bucket or stream that is replicated on every node, using nats-py.

JetStream reads are not linearizable: a deposed stream leader still serves them from local state. Each read is therefore
confirmed by a conditional write of the same value. The option ``leader-reads`` skips that write. With ``direct-reads``,
any replica responds, which is the default for key-value clients.

The ``set`` model uses a plain stream with one subject per key. An add is an acknowledged publish. A read publishes a
marker and consumes the subject up to it, so it is never stale. A power loss can erase the stream itself, so a read
that finds no stream creates it again, and later reads show what is gone.

By default, JetStream syncs every two minutes, so a power loss on all nodes loses acknowledged messages. In 2.9.10, a
stream younger than that is lost entirely. If single nodes lose power first, the stream may never elect a leader, and
the run is *unknown*.
"""

import asyncio
import threading
import time
import uuid
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import closing, suppress
from functools import cache
from typing import Any, ClassVar

lazy import nats
lazy from nats.errors import Error, NoRespondersError
lazy from nats.js.api import KeyValueConfig
lazy from nats.js.errors import (
    APIError,
    KeyNotFoundError,
    KeyWrongLastSequenceError,
    NoStreamResponseError,
    NotFoundError,
)

from telegraft.harness.systems.adapters import executables
from telegraft.harness.systems.system import HOST, NotDone, Site, System
from telegraft.impl.runtime.extras import missing_extra

BUCKET = "tested"
STREAM = "sets"
MARKER = b"marker "

CONNECT_TIMEOUT_S = 0.9
TIMEOUT_S = 1.8

HEALTH_TIMEOUT_S = 0.5
"""A request that arrives before an election has ended is never answered, so the health check had better ask again."""

# JetStream's error codes.
NO_PEERS = 10005  # too few nodes are known for the replicas
NO_STREAM = 10059  # this node does not know the stream

PLACEMENT_TIMEOUT_S = 50.0
"""Nodes serve before JetStream can place replicas on all of them; that has taken more than 20 s."""


class Nats(System):
    name = "nats"
    ports = ("client", "route")
    models = ("cas-register", "register", "kv", "set")
    options: ClassVar[Mapping[str, str]] = {
        "leader-reads": "the stream leader serves reads without a confirming write, so they may be stale",
        "direct-reads": "any replica serves reads, which may be stale",
        "sync-always": "sync every write (NATS 2.10 or newer), not every two minutes",
    }
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "sync-always": "valid", "direct-reads": "invalid"}
    fault_s = (6.0, 10.0)
    max_value_bytes = 65_536
    keeps_startup_names = True  # it does not sync the name of its data directory
    _nodes = 0  # known after set_up

    @property
    def _stream_name(self) -> str:
        return STREAM if self.model == "set" else f"KV_{BUCKET}"

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        routes = ", ".join(
            f'"nats://{HOST}:{other.advertise["route"]}"' for node, other in site.sites.items() if node != site.node
        )
        sync = ", sync_interval: always" if self.is_on("sync-always") else ""
        server = f"""
server_name: n{site.node}
listen: "{HOST}:{site.bind["client"]}"
client_advertise: "{HOST}:{site.advertise["client"]}"
jetstream {{ store_dir: "data", max_file_store: 1GB{sync} }}
"""
        cluster = f"""
cluster {{
    name: tested
    listen: "{HOST}:{site.bind["route"]}"
    advertise: "{HOST}:{site.advertise["route"]}"
    routes: [{routes}]
}}
"""
        configuration = site.directory / "nats.conf"
        configuration.write_text(server + cluster if routes else server)  # JetStream refuses a cluster without routes
        return [[executables.find("nats-server", "/usr/sbin"), "--config", str(configuration)]]

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        """Return whether JetStream is up on every node and the stream, if it exists, has all replicas current."""
        for site in sites.values():
            with closing(Connection(site.bind["client"], HEALTH_TIMEOUT_S)) as connection:
                connection.run(connection.stream.account_info())
                replicas = self._replicas(connection)
        return replicas is None or sum(bool(replica.current) for replica in replicas) >= len(sites) - 1

    def _replicas(self, connection: Connection) -> list[Any] | None:
        """Return the follower replicas of the stream that stores the data, or None if it does not exist."""
        try:
            cluster = connection.run(connection.stream.stream_info(self._stream_name)).cluster
        except NotFoundError:
            return None
        return cluster.replicas or [] if cluster and cluster.leader else []

    def leader(self, sites: Mapping[int, Site]) -> int | None:
        if len(sites) == 1:
            return min(sites)
        for site in sites.values():
            with suppress(Exception), closing(Connection(site.bind["client"])) as connection:  # the node may be down
                if named := connection.run(connection.stream.stream_info(self._stream_name)).cluster.leader:
                    return int(named.removeprefix("n"))
        return None

    def set_up(self, sites: Mapping[int, Site]) -> None:
        self._nodes = len(sites)
        config = KeyValueConfig(bucket=BUCKET, replicas=len(sites), direct=self.is_on("direct-reads"))
        with closing(Connection(sites[min(sites)].bind["client"])) as connection:
            end_s = time.monotonic() + PLACEMENT_TIMEOUT_S
            while True:
                try:
                    if self.model == "set":
                        connection.run(_ensure_stream(connection, len(sites)))
                    else:
                        connection.run(connection.stream.create_key_value(config))
                    return
                except APIError as error:
                    if error.err_code != NO_PEERS or time.monotonic() > end_s:
                        raise
                time.sleep(0.3)

    def connect(self, site: Site) -> Any:
        connection = Connection(site.advertise["client"])
        try:
            if self.model != "set":
                connection.bucket = connection.run(connection.stream.key_value(BUCKET))
        except BaseException:
            connection.close()
            raise
        return connection

    def close(self, connection: Connection) -> None:
        connection.close()

    def ask(self, connection: Connection, f: str, key: str, value: Any) -> Any:
        confirms = not (self.is_on("leader-reads") or self.is_on("direct-reads"))
        try:
            if f == "add":
                connection.run(connection.stream.publish(f"{STREAM}.{key}", self.pad(value).encode()))
                return None
            if self.model == "set":
                bodies = connection.run(_read_set(connection, f"{STREAM}.{key}"))
                return [int(self.unpad(body)) for body in bodies]
            if f in ("read", "get"):
                text = self.unpad(_exchange(connection, key, {}, confirms=confirms))
                if f == "get":
                    return text
                return int(text) if text else None
            if f == "cas":
                old, new = map(self.pad, value)
                return _exchange(connection, key, {old: new}, confirms=confirms) == old
            connection.run(connection.bucket.put(key, self.pad(value).encode()))
        except (NoRespondersError, NoStreamResponseError) as error:  # no subscriber received the request
            if self.model == "set" and f == "read":
                connection.run(_ensure_stream(connection, self._nodes))
            raise NotDone("no responders") from error
        return None

    def missing(self) -> str:
        if not executables.find("nats-server", "/usr/sbin"):
            return "nats-server is not installed: `apt install nats-server` (2.10 or newer; its service need not run)"
        return missing_extra("systems", "nats")

    def version(self) -> str:
        return executables.version(executables.find("nats-server", "/usr/sbin"), "--version")


async def _ensure_stream(connection: Connection, replicas: int) -> None:
    try:
        await connection.stream.stream_info(STREAM)
    except NotFoundError:
        await connection.stream.add_stream(name=STREAM, subjects=[f"{STREAM}.*"], num_replicas=replicas)


async def _read_set(connection: Connection, subject: str) -> list[bytes]:
    """Return the messages that precede a new marker. Raise if a message is lost on its way from the stream."""
    marker = MARKER + uuid.uuid4().hex.encode()
    inbox = connection.client.new_inbox()
    await connection.stream.publish(subject, marker)
    subscription = await connection.client.subscribe(inbox)
    settings = {"ack_policy": "none", "mem_storage": True, "num_replicas": 1}
    await connection.stream.add_consumer(STREAM, deliver_subject=inbox, filter_subject=subject, **settings)
    bodies: list[bytes] = []
    while marker not in bodies[-1:]:
        message = await subscription.next_msg(TIMEOUT_S)
        bodies.append(message.data)
        if message.metadata.sequence.consumer != len(bodies):
            raise ConnectionError(f"delivery {len(bodies)} of the consumer did not arrive")
    await subscription.unsubscribe()  # after an error, the harness closes the connection
    return [body for body in bodies if not body.startswith(MARKER)]


def _read(connection: Connection, key: str) -> tuple[str, int]:
    """Return the value and its revision, which is 0 for a missing key."""
    try:
        entry = connection.run(connection.bucket.get(key))
    except KeyNotFoundError as error:
        if getattr(error.__context__, "err_code", None) == NO_STREAM:  # nats-py reports this as a missing key
            raise
        return "", 0
    return (entry.value or b"").decode(), entry.revision


def _exchange(connection: Connection, key: str, changes: Mapping[str, str], *, confirms: bool) -> str:
    """Return the key's current value. If ``changes`` maps that value to a new one, atomically store the new one."""
    while True:
        text, revision = _read(connection, key)
        if text not in changes and not confirms:
            return text
        try:
            connection.run(connection.bucket.update(key, changes.get(text, text).encode(), revision))
        except KeyWrongLastSequenceError:  # concurrent write: retry
            continue
        return text


class Connection:
    """A blocking wrapper for a nats-py connection. All instances share one asyncio loop in a thread."""

    def __init__(self, port: int, request_timeout_s: float = TIMEOUT_S) -> None:
        options: dict[str, Any] = {
            "allow_reconnect": False,
            "connect_timeout": CONNECT_TIMEOUT_S,
            "error_cb": _ignore_error,
        }
        # Even without `allow_reconnect`, the library would retry a node that is down until the call times out.
        options |= {"max_reconnect_attempts": 1, "reconnect_time_wait": 0}
        self.client = self.run(nats.connect(f"nats://{HOST}:{port}", **options))
        self.stream = self.client.jetstream(timeout=request_timeout_s)
        self.bucket: Any = None

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        future = asyncio.run_coroutine_threadsafe(coroutine, _loop())
        try:
            return future.result(TIMEOUT_S)
        finally:
            future.cancel()

    def close(self) -> None:
        self.run(self.client.close())


async def _ignore_error(error: Exception) -> None:
    """Ignore connection errors, which pending calls raise as well."""


def _log_unexpected(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Drop the errors of calls that have timed out: nats-py turns a cancellation into an error, which nobody awaits."""
    if not isinstance(context.get("exception"), Error):
        loop.default_exception_handler(context)


@cache
def _loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(_log_unexpected)
    threading.Thread(target=loop.run_forever, name="nats", daemon=True).start()
    return loop

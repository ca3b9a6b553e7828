"""One node as a process: puts its parts together, runs them until a signal or an error, and reports why it ends.

The process says that it is ready with one JSON line on standard output, after its log is recovered and both of its
addresses answer; all other output goes to standard error. SIGTERM and SIGINT end it in order: leadership is handed
over, clients' requests in progress are answered, then the node stops. Every mistake that an operator can make ends it
with one paragraph that names what is wrong and what to do, and exit status 2; a node that must stop because its disk
failed or Raft's rules were broken ends with 1.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import sqlite3
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

import structlog
import trio

from impl.api.auth.sessions import Callers
from impl.api.fast_path import QuickWay
from impl.api.rate_limiter import Attempts, writes_of_users
from impl.chat.node.node import ChatNode
from impl.chat.store.database import StateUnusable
from impl.chat.store.logical_state import UnusableEntry
from impl.chat.store.snapshots import SnapshotUnusable
from impl.http.counters import Traffic
from impl.http.https import Https
from impl.http.lazy_app import LateApplication
from impl.http.limits import REQUEST_TIMEOUT_S
from impl.http.server import CONNECTIONS_MAX, REFUSALS_MAX, STREAMS_MAX, CannotListen, serve
from impl.raft import ProtocolViolation
from impl.runtime import event_loop
from impl.runtime.checksum import HOW_TO_BE_FAST, slowness
from impl.runtime.config import ConfigError, NodeConfig, is_loopback, load_config
from impl.runtime.file_limit import OWN_FILES, open_file_limit
from impl.runtime.log_config import configure_logging
from impl.runtime.output import OUT, explain
from impl.storage.disk import RealDisk
from impl.storage.errors import DiskFull, SnapshotMissing, StorageError, StorageFailed
from impl.transport.peer_tls import PeerSecurity, peer_security
from impl.transport.tcp import AddressUnusable, TcpNetwork
from impl.transport.tls.certificates import CertificateFiles, CertificateUnusable

if TYPE_CHECKING:
    from starlette.applications import Starlette

log = structlog.get_logger()

HAND_OVER_ELECTION_TIMEOUTS = 7
"""Election timeouts in which another node can take over the leadership at an orderly end."""

GARBAGE_THRESHOLDS = (50_000, 50, 100)
"""Thresholds of Python's garbage collector: objects, and then passes over the younger ones, between searches for
cycles. Requests leave almost no cycles. With Python's default of 700 objects a busy node searches all the time, which
takes a tenth of its work and causes delays of some ms. 50,000 objects hold a few MB."""

MENDABLE = (
    ConfigError,
    CertificateUnusable,
    StorageError,
    AddressUnusable,
    CannotListen,
    SnapshotUnusable,
    StateUnusable,
)
"""Errors that the operator can correct; nothing was lost."""

STOPPING = (StorageFailed, DiskFull, SnapshotMissing, ProtocolViolation, UnusableEntry, sqlite3.Error)
"""Errors after which the node cannot continue: its disk failed, or its state is known to be wrong."""


class SteadyClock:
    """Unix time in milliseconds: the machine's clock at the start of the process, advanced by the monotonic clock.

    Stamps decide when answers to transactions expire. A clock that is set forward by a day under a running leader must
    not make the service forget its answers of a second ago. So a running node does not read the machine's clock again.
    """

    def __init__(
        self, wall_ns: Callable[[], int] = time.time_ns, monotonic_ns: Callable[[], int] = time.monotonic_ns
    ) -> None:
        self._monotonic_ns = monotonic_ns
        self._offset_ns = wall_ns() - monotonic_ns()

    def __call__(self) -> int:
        return (self._offset_ns + self._monotonic_ns()) // 1_000_000


def provide_for_open_files(wanted: int = CONNECTIONS_MAX + STREAMS_MAX + REFUSALS_MAX + OWN_FILES) -> None:
    """Raise the limit on open files to the number that a node with all its clients needs, and log a warning if that is
    refused."""
    limit = open_file_limit(wanted)
    if limit < wanted:
        log.warning(
            "the limit on open files is too low for all clients",
            limit=limit,
            needed=wanted,
            do=f"raise the hard limit (`ulimit -Hn {wanted}`, LimitNOFILE= of systemd), and start the node again",
        )


def say_if_checksums_are_slow() -> None:
    """Log slow checksums as an error: a node of a busy group falls behind with them."""
    if problem := slowness():
        log.error(problem, do=HOW_TO_BE_FAST)


def hand_over_timeout_s(config: NodeConfig) -> float:
    """The time that a leader that has been told to end waits for another node to take over."""
    return HAND_OVER_ELECTION_TIMEOUTS * config.election_ticks * config.tick_ms / 1000


def https(config: NodeConfig) -> Https | None:
    """TLS for clients; None: plain HTTP. Raises ``CertificateUnusable``."""
    if config.http_certificate is None:
        return None
    return Https(CertificateFiles(config.http_certificate, config.http_key), allow_plain=config.http_allow_plain)


async def watch_certificates(
    *secured: PeerSecurity | Https | None, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Use new certificates as soon as they appear, until cancelled. SIGHUP, which programs that renew certificates
    send, makes the node check at once, and does not end it."""
    async with trio.open_nursery() as nursery:
        certificates = [one.certificates for one in secured if one is not None]
        for each in certificates:
            nursery.start_soon(each.watch)
        with trio.open_signal_receiver(signal.SIGHUP) as signals:
            task_status.started()
            async for _ in signals:
                for each in certificates:
                    await trio.to_thread.run_sync(each.look, abandon_on_cancel=True)


def days_of_certificates(*secured: PeerSecurity | Https | None) -> int | None:
    """The days until the first certificate expires; None if there is none."""
    days = [one.certificates.expiry.days() for one in secured if one is not None]
    return min((left for left in days if left is not None), default=None)


def say_what_is_in_clear(config: NodeConfig) -> None:
    """Log a warning for each port at which others than this machine can talk in clear."""
    for who, address, certificate, allow_plain in (
        ("peers", config.peer, config.peer_certificate, config.peer_allow_plain),
        ("clients", config.http, config.http_certificate, config.http_allow_plain),
    ):
        if (certificate is None or allow_plain) and not is_loopback(address):
            log.warning(
                f"{who} can talk in clear on an address that others can reach",
                address=address,
                do="keep the port in a network of the nodes' own, or use TLS: see docs/operating.md",
            )


def make_application(
    node: ChatNode, callers: Callers, network: TcpNetwork, traffic: Traffic, writes: Attempts | None = None
) -> Starlette:
    """The HTTP API of a node, with its metrics."""
    from impl.api.app import create_app  # with the next one, a fifth of all that a node imports
    from impl.api.metrics import metrics_of

    return create_app(
        node,
        callers=callers,
        writes=writes,
        cluster=node,
        metrics=metrics_of(node.statistics, network.statistics, node.status, traffic.statistics),
        allowed_origins=node.config.allowed_origins,
        proxies=node.config.proxies,
    )


async def run_node(config: NodeConfig, node_class: type[ChatNode] = ChatNode) -> None:
    """Run a node on the real disk, network and clock until cancelled or told to stop by a signal."""
    secure_peers, secure_clients = peer_security(config), https(config)
    random = Random()  # seeded by the system: real nodes must not draw the same election timeouts
    node = node_class(config, RealDisk(), random, SteadyClock())
    node.certificate_days = partial(days_of_certificates, secure_peers, secure_clients)
    network = node.raft.tcp_network(random, secure_peers)
    traffic = Traffic()
    callers = Callers(node, request_timeout_s=REQUEST_TIMEOUT_S)
    writes = writes_of_users(config.user_writes_per_s)
    app = LateApplication(partial(make_application, node, callers, network, traffic, writes))
    async with trio.open_nursery() as nursery:
        event_loop.install()
        await nursery.start(node.run, network)
        await nursery.start(network.run)
        if secure_peers is not None or secure_clients is not None:
            await nursery.start(watch_certificates, secure_peers, secure_clients)
        shutdown = trio.Event()
        async with trio.open_nursery() as front:
            await front.start(
                partial(
                    serve,
                    app,
                    config.http,
                    quick=QuickWay(node, callers=callers, writes=writes),
                    https=secure_clients,
                    shutdown=shutdown,
                    traffic=traffic,
                )
            )
            with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
                _say_ready(config)
                front.start_soon(_complete, app)
                await anext(aiter(signals))
                await node.hand_over(hand_over_timeout_s(config))
            shutdown.set()
        nursery.cancel_scope.cancel()


def _say_ready(config: NodeConfig) -> None:
    ready = {
        "event": "ready",
        "node_id": config.node_id,
        "http": config.http,
        "peer": config.peer,
        "pid": os.getpid(),
    }
    OUT.say(json.dumps(ready))
    gc.freeze()  # what is there now stays: looking through all of it would stop the node for 50 ms and more
    gc.set_threshold(*GARBAGE_THRESHOLDS)


async def _complete(app: LateApplication) -> None:
    await app.build()
    gc.freeze()


def main(config_path: Path, *, node_class: type[ChatNode] = ChatNode) -> int:
    """Run the node that a configuration file describes, to its end. Returns the exit status."""
    configure_logging()
    try:
        config = load_config(config_path)
        structlog.contextvars.bind_contextvars(node=config.node_id)
        provide_for_open_files()
        say_if_checksums_are_slow()
        say_what_is_in_clear(config)
        trio.run(run_node, config, node_class)
    except BaseException as raised:
        return explain(raised, MENDABLE, STOPPING)
    return 0

"""Assembles a node and runs it as a process until a signal or an error.

Once the log is recovered and both ports are listening, the process prints one JSON line to standard output. All other
output goes to standard error. SIGTERM and SIGINT shut it down gracefully: it transfers leadership, finishes open
requests and stops. Operator errors exit with status 2 and an explanation; disk failures and Raft invariant violations
exit with status 1.
"""

import gc
import json
import os
import shlex
import signal
import sqlite3
import sys
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

import structlog
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth.sessions import Authenticator
from telegraft.impl.api.preloader import Preloader
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.chat.node.node import ACTIVE_USER_KIND, ChatNode
from telegraft.impl.chat.store.database import StateUnusable
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.chat.store.snapshots import SnapshotUnusable
from telegraft.impl.cli.node.bootstrap import format_if_empty
from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.cli.path_limits import check_paths, long_path_problem
from telegraft.impl.http.application import Application
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.http.https import Https
from telegraft.impl.http.server import CannotListen, serve
from telegraft.impl.node.alarms import FENCED
from telegraft.impl.node.environment import Environment
from telegraft.impl.raft import ProtocolViolation
from telegraft.impl.runtime import event_loop
from telegraft.impl.runtime.checksum import SLOW_CHECKSUM_ADVICE, slow_checksum_warning
from telegraft.impl.runtime.config import ConfigError, NodeConfig, load_config
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.runtime.log_config import configure_logging, load_traceback_modules
from telegraft.impl.runtime.output import OUT, report_errors
from telegraft.impl.runtime.processes.file_limit import RESERVED_FILES, open_file_limit
from telegraft.impl.runtime.processes.hand_over import hand_over_timeout_s
from telegraft.impl.runtime.processes.huge_pages import use_huge_pages_soon
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import DiskFull, SnapshotMissing, StorageError, StorageFailed
from telegraft.impl.transport.peer_tls import PeerSecurity, peer_security
from telegraft.impl.transport.plaintext import check_encryption, option_source
from telegraft.impl.transport.tcp import AddressUnusable, TcpNetwork
from telegraft.impl.transport.tls.certificates import CertificateFiles
from telegraft.impl.transport.tls.errors import CertificateUnusable
from telegraft.impl.ui.web import static_files
lazy from telegraft.impl.api.metrics import metrics_of  # takes 30 ms, so it waits for the first scrape

log = structlog.get_logger()

GARBAGE_THRESHOLDS = (50_000, 50, 100)
"""Arguments for ``gc.set_threshold``. Requests create almost no cycles, yet at the default of 700 objects a busy node
spends a tenth of its time collecting, with pauses of several ms. 50,000 objects take a few MB, as long as no cycle
holds a buffer (``telegraft.impl.node.service.detached``)."""

SWITCH_INTERVAL_S = 0.0005
"""How long a thread may keep the GIL while another waits for it. A request releases the GIL dozens of times, in system
calls and SQL statements. At the default of 5 ms, one thread that computes would thus add over 100 ms to it."""

OPERATOR_ERRORS = (
    ConfigError,
    CertificateUnusable,
    StorageError,
    AddressUnusable,
    CannotListen,
    SnapshotUnusable,
    StateUnusable,
)
"""Errors that the operator can correct without data loss."""

FATAL_ERRORS = (StorageFailed, DiskFull, SnapshotMissing, ProtocolViolation, UnusableEntry, sqlite3.Error)
"""Fatal errors: the disk failed, or the node's state is known to be wrong."""


MAX_SOCKETS = DEFAULT_LIMITS.connections_max + DEFAULT_LIMITS.streams_max + DEFAULT_LIMITS.refusals_max
"""The most client connections that are open at once."""


def raise_open_file_limit(wanted: int = MAX_SOCKETS + RESERVED_FILES) -> None:
    """Raise the open-file limit to ``wanted``, and log a warning if that fails."""
    limit = open_file_limit(wanted)
    if limit < wanted:
        log.warning(
            "the limit on open files is too low for all clients",
            limit=limit,
            needed=wanted,
            do=f"raise the hard limit (`ulimit -Hn {wanted}`, LimitNOFILE= of systemd), and start the node again",
        )


def warn_about_slow_checksums() -> None:
    """Log an error if the checksum implementation is too slow for a busy cluster."""
    if problem := slow_checksum_warning():
        log.error(problem, do=SLOW_CHECKSUM_ADVICE)


def https(config: NodeConfig) -> Https | None:
    """Return the TLS settings for clients, or None for plain HTTP. Raises ``CertificateUnusable``."""
    if config.http_certificate is None:
        return None
    return Https(CertificateFiles(config.http_certificate, config.http_key), allow_plain=config.http_allow_plain)


async def watch_certificates(
    environment: Environment,
    *secured: PeerSecurity | Https | None,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Background task: reload certificates when they change, and immediately on SIGHUP."""
    async with trio.open_nursery() as nursery:
        certificates = [one.certificates for one in secured if one is not None]
        for each in certificates:
            nursery.start_soon(each.watch, environment.detached_thread, environment.wall_clock_s)
        with environment.signals(signal.SIGHUP) as signals:
            task_status.started()
            async for _ in signals:
                for each in certificates:
                    await environment.detached_thread(each.reload)


def days_until_expiry(environment: Environment, *secured: PeerSecurity | Https | None) -> int | None:
    """Return the days until the earliest certificate expiry, or None without certificates."""
    days = [one.certificates.expiry.days(environment.wall_clock_s()) for one in secured if one is not None]
    return min((left for left in days if left is not None), default=None)


def warn_if_waiting(node: ChatNode) -> None:
    """Tell the operator how to add a node that is not a member yet."""
    is_being_repaired = FENCED in node.raft.alarms  # its log may lack the entry that added it
    if node.status().membership == "waiting" and not is_being_repaired:
        log.warning(
            "this node is not a member yet",
            do=f"if it lost its data, run `telegraft member remove {node.config.node_id}` first; then run `telegraft "
            f"member add {shlex.quote(node.config.url)}`. Send both to a member. If a majority lost its data, see "
            "`telegraft manual operations/recovery`",
        )


def make_application(
    node: ChatNode,
    authenticator: Authenticator,
    network: TcpNetwork,
    counters: HttpCounters,
    quotas: Quotas | None = None,
    environment: Environment | None = None,
    preloader: Preloader | None = None,
) -> Application:
    """Create a node's HTTP application, including metrics."""
    static_files.assets()  # reads the files, which a request should not wait for
    environment = environment or Environment()
    proc_dir = environment.proc_dir

    @cache
    def metrics_renderer() -> Callable[[], bytes]:
        return metrics_of(node.statistics, network.statistics, node.status, counters.statistics, proc_dir)

    def render_metrics() -> bytes:
        render = metrics_renderer()
        return render()

    return create_app(
        node.service,
        authenticator=authenticator,
        quotas=quotas,
        cluster=node,
        request_timeout_s=environment.limits.request_timeout_s,
        metrics=render_metrics,
        allowed_origins=node.config.allowed_origins,
        proxies=node.config.proxies,
        environment=environment,
        max_file_mib=node.config.max_file_mib,
        file_quota_mib=node.config.file_quota_mib,
        preloader=preloader,
        load_metrics=metrics_renderer,
    )


class NodeServer:
    """A chat node with its peer transport and its HTTP server: everything that runs in a node's process."""

    def __init__(
        self,
        config: NodeConfig,
        environment: Environment,
        node_class: type[ChatNode] = ChatNode,
        preloader: Preloader | None = None,
    ) -> None:
        """Load the certificates and recover the data directory. Raises one of ``OPERATOR_ERRORS``."""
        self._environment = environment
        self._preloader = preloader
        self._peer_security = peer_security(config)
        self.https = https(config)
        self.node = node = node_class(config, environment)
        node.certificate_days = partial(days_until_expiry, environment, self._peer_security, self.https)
        self.network = node.raft.tcp_network(self._peer_security)
        self.counters = HttpCounters()
        timeout_s = environment.limits.request_timeout_s
        self.authenticator = Authenticator(node.service, request_timeout_s=timeout_s, limits=environment.limits)

        is_rate_configured = "user_writes_per_s" in config.model_fields_set
        self.quotas = Quotas(config.user_writes_per_s if is_rate_configured else None, environment.limits)
        self.quotas.active_users.broadcast = partial(node.raft.requests.broadcast, ACTIVE_USER_KIND)
        node.raft.on_broadcast[ACTIVE_USER_KIND] = self.quotas.active_users.receive_report
        node.raft.invariant_checks.append(self.quotas.check_invariants)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until canceled or until a signal arrives. Reports to ``task_status`` once both ports listen."""
        node = self.node
        app = make_application(
            node, self.authenticator, self.network, self.counters, self.quotas, self._environment, self._preloader
        )
        shutdown = trio.Event()
        serve_http = partial(
            serve,
            limits=node.raft.limits,
            https=self.https,
            proxies=node.config.proxies,
            open_files=self._environment.open_files,
            wall_clock_s=self._environment.wall_clock_s,
            shutdown=shutdown,
            counters=self.counters,
        )

        async with trio.open_nursery() as nursery:
            await nursery.start(node.run, self.network)
            await nursery.start(self.network.run)
            if self._peer_security is not None or self.https is not None:
                await nursery.start(watch_certificates, self._environment, self._peer_security, self.https)
            async with trio.open_nursery() as front:
                await front.start(serve_http, app, node.config.http)
                with self._environment.signals(signal.SIGTERM, signal.SIGINT) as signals:
                    task_status.started()
                    await anext(aiter(signals))
                    # Keep serving during the transfer, so that requests in progress are not lost.
                    await node.hand_over(hand_over_timeout_s(node.config))
                shutdown.set()
            nursery.cancel_scope.cancel()


async def run_node(config: NodeConfig, environment: Environment, node_class: type[ChatNode] = ChatNode) -> None:
    """Run a node as the only one of this process, until it is canceled or receives a signal."""
    server = NodeServer(config, environment, node_class, Preloader(environment.detached_thread))
    event_loop.install(is_only_run=True)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run)
        _print_ready(config)
        warn_if_waiting(server.node)
        use_huge_pages_soon()


def _print_ready(config: NodeConfig) -> None:
    ready = {
        "event": "ready",
        "node_id": config.node_id,
        "http": config.http,
        "peer": config.peer,
        "pid": os.getpid(),
    }
    OUT.write_line(json.dumps(ready))
    gc.freeze()  # startup objects are permanent, and scanning them would pause the node for 50 ms or more
    gc.set_threshold(*GARBAGE_THRESHOLDS)
    sys.setswitchinterval(SWITCH_INTERVAL_S)


def main(
    config_path: Path | None,
    *,
    environment: Environment | None = None,
    node_class: type[ChatNode] = ChatNode,
    bootstrap: bool = False,
) -> int:
    """Run the node that a configuration file or the environment describes, and return the exit status."""
    configure_logging()
    load_traceback_modules()
    try:
        config = load_config(config_path)
        check_paths(config)
        check_encryption(config, RealDisk(), option_source(config_path))
        structlog.contextvars.bind_contextvars(node=config.node_id)
        if problem := long_path_problem(config.data_dir):
            log.warning("search and the installation of snapshots may fail", why=problem)
        raise_open_file_limit()
        warn_about_slow_checksums()
        with keeping_owner(config.data_dir):
            if bootstrap:
                trio.run(format_if_empty, config)
            trio.run(run_node, config, environment or Environment(), node_class)
    except BaseException as raised:
        return report_errors(raised, OPERATOR_ERRORS, FATAL_ERRORS)
    return 0

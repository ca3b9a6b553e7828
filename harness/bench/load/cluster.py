"""Finds or starts the cluster under load, and reads its nodes' counters from ``/metrics``."""

import os
import ssl
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import httpx2
import msgspec
import tomli_w
import trio
lazy import psutil

from telegraft.harness.bench.framework import BenchmarkError, InputError, Refused, TimedOut, python, run
from telegraft.harness.bench.load.generator import Address
from telegraft.harness.bench.load.tls import tls_context
from telegraft.harness.chat.cluster import Cluster, Node, prepare_direct
from telegraft.harness.chat.registration import open_registration
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.impl.cli.cluster.dev_cluster import node_command
from telegraft.impl.client.http.connections import CA_VARIABLE, client_tls_context, open_http
from telegraft.impl.client.operator import NodeApi
from telegraft.impl.node.service import NodeStatus
lazy from telegraft.impl.cli.certificates import Authority

RESPONSE_TIMEOUT_S = 5.0
READY_TIMEOUT_S = 30.0
POLL_S = 0.1

THIS_RELEASE = tuple(python("-m", "telegraft.impl"))

CLUSTER_NAME = "load"

FOR_ANY_RELEASE = {"trust_user_header": False}
"""Leaves this option out of a configuration, because a baseline may reject it. ``trusting`` sets it instead."""


class Endpoints(NamedTuple):
    """The ids and addresses of a cluster's nodes, and the leader's position among them."""

    ids: tuple[int, ...]
    addresses: tuple[Address, ...]
    leader: int
    tls: ssl.SSLContext | None = None  # set if the nodes use TLS
    needs_sessions: bool = False  # whether the cluster requires login

    @property
    def hosts(self) -> list[str]:
        return [host_header(address) for address in self.addresses]

    @property
    def urls(self) -> dict[int, str]:
        scheme = "http" if self.tls is None else "https"
        return {node: f"{scheme}://{host}" for node, host in zip(self.ids, self.hosts, strict=True)}


class Counters(msgspec.Struct, frozen=True):
    """A node's resource and Raft metrics since it started. A field is None if the node does not report it."""

    cpu_s: float | None = None
    memory_bytes: float | None = None
    syncs: float | None = None
    commits: float | None = None
    leader_changes: float | None = None
    peak_rss_mb: float | None = None  # known only if the benchmark has started the node


_NAMES = {
    "process_cpu_seconds_total": "cpu_s",
    "process_resident_memory_bytes": "memory_bytes",
    "disk_wal_fsync_duration_seconds_count": "syncs",
    "server_proposals_committed_total": "commits",
    "server_leader_changes_seen_total": "leader_changes",
}
"""Metric names without the prefix ``telegraft_`` or ``etcd_``; both systems use the same names."""


PORTS = {"http": 80, "https": 443}


def parse_url(url: str) -> Address:
    """Return the host and port of a node's URL. Raise ``BenchmarkError`` if it is invalid."""
    try:
        parts = urlsplit(url)
        if parts.scheme in PORTS and parts.hostname and parts.path in ("", "/"):
            return parts.hostname, parts.port or PORTS[parts.scheme]
    except ValueError:  # such as a non-numeric port
        pass
    raise BenchmarkError(f"{url!r} is not a node URL; expected a URL such as http://127.0.0.1:8101")


def host_header(address: Address) -> str:
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def discover(urls: Sequence[str]) -> Endpoints:
    """Return the addresses and the leader of the cluster at ``urls``; a single node is asked for its peers, and of
    several, those that do not respond are left out. Raises ``BenchmarkError`` or ``CertificateUnusable``."""
    for url in urls:
        parse_url(url)
    schemes = {url.startswith("https:") for url in urls}
    if len(schemes) > 1:
        raise BenchmarkError("the node URLs mix http and https; use one scheme for all")
    tls = tls_context() if schemes == {True} else None
    async with open_http(RESPONSE_TIMEOUT_S) as http:
        with trio.move_on_after(RESPONSE_TIMEOUT_S * 2):
            while True:
                found = await _statuses(http, [url.rstrip("/") for url in urls])
                known = {status.node_id: url for url, status in found.items()}
                any_status = next(iter(found.values()))
                if len(known) == 1 and all(url.rstrip("/") in found for url in urls):
                    known = {**any_status.peers, **known}
                if any_status.leader_id in known:
                    ids = tuple(sorted(known))
                    addresses = tuple(parse_url(known[i]) for i in ids)
                    return Endpoints(ids, addresses, ids.index(any_status.leader_id), tls, any_status.needs_sessions)
                if any_status.leader_id:
                    raise BenchmarkError(f"node {any_status.leader_id} is the leader, but its URL was not given")
                await trio.sleep(POLL_S)
    raise BenchmarkError("the cluster has no leader; a majority of its nodes must be running")


async def _statuses(http: httpx2.AsyncClient, urls: Sequence[str]) -> dict[str, NodeStatus]:
    """Return the statuses of the nodes that respond. Raise ``BenchmarkError``, with the causes, if none does."""
    results = {url: await NodeApi(url, http).probe(url) for url in urls}
    if found := {url: status for url, status in results.items() if isinstance(status, NodeStatus)}:
        return found
    raise BenchmarkError(
        "; ".join(f"{url} does not respond as a Telegraft node ({why})" for url, why in results.items())
    )


def wait_for_nodes(nodes: Sequence[SupervisedNode], find: Callable[[], Endpoints]) -> Endpoints:
    """Call ``find`` until all of these nodes respond and have a leader. Raises ``BenchmarkError``."""
    deadline_s = time.monotonic() + READY_TIMEOUT_S
    while True:
        for node in nodes:
            if node.note_crash():
                raise BenchmarkError(node.crashed)
        try:
            endpoints = find()
            if len(endpoints.ids) == len(nodes):
                return endpoints
            problem = f"only the nodes {endpoints.ids} respond"
        except BenchmarkError as error:
            problem = str(error)

        if time.monotonic() > deadline_s:
            raise BenchmarkError(f"after {READY_TIMEOUT_S:g} s, {problem}; node 1's log ends:\n{nodes[0].log_tail()}")
        time.sleep(POLL_S)


def fetch_counters(address: Address, *, use_tls: bool = False) -> Counters:
    """Return a node's counters, which are all None if it does not respond."""
    try:
        return parse_counters(fetch(address, "GET", "/metrics", use_tls=use_tls).decode())
    except BenchmarkError, ValueError:
        return Counters()


def fetch(
    address: Address,
    method: str,
    path: str,
    body: bytes | None = None,
    *,
    use_tls: bool = False,
    headers: Mapping[str, str] | None = None,
    timeout_s: float = RESPONSE_TIMEOUT_S,
) -> bytes:
    """Send one request on a new connection and return the body. Raise ``BenchmarkError`` unless the status is 2xx."""
    url = f"{'https' if use_tls else 'http'}://{host_header(address)}{path}"
    trusted = client_tls_context() if use_tls else False
    try:
        response = httpx2.request(
            method, url, content=body, headers=headers, timeout=timeout_s, trust_env=False, verify=trusted
        )
    except httpx2.RequestError as error:
        failure = TimedOut if isinstance(error, httpx2.TimeoutException) else BenchmarkError
        raise failure(f"{host_header(address)} does not respond: {error}") from error
    if not response.is_success:
        failure = TimedOut if response.status_code == httpx2.codes.GATEWAY_TIMEOUT else Refused
        raise failure(f"{host_header(address)} returned {response.status_code} for {method} {path}")
    return response.content


def parse_counters(text: str) -> Counters:
    """Extract the counters from the text of ``/metrics``."""
    found: dict[str, float] = {}
    for line in text.splitlines():
        name = line.partition(" ")[0].partition("{")[0].removeprefix("telegraft_").removeprefix("etcd_")
        if name in _NAMES:
            found[_NAMES[name]] = float(line.rpartition(" ")[2])
    return Counters(**found)


def tmpfs_warning(directory: Path | None) -> str:
    """Return a warning if ``directory`` (by default the temporary folder) is known to be in memory, otherwise ""."""
    folder = (directory or Path(tempfile.gettempdir())).resolve()
    file_systems = {Path(mount.mountpoint): mount.fstype for mount in psutil.disk_partitions(all=True)}
    mounted = next((path for path in (folder, *folder.parents) if path in file_systems), folder)
    if file_systems.get(mounted) not in ("tmpfs", "ramfs"):
        return ""
    return f"{folder} is in memory, where fsync costs nothing; use --dir to choose a folder on a disk"


@contextmanager
def temporary_authority(nodes: int) -> Iterator[Authority]:
    """Create a CA with certificates for this many nodes. This process and its children trust it in the block."""
    previous = os.environ.get(CA_VARIABLE)
    with tempfile.TemporaryDirectory(prefix="telegraft-certs-") as folder:
        authority = Authority(Path(folder), CLUSTER_NAME)
        for node_id in range(1, nodes + 1):
            authority.certify(node_id, [])
        os.environ[CA_VARIABLE] = str(authority.file)
        try:
            yield authority
        finally:
            del os.environ[CA_VARIABLE]
            if previous is not None:
                os.environ[CA_VARIABLE] = previous


type _Authority = Authority  # a field would load the lazy name itself


class Deployment(NamedTuple):
    """How to run a temporary cluster."""

    nodes: int
    directory: Path | None  # in which its folder is created
    program: Sequence[str] = THIS_RELEASE
    authority: _Authority | None = None  # set for TLS with clients and between the nodes
    options: Mapping[str, Any] = {}  # of every node


@contextmanager
def deployed(deployment: Deployment) -> Iterator[Cluster]:
    """Run a new cluster on loopback until the block ends, and then delete it. Raises ``BenchmarkError``."""
    with tempfile.TemporaryDirectory(prefix="telegraft-load-", dir=deployment.directory) as folder:
        options = {**FOR_ANY_RELEASE, **deployment.options}
        cluster = prepare_direct(Path(folder), nodes=deployment.nodes, name=CLUSTER_NAME, options=options)
        if deployment.authority is not None:
            _configure_tls(cluster, deployment.authority)
        for node in cluster.nodes.values():
            run_telegraft(deployment.program, "init", "--config", node.config_path)
        is_proxied = "proxies" in options  # such nodes must require logins
        with running(cluster, deployment.program, trusts_user_header=not is_proxied) as nodes:
            if is_proxied:
                open_registration([*cluster.client_urls().values()], [node.data_dir for node in nodes])
            yield cluster


@contextmanager
def temporary_cluster(
    count: int, directory: Path | None, *, options: Mapping[str, Any] | None = None
) -> Iterator[list[str]]:
    """Run a new cluster of this release without TLS until the block ends. Yields the nodes' URLs."""
    with deployed(Deployment(count, directory, options=options or {})) as cluster:
        yield list(cluster.client_urls().values())


def _configure_tls(cluster: Cluster, authority: Authority) -> None:
    cluster.tls = client_tls_context()
    for node_id, node in cluster.nodes.items():
        config = tomllib.loads(node.config_path.read_text())
        config["peer_urls"] = {str(peer): url for peer, url in cluster.client_urls().items()}
        config["peer_ca"] = str(authority.file)
        config["peer_certificate"] = str(authority.file_of(node_id))
        config["http_certificate"] = str(authority.file_of(node_id))
        node.config_path.write_text(tomli_w.dumps(config))


def run_telegraft(program: Sequence[str], *arguments: object) -> float:
    """Run a ``telegraft`` command without the variables that would override its configuration. Return its seconds."""
    unset = [f"-u{name}" for name in os.environ if name.startswith("TELEGRAFT_")]
    return run(f"telegraft {arguments[0]}", ["env", *unset, *program, *map(str, arguments)]).seconds


def version_of(program: Path) -> str:
    """Return the version of another installation's ``telegraft`` command. Raises ``InputError``."""
    advice = f"{program} is not a `telegraft` command: pass bin/telegraft of another environment"
    try:
        output = run(str(program), [str(program.absolute()), "--version"]).stdout
    except BenchmarkError as error:
        raise InputError(f"{advice}\n{error}") from None
    name, _, version = output.partition(" ")
    if name != "telegraft":
        raise InputError(advice)
    return version.strip()


def trusting(program: Sequence[str]) -> list[str]:
    """Return a ``telegraft`` command whose node trusts the user header. Releases without that option do so anyway."""
    return ["env", "TELEGRAFT_TRUST_USER_HEADER=true", *program]


def set_program(node: Node, program: Sequence[str]) -> None:
    """Make the node run this ``telegraft`` command from its next start on."""
    node.command = [*program, *node_command(node.config_path)[len(THIS_RELEASE) :]]


@contextmanager
def running(
    cluster: Cluster, program: Sequence[str] = THIS_RELEASE, *, trusts_user_header: bool = True
) -> Iterator[list[Node]]:
    """Run the nodes with this ``telegraft`` command until the block ends, and yield them. Raises ``BenchmarkError``."""
    for node in cluster.nodes.values():
        set_program(node, trusting(program) if trusts_user_header else program)
    try:
        trio.run(cluster.start)
        yield [*cluster.nodes.values()]
    except NodeFailed as error:
        raise BenchmarkError(str(error)) from error
    finally:
        try:
            trio.run(cluster.stop)
        finally:
            cluster.kill_now()

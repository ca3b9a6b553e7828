"""The nodes under load: their addresses, the leader, and counters of their resources and their work.

The counters come from ``/metrics``, which works alike for nodes on this machine and elsewhere. A counter that a node
does not have is unknown.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

import httpx2
import msgspec
import trio

from harness.bench.load import secure
from harness.bench.load.generator import Address
from impl.client.connections import open_http, status_of, tls_fault, tls_of_clients

ANSWER_TIMEOUT_S = 5.0


class NoCluster(Exception):
    """The nodes cannot be put under load; the message says why, and what to do."""


class Group(NamedTuple):
    """The nodes in the order in which requests number them, as (id, address), and the number of the leader."""

    ids: tuple[int, ...]
    addresses: tuple[Address, ...]
    leader: int
    tls: ssl.SSLContext | None = None  # for nodes that speak it
    needs_sessions: bool = False  # everybody has to log in

    @property
    def hosts(self) -> list[str]:
        return [host_of(address) for address in self.addresses]

    @property
    def urls(self) -> dict[int, str]:
        scheme = "http" if self.tls is None else "https"
        return {node: f"{scheme}://{host}" for node, host in zip(self.ids, self.hosts, strict=True)}


class Counters(msgspec.Struct, frozen=True):
    """The counters of one node since its start; None for those that it does not have."""

    cpu_s: float | None = None
    memory_bytes: float | None = None
    syncs: float | None = None
    commits: float | None = None
    leader_changes: float | None = None


_NAMES = {
    "process_cpu_seconds_total": "cpu_s",
    "process_resident_memory_bytes": "memory_bytes",
    "disk_wal_fsync_duration_seconds_count": "syncs",
    "server_proposals_committed_total": "commits",
    "server_leader_changes_seen_total": "leader_changes",
}
"""Behind the prefix ``telegraft_`` or ``etcd_``: both systems name their counters alike."""


PORTS = {"http": 80, "https": 443}


def address_of(url: str) -> Address:
    """The address in the URL of a node. Raises ``NoCluster`` if the URL cannot be that of a node."""
    try:
        parts = urlsplit(url)
        if parts.scheme in PORTS and parts.hostname and parts.path in ("", "/"):
            return parts.hostname, parts.port or PORTS[parts.scheme]
    except ValueError:  # such as a port that is no number
        pass
    raise NoCluster(f"{url!r} is no address of a node: write it like http://127.0.0.1:8101")


def host_of(address: Address) -> str:
    """An address as the header ``Host`` has it."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def find(urls: Sequence[str]) -> Group:
    """The group to which these nodes belong. A single one is asked for the others. Raises ``NoCluster``, and
    ``CertificateUnusable``."""
    for url in urls:
        address_of(url)
    speak_tls = {url.startswith("https:") for url in urls}
    if len(speak_tls) > 1:
        raise NoCluster("some of the nodes are named with http and some with https: take one for all")
    tls = secure.context() if speak_tls == {True} else None
    async with open_http(ANSWER_TIMEOUT_S) as http:
        with trio.move_on_after(ANSWER_TIMEOUT_S * 2):
            while True:
                found = {url.rstrip("/"): await status_of(http, url.rstrip("/")) for url in urls}
                silent = [url for url, status in found.items() if status is None]
                if silent:
                    why = await _fault(http, silent[0]) or "is it running? Check the address"
                    raise NoCluster(f"{silent[0]} does not answer as a node: {why}")
                known = {status.node_id: url for url, status in found.items() if status is not None}
                any_status = next(status for status in found.values() if status is not None)
                if len(known) == 1:
                    known = {**any_status.peers, **known}
                if any_status.leader_id in known:
                    ids = tuple(sorted(known))
                    addresses = tuple(address_of(known[i]) for i in ids)
                    return Group(ids, addresses, ids.index(any_status.leader_id), tls, any_status.needs_sessions)
                if any_status.leader_id:
                    raise NoCluster(f"node {any_status.leader_id} leads, and its address is not among those given")
                await trio.sleep(0.1)
    raise NoCluster("the nodes know no leader: a majority of them has to run")


async def _fault(http: httpx2.AsyncClient, url: str) -> str:
    """What is wrong with the TLS of a node that does not answer; empty if it is something else."""
    try:
        await http.get(url)
    except httpx2.RequestError as error:
        return tls_fault(error)
    return ""


def counters_of(address: Address, *, speaks_tls: bool = False) -> Counters:
    """The counters of the node at this address."""
    try:
        return read_counters(asked(address, "GET", "/metrics", speaks_tls=speaks_tls).decode())
    except (NoCluster, ValueError):
        return Counters()


def asked(address: Address, method: str, path: str, body: bytes | None = None, *, speaks_tls: bool = False) -> bytes:
    """A node's answer to one request on a new connection. Raises ``NoCluster`` if its status is not 200."""
    url = f"{'https' if speaks_tls else 'http'}://{host_of(address)}{path}"
    trusted = tls_of_clients() if speaks_tls else False
    try:
        answer = httpx2.request(method, url, content=body, timeout=ANSWER_TIMEOUT_S, trust_env=False, verify=trusted)
    except httpx2.RequestError as error:
        raise NoCluster(f"{host_of(address)} does not answer: {error}") from error
    if answer.status_code != 200:
        raise NoCluster(f"{host_of(address)} answers {answer.status_code} to {method} {path}")
    return answer.content


def read_counters(text: str) -> Counters:
    """The counters in the text that ``/metrics`` answers."""
    found: dict[str, float] = {}
    for line in text.splitlines():
        name = line.partition(" ")[0].partition("{")[0].removeprefix("telegraft_").removeprefix("etcd_")
        if name in _NAMES:
            found[_NAMES[name]] = float(line.rpartition(" ")[2])
    return Counters(**found)

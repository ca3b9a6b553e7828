"""Telegraft as a subject of the measurements. Measured requests are plain HTTP, so no retry hides a refusal."""

from collections.abc import Mapping, Sequence

import msgspec
import trio

from telegraft.harness.bench.distance.subject import TIMEOUT_S, Progress, Subject, read_metrics
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load.cluster import (
    CLUSTER_NAME,
    FOR_ANY_RELEASE,
    Endpoints,
    discover,
    fetch,
    run_telegraft,
    set_program,
    trusting,
)
from telegraft.harness.bench.load.generator import RawRequest, Workload
from telegraft.harness.bench.load.results import Load
from telegraft.harness.bench.load.systems import telegraft_system
from telegraft.harness.bench.load.workloads import PAGE, TEXT, RequestTemplates, new_run_id
from telegraft.harness.chat.cluster import Node, format_address, prepare_node, url
from telegraft.harness.cluster.node import HOST
from telegraft.harness.systems.system import Site
from telegraft.impl.client.credentials import user_header
from telegraft.impl.client.errors import TelegraftError
from telegraft.impl.client.http.connections import decode_status
from telegraft.impl.client.sync import SyncClient

SHORT_LOG = {"keep_entries": 5}


class _Reads(Workload):
    """Linearizable reads of a page of an existing chat. Setting up another chat would take many round trips."""

    def __init__(self, endpoints: Endpoints, user: int, chat: int) -> None:
        templates = RequestTemplates(endpoints.hosts, new_run_id())
        self._requests = [templates.read(node, user, chat, PAGE) for node in range(len(endpoints.ids))]

    def next_request(self, client: int) -> RawRequest:
        return self._requests[self.leader]


class ChatSubject(Subject):
    def __init__(self, program: Sequence[str], sites: Mapping[int, Site], has_short_log: bool) -> None:
        """``program`` is a ``telegraft`` command."""
        super().__init__(sites)
        self._urls = {node: url(address, None) for node, address in self.addresses.items()}
        self.nodes = [self._new_node(program, site, has_short_log) for site in sites.values()]

    def _new_node(self, program: Sequence[str], site: Site, has_short_log: bool) -> Node:
        proxies = {str(n): format_address((HOST, other.advertise["peer"])) for n, other in site.sites.items()}
        config = {
            "cluster": CLUSTER_NAME,
            "peers": proxies,
            "advertise_peer": proxies[str(site.node)],
            "peer_urls": {str(node): own for node, own in self._urls.items()},
            **FOR_ANY_RELEASE,
            **(SHORT_LOG if has_short_log else {}),
        }
        peer = (HOST, site.bind["peer"])
        node = prepare_node(site.directory.parent, site.node, self.addresses[site.node], peer, config)
        run_telegraft(program, "init", "--config", node.config_path)
        set_program(node, trusting(program))
        return node

    def endpoints(self) -> Endpoints:
        return trio.run(discover, [*self._urls.values()])

    def prepare(self, endpoints: Endpoints) -> None:
        self.writes = telegraft_system([*self._urls.values()], [Load("send", 1)]).workloads["send"]
        sample = self.writes.next_request(0).command
        self._user: int = sample.actor
        self._chat: int = sample.chat_id
        self.reads = _Reads(endpoints, self._user, self._chat)

    def term(self, node: int) -> int:
        return decode_status(fetch(self.addresses[node], "GET", "/v1/status")).term

    def progress(self, node: int) -> Progress:
        names = ("telegraft_server_applied_index", "telegraft_server_snapshots_restored_total")
        return Progress(*read_metrics(self.addresses[node], *names))

    def count_writes(self, node: int) -> int:
        try:
            with SyncClient([self._urls[node]], user_id=self._user, follow_leader=False) as client:
                stored = sum(message.text == TEXT for message in client.iter_messages(self._chat, consistency="stale"))
        except TelegraftError as error:
            raise BenchmarkError(f"cannot read the messages of node {node}: {error}") from error
        return stored - PAGE  # the chat began with a page

    def upload(self, node: int, content: bytes, timeout_s: float, *, at_once: bool = False) -> list[str]:
        path = f"/v1/chats/{self._chat}/uploads/photo.bin?send=true"
        body = fetch(self.addresses[node], "PUT", path, content, headers=user_header(self._user), timeout_s=timeout_s)
        return [msgspec.json.decode(body)["file_id"]]

    def download(self, node: int, parts: Sequence[str], timeout_s: float, *, at_once: bool = False) -> bytes:
        (file_id,) = parts
        path = f"/v1/chats/{self._chat}/files/{file_id}"
        return fetch(self.addresses[node], "GET", path, headers=user_header(self._user), timeout_s=timeout_s)

    def discard_log(self, leader: int, follower: int) -> int:
        for node in (leader, follower):
            fetch(self.addresses[node], "GET", "/v1/cluster/snapshot?fresh=true", timeout_s=TIMEOUT_S)
        (size,) = read_metrics(self.addresses[leader], "telegraft_server_snapshot_bytes")
        return size

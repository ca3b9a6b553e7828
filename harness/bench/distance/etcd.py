"""etcd as a subject of the measurements. Measured requests use gRPC, as etcd's own clients do."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from typing import Any

import msgspec

from telegraft.harness.bench.distance.subject import FILL_CLIENTS, MIB, TIMEOUT_S, Progress, Subject, read_metrics
from telegraft.harness.bench.load.cluster import Endpoints, fetch
from telegraft.harness.bench.load.generator import Generator, RawRequest
from telegraft.harness.bench.load.grpc_calls import call, field, values_of
from telegraft.harness.bench.load.system_comparison import EtcdPut, EtcdRange, etcd_command, etcd_endpoints
from telegraft.harness.bench.load.workloads import TEXT
from telegraft.harness.cluster.node import HOST, SupervisedNode
from telegraft.harness.systems.system import Site

VALUE_BYTES = MIB
"""The size of a file's parts. etcd refuses requests above 1.5 MiB."""

SNAPSHOT_ENTRIES = 500

KEPT_ENTRIES = 5000
"""etcd keeps this many entries before a snapshot."""

SERIALIZABLE = b"\x38\x01"
"""The field of a range request that makes a node answer from its own state."""


class _EmptyEntries(EtcdPut):
    """A workload that lengthens the log without enlarging the database."""

    method = "/etcdserverpb.KV/DeleteRange"

    def next_request(self, client: int) -> RawRequest:
        return RawRequest(self.leader, field(1, b"absent"))


class EtcdSubject(Subject):
    splits_files = True
    writes: EtcdPut

    def __init__(self, program: str, sites: Mapping[int, Site], has_short_log: bool) -> None:
        super().__init__(sites)
        self._sites = sites
        self._keys = (f"file/{number:06}" for number in count())

        def commands(site: Site) -> list[list[str]]:
            # After a start, the client port opens only once the node has caught up and then committed an entry.
            options = [f"--listen-metrics-urls=http://{HOST}:{site.bind['metrics']}"]
            if has_short_log:
                options.append(f"--snapshot-count={SNAPSHOT_ENTRIES}")
            return [etcd_command(program, site) + options]

        self.nodes = [SupervisedNode(site.node, site.log, partial(commands, site)) for site in sites.values()]

    def endpoints(self) -> Endpoints:
        return etcd_endpoints([*self.addresses.values()])

    def prepare(self, endpoints: Endpoints) -> None:
        self.writes = EtcdPut(endpoints)
        self.reads = EtcdRange(endpoints)
        self._filler = _EmptyEntries(endpoints)

    def _status(self, node: int) -> Any:
        return msgspec.json.decode(fetch(self.addresses[node], "POST", "/v3/maintenance/status", b"{}"))

    def term(self, node: int) -> int:
        return int(self._status(node)["raftTerm"])

    def progress(self, node: int) -> Progress:
        names = ("etcd_server_proposals_applied_total", "etcd_network_snapshot_receive_success")
        return Progress(*read_metrics((HOST, self._sites[node].bind["metrics"]), *names))

    def count_writes(self, node: int) -> int:
        response = call(self.addresses[node], EtcdRange.method, self.writes.key_range + SERIALIZABLE, TIMEOUT_S)
        return _values(response).count(TEXT.encode())

    def upload(self, node: int, content: bytes, timeout_s: float, *, at_once: bool = False) -> list[str]:
        parts = {next(self._keys): content[at : at + VALUE_BYTES] for at in range(0, len(content), VALUE_BYTES)}
        requests = [field(1, key.encode()) + field(2, value) for key, value in parts.items()]
        self._call_all(node, EtcdPut.method, requests, timeout_s, at_once)
        return [*parts]

    def download(self, node: int, parts: Sequence[str], timeout_s: float, *, at_once: bool = False) -> bytes:
        if at_once:  # one read confirms the leader once, whereas concurrent ones may wait for each other
            requests = [field(1, parts[0].encode()) + field(2, parts[-1].encode() + b"\0")]
        else:
            requests = [field(1, key.encode()) for key in parts]
        responses = self._call_all(node, EtcdRange.method, requests, timeout_s, at_once)
        return b"".join(value for response in responses for value in _values(response))

    def _call_all(self, node: int, method: str, requests: list[bytes], timeout_s: float, at_once: bool) -> list[bytes]:
        with ThreadPoolExecutor(len(requests) if at_once else 1) as threads:
            return [*threads.map(partial(call, self.addresses[node], method, timeout_s=timeout_s), requests)]

    def discard_log(self, leader: int, follower: int) -> int:
        self._filler.leader = leader - 1
        entries = KEPT_ENTRIES + 2 * SNAPSHOT_ENTRIES
        Generator([*self.addresses.values()], self._filler, FILL_CLIENTS, max_requests=entries).run(TIMEOUT_S)
        return int(self._status(leader)["dbSize"])


def _values(response: bytes) -> list[bytes]:
    """Return the values in the response to a range request."""
    return [value for pair in values_of(2, response) for value in values_of(5, pair)]

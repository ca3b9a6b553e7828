"""What a request costs a real node in reads and writes of files and sockets."""

import time

import pytest
import trio

from telegraft.harness.bench.load.cluster import (
    fetch_counters,
)
from telegraft.harness.bench.load.generator import Generator
from telegraft.harness.bench.load.results import Load
from telegraft.harness.bench.load.systems import (
    telegraft_system,
)
from telegraft.harness.chat.cluster import prepare_direct
from telegraft.impl.node.tests.counting import needs_counts, system_calls

pytestmark = pytest.mark.long

CLIENTS = 64
REQUESTS = 5000

MOST = {"send": (2.5, 4.0), "read": (1.1, 1.1)}
"""Reads and writes for a request. One of each is for the client. A message that comes alone takes a write of the log,
and one of each for the log's thread; the rest is its share of the database."""

IDLE_CALLS_PER_S = 6
"""An idle node inspects its disk once a second: two wake-ups between threads, and at times a write."""


def at_rest(process_id):
    """The counts after an idle second: commits and checkpoints come after the answers."""
    counts = system_calls(process_id)
    for _ in range(60):
        time.sleep(1.0)
        before, counts = counts, system_calls(process_id)
        if counts.reads + counts.writes - before.reads - before.writes <= IDLE_CALLS_PER_S:
            return counts
    raise AssertionError("the node reads and writes on without a request")


@needs_counts
def test_a_request_takes_few_system_calls(tmp_path):
    cluster = prepare_direct(tmp_path, nodes=1, name="calls")
    cluster.nodes[1].command += ["--comparison-period", "3600"]  # they read the database, whatever the requests
    try:
        trio.run(cluster.start)
        system = telegraft_system(list(cluster.client_urls().values()), [Load(name, CLIENTS) for name in MOST])
        addresses, process_id = system.endpoints().addresses, cluster.nodes[1].process.pid
        assert fetch_counters(addresses[0]).commits, "the node has imported all that it needs"
        for name, (most_reads, most_writes) in MOST.items():
            before, responses = at_rest(process_id), 0
            while responses < REQUESTS:
                stats = Generator(addresses, system.workloads[name], CLIENTS).run(1.0)
                assert not stats.errors
                responses += stats.responses
            after = at_rest(process_id)
            assert 1 <= (after.reads - before.reads) / responses <= most_reads, name
            assert 1 <= (after.writes - before.writes) / responses <= most_writes, name
    finally:
        cluster.kill_now()

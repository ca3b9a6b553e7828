"""Each configuration option reaches its component, and can be changed while clients continue."""

import pytest
import trio

from telegraft.impl.chat.commands import QueryInSession
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread
from telegraft.impl.chat.push.keys import new_key
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.raft import CheckedCore
from telegraft.impl.runtime.config import NodeConfig

pytestmark = pytest.mark.long


NO_OPTIONS = {"cluster", "node_id", "data_dir", "trace_file", "trace_limit_bytes"} | {
    *("http", "peer", "peers", "peer_urls", "dial", "advertise_peer", "advertise_url"),
    *(
        "peer_certificate",
        "peer_key",
        "peer_ca",
        "peer_allow_plain",
        "http_certificate",
        "http_key",
        "http_allow_plain",
    ),
}
"""Of the configuration: who and where a node is, what it writes down about itself, and how it secures connections."""

OPTIONS = {
    "tick_ms": (10, 20),
    "heartbeat_ticks": (6, 3),
    "election_ticks": (30, 40),
    "priority": (2, 1),
    "lease_ms": (0, 700),
    "snapshot_entries": (40, 1000),
    "snapshot_bytes": (1_000_000, 2_000),
    "keep_entries": (5, 50),
    "erase_hours": (720, 0),
    "max_file_mib": (10, 1),
    "file_quota_mib": (2048, 0),
    "check_invariants": (True, False),
    "allowed_origins": ((), ("http://chat.corp",)),
    "state_machine": (None, KV),
    "chat_process": ("none", "child"),
    "proxies": ((), ("10.0.0.5",)),
    "trust_user_header": (True, False),
    "user_writes_per_s": (2000, 0),
    "push_key_file": (None, "push.pem"),
    "push_contact": ("", "mailto:ops@example.org"),
    "push_hosts": ((), ("http://127.0.0.1:8090",)),
}
"""Each before and after a change."""

SHORTEST_ELECTION_TIMEOUT_S = 0.3
"""With the options of before and after. A cluster that loses its leader is without one for longer."""


async def test_every_option_changes_node_by_node_without_downtime(tmp_path, virtual_clock, monkeypatch):
    """There and back: every call is answered, none waits for an election timeout, and what was written is read."""
    monkeypatch.setattr("telegraft.impl.chat.node.data_directory.Process", InThread)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "push.pem").write_bytes(new_key())
    assert set(OPTIONS) == set(NodeConfig.model_fields) - NO_OPTIONS
    before, after = ({name: values[side] for name, values in OPTIONS.items()} for side in (0, 1))
    async with chatting(tmp_path, logs_in=True, **before) as chat:
        cluster, written, slowest_s = chat.cluster, 0, 0.0
        serving = set(cluster.nodes)

        async def client():
            nonlocal written, slowest_s
            while True:
                for node_id in (1, 2, 3):
                    if node_id in serving:
                        node, began = cluster.nodes[node_id], trio.current_time()
                        await ask(node, chat.new_message(f"{written}"))
                        query = QueryInSession(chat.session, chat.query)
                        page = await node.execute(query, timeout_s=3.0, consistency="lease")
                        assert [message.text for message in page.items[written:]] == [f"{written}"]
                        written += 1
                        slowest_s = max(slowest_s, trio.current_time() - began)
                    await trio.sleep(0.02)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(client)
            for options in (after, before):
                for node_id in (1, 2, 3):
                    serving.discard(node_id)
                    await trio.sleep(0.1)  # what it was asked is answered
                    await cluster.nodes[node_id].hand_over(2.0)
                    await cluster.stop(node_id)
                    cluster.options |= options
                    await cluster.start(node_id)
                    await trio.sleep(0.5)  # it hears the leader, and has caught up
                    serving.add(node_id)
            nursery.cancel_scope.cancel()
        assert written > 50
        assert slowest_s < SHORTEST_ELECTION_TIMEOUT_S


async def test_snapshots_are_taken_by_size_and_keep_as_much_of_the_log_as_is_wanted(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, snapshot_bytes=1000, snapshot_entries=1_000_000, keep_entries=7) as chat:
        await chat.send_many(chat.leader, "a", 50)
        await chat.cluster.settled()
        statistics = chat.leader.statistics()
        assert statistics.snapshots.taken > 0
        assert statistics.raft.first_index == statistics.raft.snapshot_index - 7 + 1


async def test_a_node_checks_its_invariants_and_does_not_stand_for_election_when_configured(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 1, seed=1, priority=0).running() as cluster:
        assert isinstance(cluster.nodes[1].raft.driver.core, CheckedCore)
        with pytest.raises(trio.TooSlowError):
            await cluster.leader()

"""A node passes the right values to its components and reports them to peers."""

import sys
import threading
import time
from functools import partial
from random import Random
from typing import get_args

import pytest
import trio
from msgspec.structs import replace

from telegraft.harness.simulation.cluster import machines
from telegraft.impl.chat import snowflake
from telegraft.impl.chat.commands import SCHEMA_VERSION, CreateUser, FindUser, Users
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.node import node as node_module
from telegraft.impl.node import reasons
from telegraft.impl.node.disk import data_directory
from telegraft.impl.node.disk.group_commit import SYNC_BUCKETS_S
from telegraft.impl.node.environment import Environment, monotonic_ms
from telegraft.impl.node.membership.changes import MembershipStatistics, role_in
from telegraft.impl.node.membership.peer_verification import PeerVerifierStatistics
from telegraft.impl.node.replication.driver import DriverStatistics
from telegraft.impl.node.requests.reads import ReadsStatistics
from telegraft.impl.node.requests.request_routing import RequestRouterStatistics
from telegraft.impl.node.requests.writes import WritesStatistics
from telegraft.impl.node.service import ClusterView, MemberView, OutcomeUnknown
from telegraft.impl.node.snapshots.taker import SnapshotStatistics
from telegraft.impl.node.snapshots.transfer import SnapshotTransferStatistics
from telegraft.impl.node.tests.chatting import OFTEN, chatting
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask, node_in_real_time
from telegraft.impl.raft import CheckedCore, Core, ProtocolViolation, Settings
from telegraft.impl.raft.events import Reason
from telegraft.impl.raft.messages import Configuration, InstallSnapshot, Member
from telegraft.impl.runtime.formats import FORMAT
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.peer_pins import Pin
from telegraft.impl.tests.cleanup import closed_after_test
from telegraft.impl.transport.framing import WIRE_VERSION, Forward, ForwardReply, Hello, Lineage

OPTIONS = {"priority": 1, "lease_ms": 40, "heartbeat_ticks": 4, "election_ticks": 17}


@pytest.mark.long
@pytest.mark.parametrize(("check_invariants", "core"), [(True, CheckedCore), (False, Core)])
async def test_the_core_has_the_options_of_its_node(check_invariants, core, tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 1, seed=1, check_invariants=check_invariants, **OPTIONS).running() as cluster:
        cluster.format(2)
        node = await cluster.start(2)
        assert type(node.raft.driver.core) is core
        run_id, incarnation = int(node.raft.run_id, 16), node.status().incarnation
        assert incarnation > 1
        assert node.raft.driver.core.settings == Settings(2, run_id=run_id, incarnation=incarnation, **OPTIONS)


async def test_every_limit_of_the_core_comes_from_the_limits_of_its_node(tmp_path, virtual_clock):
    names = [name for name in Settings.__struct_fields__ if hasattr(DEFAULT_LIMITS, name)]
    changed = {name: getattr(DEFAULT_LIMITS, name) + offset for offset, name in enumerate(names, 1)}
    async with ScriptedCluster(tmp_path, 1, limits=Limits(**changed)).running() as cluster:
        settings = cluster.nodes[1].raft.driver.core.settings
    assert names
    assert {name: getattr(settings, name) for name in names} == changed


def test_every_refusal_of_the_core_has_a_named_reason():
    named = {value for name, value in vars(reasons).items() if name.isupper()}
    assert set(get_args(Reason)) <= named


async def test_all_counters_start_at_zero(tmp_path, virtual_clock):
    node = ScriptedCluster(tmp_path, 1).unstarted_node(1)
    closed_after_test(node.raft.applier)
    now = node.statistics()
    assert now.driver == DriverStatistics(proposals=0, reads=0, leader_changes=0, inbox=0)
    assert now.snapshots == SnapshotStatistics(0, 0, 0, 0, 0, 0.0, 0)
    assert now.transfers == SnapshotTransferStatistics(0, 0, 0, 0)
    assert now.requests == RequestRouterStatistics(0, 0, 0, 0)
    assert now.reads == ReadsStatistics(0, 0, 0, 0)
    assert now.writes == WritesStatistics(0, 0, 0, 0, 0, 0)
    assert now.membership == MembershipStatistics(0, 0, 0, 0)
    assert now.peer_verifier == PeerVerifierStatistics(0, {}, superseded=False)
    disk = now.persistence
    assert (disk.syncs, disk.written_bytes, disk.sync_seconds, disk.waiting_batches) == (0, 0, 0.0, 0)
    assert disk.sync_counts == (0,) * (len(SYNC_BUCKETS_S) + 1)
    applier = now.applier
    assert (applier.queries, applier.restored, applier.backlog, applier.waiting_queries) == (0, 0, 0, 0)
    assert not now.disk_full


@pytest.mark.long
async def test_a_node_introduces_itself_with_all_that_others_verify_it_by(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 2, seed=1).running() as cluster:
        cluster.options["advertise_peer"] = "127.0.1.33:7"
        node = await cluster.join(3, votes=False)
        await cluster.settled()
        status = node.status()
        directories = {node_id: cluster.nodes[node_id].raft.peer_verifier.directory_id for node_id in (1, 2, 3)}
        hello = node.raft.introduce(2)
        pins = tuple(sorted(hello.pins, key=lambda pin: pin.node_id))  # they are listed as the node met them
        assert hello.history
        assert replace(hello, pins=pins, history=b"") == Hello(
            version=WIRE_VERSION,
            cluster=machines.CLUSTER_NAME,
            source=3,
            target=2,
            run_id=node.raft.run_id,
            reply_to="127.0.1.33:7",
            incarnation=status.incarnation,
            directory_id=directories[3],
            pins=(Pin(1, 1, directories[1]), Pin(2, 1, directories[2]), Pin(3, status.incarnation, directories[3])),
            configuration_index=status.configuration_index,
            expects=1,
            schema=SCHEMA_VERSION,
            format=FORMAT,
            versions=node.raft.versions.known(),
            lineage=Lineage((), (1, 2), 2, is_established=True, last_index=status.last_index),
        )


@pytest.mark.long
async def test_the_leader_shows_the_cluster_and_how_far_each_member_is(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, leader, (away, stays) = chat.cluster, chat.leader, chat.followers
        for target in (away, chat.leader_id, away, chat.leader_id):  # a term that is no node's id
            await (await cluster.leader()).transfer(target, timeout_s=3.0)
            await cluster.leader(among={target})
            await cluster.settled()
        learner = await cluster.join(4, votes=False)
        await cluster.settled()
        changed = leader.status()
        assert changed.configuration_index == changed.commit_index
        assert not (await leader.cluster(timeout_s=1.0)).changing, "the last entry of the log may be the change"
        await cluster.stop(away)
        await chat.send_many(leader, "a", 3)
        await trio.sleep(0.05)
        cluster.isolate(chat.leader_id)
        with pytest.raises(OutcomeUnknown):
            await chat.send(leader, "in nobody's log but its own", timeout_s=0.02)
        commit, last = changed.last_index + 3, changed.last_index + 4

        def member(node_id, match_index, incarnation=1, peer="", role="voter"):
            url, health = cluster.machines[node_id].url, leader.statistics().members[node_id]
            return MemberView(node_id, incarnation, peer, url, role, match_index, last - match_index, health)

        members = (
            member(chat.leader_id, last),
            member(away, changed.last_index),
            member(stays, commit),
            member(4, commit, learner.status().incarnation, learner.config.peer, "learner"),
        )
        assert await leader.cluster(timeout_s=1.0) == ClusterView(
            cluster=machines.CLUSTER_NAME,
            configuration_index=changed.configuration_index,
            changing=False,
            leader_id=chat.leader_id,
            term=changed.term,
            commit_index=commit,
            last_index=last,
            members=tuple(sorted(members, key=lambda one: one.node_id)),
            configuration_term=changed.term,
        )


def test_roles_of_members_reflect_a_change_in_progress():
    members = tuple(map(Member, (1, 2, 3, 4)))
    joint = Configuration(members, voters=(1, 2), outgoing=(2, 3))
    assert [role_in(joint, node_id) for node_id in (1, 2, 3, 4)] == ["joining", "voter", "leaving", "learner"]
    assert [role_in(Configuration(members, voters=(1, 2)), node_id) for node_id in (1, 2, 3)] == [
        "voter",
        "voter",
        "learner",
    ]


@pytest.mark.long
async def test_messages_and_files_carry_the_group_of_their_node(tmp_path, virtual_clock, monkeypatch):
    """Groups have a log each, and share neither ids nor messages."""
    for module in (machines, data_directory):
        monkeypatch.setattr(module, "Identity", partial(Identity, group=3))
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, away = chat.cluster, chat.followers[0]
        said = {}
        cluster.observe_send = lambda _, message: said.setdefault(type(message), set()).add(message.group)
        await cluster.stop(away)
        await chat.send_many(chat.leader, "a", 100)
        node = await cluster.start(away)
        await cluster.settled()
        user = await node.execute(CreateUser("t", "bob"), timeout_s=3.0)
        assert snowflake.decode(user.user_id).group == 3
        assert {Forward, ForwardReply, InstallSnapshot} <= set(said)
        assert set().union(*said.values()) == {3}


async def test_requests_between_nodes_have_the_same_numbers_in_every_release(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        kinds = cluster.nodes[1].raft.requests._kinds
        assert {number: (kind.execute.__name__, kind.has_effect) for number, kind in kinds.items()} == {
            0: ("write", True),
            1: ("view", False),
            2: ("change", True),
            3: ("transfer", False),
            4: ("write_batch", True),
            5: ("write_chunk", True),
            6: ("report_quotas", False),
        }


async def test_a_node_that_has_applied_nothing_answers_stale_reads(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        cluster.format(2)
        waiting = await cluster.start(2)
        assert await waiting.execute(FindUser("ann"), timeout_s=1.0, consistency="stale") == Users((), 0)


def test_the_lease_clock_advances_during_suspend(monkeypatch):
    """Where the system has such a clock."""
    clocks = {time.CLOCK_MONOTONIC: 5_000_000, getattr(time, "CLOCK_BOOTTIME", 7): 7_999_999}
    monkeypatch.setattr(time, "clock_gettime_ns", clocks.get)
    assert monotonic_ms() == (7 if sys.platform == "linux" else 5)


def test_the_lease_clock_works_without_clock_boottime(monkeypatch):
    before = monotonic_ms()
    monkeypatch.delattr(time, "CLOCK_BOOTTIME", raising=False)
    assert monotonic_ms() >= before


async def test_a_node_works_on_threads_of_its_own_and_leaves_none_behind(tmp_path):
    """On the real clock, because threads know no other."""
    async with node_in_real_time(tmp_path) as node:
        await ask(node, CreateUser("t", "ann"), timeout_s=60.0)
        async with node.backup(fresh=True, timeout_s=60.0) as reader:
            assert reader.view.index == node.status().applied_index
        own = [thread for thread in threading.enumerate() if thread.name in ("log", "state machine")]
        assert len(own) == 2
        assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
    for thread in own:
        thread.join(60.0)
        assert not thread.is_alive()


async def test_a_node_that_fails_to_start_releases_its_directory(tmp_path, monkeypatch):
    class AlwaysSeven(Random):
        def getrandbits(self, _):
            return 7

    def fail(*_):
        raise ProtocolViolation("the log is not one")

    cluster = ScriptedCluster(tmp_path, 1, seed=1)
    machine = cluster.machines[1]
    environment = Environment(disk=machine.disk, database_dir=tmp_path, entropy=AlwaysSeven())
    node = partial(ChatNode, cluster.config(1), environment)
    with monkeypatch.context() as broken:
        broken.setattr(node_module, "CheckedCore", fail)
        with pytest.raises(ProtocolViolation, match="the log is not one"):
            node()
    second = node()
    closed_after_test(second.raft.applier)
    assert second.raft.run_id == "0000000000000007"

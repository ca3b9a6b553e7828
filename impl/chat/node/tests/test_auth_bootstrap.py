"""What a new cluster trusts, and which commands a cluster of two releases applies."""

from contextlib import nullcontext

import pytest
import trio
from structlog.testing import capture_logs

from harness.chat.replay.specified_log import commands_in
from harness.simulation.cluster.claims import secret_on
from impl.chat.commands import (
    ClaimAdministration,
    CreateUser,
    Done,
    ListMembers,
    Members,
    Register,
    Rejected,
    SetAdministrator,
    WriteInSession,
)
from impl.chat.node import auth_bootstrap
from impl.chat.node.tests.secured_cluster import Secured
from impl.chat.secrets import CLAIM_FILE, digest_of
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.tests.chatting import chatting, open_chat_in_session
from impl.node.tests.monitoring import readiness
from impl.node.tests.replayed_log import ReplayedLog, assert_specified
from impl.node.tests.scripted_cluster import (
    BEHIND_PROXY,
    QUIET,
    ScriptedCluster,
    ask,
    until,
)
from impl.runtime.config import is_loopback
from spec.chat.account_types import AskForSessions

pytestmark = pytest.mark.long


async def test_a_new_cluster_that_others_can_reach_requires_login(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        assert await ask(leader, CreateUser("t", "eve")) == Rejected("session-needed", 0)
        ann, session = await cluster.log_in("ann")
        claim = secret_on(cluster.machines[leader.config.node_id])
        claim = ClaimAdministration(ann, digest_of(claim))
        assert await ask(leader, WriteInSession(session, claim)) == Done()
        assert await ask(leader, WriteInSession(session, claim)) == Rejected("wrong-claim", 0)  # it serves once
        await cluster.settled()
        assert all(node.status().needs_sessions for node in cluster.nodes.values())
        await cluster.stop(3)
        assert (await cluster.start(3)).status().needs_sessions  # it has not met the others yet


async def test_the_secret_in_the_file_counts_however_often_it_takes_to_bootstrap_the_cluster(
    tmp_path, virtual_clock, monkeypatch
):
    monkeypatch.setattr(auth_bootstrap, "BOOTSTRAP_TIMEOUT_S", 0.05)
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        with capture_logs() as logs:
            for delay_s in (0.2, 0.0):  # at first each attempt ends before its outcome is known
                for node_id in set(cluster.nodes) - {leader.config.node_id}:
                    cluster.machines[node_id].disk_delay_s = delay_s
                await trio.sleep(1)
        assert [CLAIM_FILE in line["do"] for line in logs if "do" in line] == [True] * 3
        ann, session = await cluster.log_in("ann")
        claim = secret_on(cluster.machines[leader.config.node_id])
        assert await ask(leader, WriteInSession(session, ClaimAdministration(ann, digest_of(claim)))) == Done()


async def test_the_first_leader_logs_the_secrets_path_at_each_start_until_it_is_claimed(tmp_path, virtual_clock):
    async with Secured(tmp_path, 1, seed=1).running() as cluster:
        await cluster.leader()

        async def named_at_start(end):
            await end(1)
            with capture_logs() as logs:
                await cluster.start(1)
                leader = await cluster.leader()
                await trio.sleep(1)
            return leader, [line["do"] for line in logs if "first administrator" in line["event"]]

        leader, named = await named_at_start(cluster.crash)
        (steps,) = named
        leader, named = await named_at_start(cluster.stop)  # the database is synced now
        assert named == [steps]
        assert steps.endswith(f"telegraft auth claim {leader.config.data_dir / CLAIM_FILE}")
        ann, session = await cluster.log_in("ann")
        claim = secret_on(cluster.machines[1])
        assert await ask(leader, WriteInSession(session, ClaimAdministration(ann, digest_of(claim)))) == Done()
        _, named = await named_at_start(cluster.crash)  # its database may be from before the claim
        assert named == []
        _, named = await named_at_start(cluster.stop)
        assert named == []


async def test_a_node_whose_database_is_behind_its_log_creates_no_secret(tmp_path, virtual_clock):
    async with Secured(tmp_path, 1, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann, session = await cluster.log_in("ann")
        await ask(leader, WriteInSession(session, ClaimAdministration(ann, leader.raft.machine.claim)))
        machine, file = cluster.machines[1], cluster.config(1).data_dir / CLAIM_FILE
        await cluster.stop(1)
        machine.disk.remove(file)
        machine.database.unlink()
        machine.disk_delay_s = 0.3
        await cluster.start(1)
        await trio.sleep(5)
        with pytest.raises(FileNotFoundError):
            machine.disk.read_file(file)


async def test_a_claim_that_is_proposed_again_is_not_reported_as_rejected(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann, session = await cluster.log_in("ann")
        claim = WriteInSession(session, ClaimAdministration(ann, leader.raft.machine.claim))
        # The connection to the leader breaks before the response arrives.
        leader.raft.on_applied.append(lambda *_: cluster.nodes[3].raft.on_loss(leader.config.node_id))
        leader.raft.on_applied.append(lambda *_: leader.raft.on_applied.clear())
        with pytest.raises(OutcomeUnknown):
            await ask(cluster.nodes[3], claim)
        assert not leader.raft.machine.claim


@pytest.mark.parametrize("requires_login", [True, False])
async def test_a_lost_database_does_not_make_a_node_trust_user_ids_again(requires_login, tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 3, seed=1).running() as cluster:
        leader = await cluster.leader()
        ann = (await ask(leader, Register("t", "ann", "hash"))).user_id
        if requires_login:
            assert await ask(leader, SetAdministrator(ann, ann, True)) == Done()
        await cluster.settled()
        assert leader.status().needs_sessions == requires_login
        for node_id in (1, 2, 3):
            await cluster.stop(node_id)
        cluster.machines[1].database.unlink()
        node = await cluster.start(1)
        with pytest.raises(NotDone, match="login is still not required") if requires_login else nullcontext():
            await node.execute(ListMembers(ann, 1), timeout_s=1.0, consistency="stale")


@pytest.mark.parametrize(
    ("address", "is_one"),
    [("127.0.0.1:1", True), ("[::1]:1", True), ("localhost:1", True), ("0.0.0.0:1", False), ("chat.corp:1", False)],
)
def test_only_loopback_addresses_count_as_unreachable(address, is_one):
    assert is_loopback(address) is is_one


async def test_an_interrupted_bootstrap_admits_no_user_before_login_is_required(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3, **QUIET, **BEHIND_PROXY)

    def split(_leader):
        cluster.isolate(1)
        cluster.isolate(2)
        cluster.clock.call_later(auth_bootstrap.BOOTSTRAP_TIMEOUT_S + 0.2, cluster.heal)

    strikes = [lambda leader: leader.restart(loses_power=True), split]

    def check_and_strike(leader, entry):
        command = commands_in(entry)[0].command
        if isinstance(command, AskForSessions):
            assert command.claim == digest_of(secret_on(leader))
            if strikes:
                strikes.pop(0)(leader)
        else:
            assert leader.node.status().needs_sessions

    cluster.on_proposal(check_and_strike)
    async with cluster.running():
        for machine in cluster.machines.values():
            machine.before_operation_on(CLAIM_FILE, 1, machine.fill_briefly)
            # An empty state may be that of a node that has not caught up.
            assert [machine.node.refuses_users(if_empty=if_empty) for if_empty in (False, True)] == [False, True]
        await until(lambda: len(strikes) == 1)
        await open_chat_in_session(cluster)
        assert strikes == []

        machines = await cluster.by_role()
        await until(
            lambda: {digest_of(secret_on(machine)) for machine in machines} <= ReplayedLog(machines[0]).state.claims
        )
        await assert_specified(cluster)


async def stale_read(chat, machine):
    """Return the type of the outcome of a stale read without a session."""
    return type(await machine.execute(ListMembers(chat.user, chat.chat), timeout_s=0.3, consistency="stale"))


async def test_an_exposed_node_refuses_users_and_trusts_its_state_for_a_minute(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, logs_in=True, **QUIET) as chat:
        leader, exposed = await chat.cluster.by_role()
        chat.cluster.options |= BEHIND_PROXY
        with capture_logs() as lines:
            exposed.restart()
            await chat.cluster.by_role()
            await trio.sleep(0.2)
        assert [line["event"] for line in lines if line["log_level"] == "error"] == [auth_bootstrap.EXPOSED_PROBLEM]
        assert leader.node.status().refuses_users == ""
        assert await readiness(exposed) == "reachable"

        assert await stale_read(chat, exposed) is Members
        with leader.down():
            for wait_s, outcome in ((58, Members), (4, NotDone)):
                with exposed.paused():
                    await trio.sleep(wait_s)
                assert await stale_read(chat, exposed) is outcome

        await chat.cluster.commit(SetAdministrator(chat.user, chat.user, True))
        await chat.cluster.settled()
        assert await readiness(exposed) == "ready"
        assert await stale_read(chat, exposed) is Rejected


@pytest.mark.parametrize("in_session", [False, True])
async def test_a_rolled_back_database_does_not_make_a_node_trust_user_ids_again(in_session, tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, logs_in=True, **QUIET) as chat:
        cluster = chat.cluster
        peer, machine = await cluster.by_role()
        await cluster.stop(machine.node_id)
        database = machine.database.read_bytes()
        await cluster.start(machine.node_id)
        appointment = SetAdministrator(chat.user, chat.user, True)
        assert await cluster.commit(chat.signed(appointment) if in_session else appointment) == Done()
        await cluster.settled()

        with peer.down():
            with machine.down():
                machine.remove_database()
                machine.database.write_bytes(database)
            await trio.sleep(0.3)
            assert await stale_read(chat, machine) is NotDone, "the node trusts a user id"
        await cluster.by_role()
        assert await stale_read(chat, machine) is Rejected

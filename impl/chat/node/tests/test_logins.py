"""Whom a node trusts, and how a cluster whose nodes require logins gets its first administrator."""

from contextlib import nullcontext

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.harness.simulation.chat.claims import secret_on
from telegraft.impl.chat.commands import (
    AskForSessions,
    ClaimAdministration,
    CreateChat,
    CreateUser,
    Done,
    FindRegistration,
    ListMembers,
    Members,
    Register,
    RegisterByLink,
    Registration,
    Rejected,
    SetAdministrator,
    UserCreated,
    WriteInSession,
)
from telegraft.impl.chat.node.tests.secured_cluster import Secured
from telegraft.impl.chat.secrets import CLAIM_FILE, digest_of
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting, open_chat_in_session
from telegraft.impl.node.tests.monitoring import readiness
from telegraft.impl.node.tests.replayed_log import ReplayedLog, assert_specified
from telegraft.impl.node.tests.scripted_cluster import BEHIND_PROXY, QUIET, ScriptedCluster, ask, until
from telegraft.impl.runtime.config import is_loopback
from telegraft.model_checks.conformance.chat_lockstep import to_impl, to_spec
from telegraft.model_checks.conformance.chat_rules.arguments import all_requests
from telegraft.spec.chat import logins, service
from telegraft.spec.chat.account_types import InSession

pytestmark = pytest.mark.long

CLOSED = Rejected("registration-closed", 0)
GUARDS = {"session-needed", "session-ended", "out-of-scope", "not-an-administrator", "registration-closed"}


async def test_a_new_cluster_admits_only_the_holder_of_a_claim(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        digests = [await cluster.digest_on(node_id) for node_id in (1, 2)]
        for node in cluster.nodes.values():
            assert await ask(node, CreateUser("t", "eve")) == Rejected("session-needed", 0)
            assert await ask(node, FindRegistration()) == Registration(open=False)
            assert await ask(node, Register("t", "eve", "hash")) == CLOSED

        follower = cluster.nodes[3]
        registration = RegisterByLink("t", "ann", "hash", digests[0])
        created = await ask(follower, registration)
        assert await ask(follower, registration) == created
        for digest in digests:
            assert (await ask(follower, RegisterByLink("t", "bob", "hash", digest))).reason == "invalid-join-link"
        assert await ask(follower, Register("t", "eve", "hash")) == CLOSED
        assert (await cluster.leader()).raft.machine.auth.administrators == {created.user_id}
        await assert_specified(cluster)


async def test_a_user_from_before_the_first_administrator_gets_a_retry_and_can_claim(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        ann, session = await cluster.log_in("ann")
        follower = cluster.nodes[3]
        assert (await ask(follower, Register("t", "ann", "hash"))).user_id == ann

        claim = WriteInSession(session, ClaimAdministration(ann, await cluster.digest_on(3)))
        assert await ask(follower, claim) == Done()
        assert await ask(follower, claim) == Rejected("wrong-claim", 0)  # it serves once
        await assert_specified(cluster)


async def test_a_node_that_lags_admits_users_once_the_first_administrator_has_opened(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, **QUIET).running() as cluster:
        digest = await cluster.digest_on(1)
        with cluster.machines[3].isolated():
            assert await cluster.claim("ann", digest) == Done()
        assert not cluster.nodes[3].raft.machine.auth.administrators
        assert type(await ask(cluster.nodes[3], Register("t", "bob", "hash"))) is UserCreated


async def test_a_trusting_node_admits_nobody_to_an_unclaimed_cluster_that_requires_login(tmp_path, virtual_clock):
    """Releases before 0.11.0 began a cluster in this way."""
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        assert await cluster.commit(AskForSessions("claim")) == Done()
        assert await cluster.commit(Register("t", "eve", "hash")) == CLOSED
        assert type(await cluster.commit(RegisterByLink("t", "ann", "hash", "claim"))) is UserCreated


@pytest.mark.parametrize("has_chat", [False, True])
async def test_a_node_without_an_administrator_refuses_as_the_specification_does(has_chat, tmp_path, virtual_clock):
    class Names:
        count = 0

        def unique(self):
            self.count += 1
            return f"name-{self.count}"

    async with Secured(tmp_path, 1, seed=1).running() as cluster:
        bob, _ = await cluster.log_in("bob")
        ann, session = await cluster.log_in("ann")
        chat = 1
        if has_chat:
            chat = (await cluster.ask(WriteInSession(session, CreateChat(ann, "t", "tea")))).chat_id
        await cluster.digest_on(1)
        state = ReplayedLog(cluster.machines[1]).state
        assert not state.needs_sessions

        requests = list(all_requests(Names(), {"actor": [ann], "user_id": [bob], "chat_id": [chat]}))
        reasons = set()
        for command in [*requests, *(InSession(session, request) for request in requests)]:
            expected = logins.reply_to(state, command)
            if expected != service.apply(state, command)[1] and getattr(expected, "reason", "") in GUARDS:
                assert to_spec(await cluster.ask(to_impl(command))) == expected, command
                reasons.add(expected.reason)
        assert reasons == {"session-needed", "not-an-administrator", "registration-closed"}


async def test_a_node_logs_the_secrets_path_at_each_start_until_it_is_claimed(tmp_path, virtual_clock):
    async with Secured(tmp_path, 1, seed=1).running() as cluster:
        await cluster.digest_on(1)

        async def named_at_start(end):
            await end(1)
            with capture_logs() as logs:
                await cluster.start(1)
                leader = await cluster.leader()
                await trio.sleep(2)
            return leader, [line["do"] for line in logs if "first administrator" in line["event"]]

        leader, named = await named_at_start(cluster.crash)
        (steps,) = named
        leader, named = await named_at_start(cluster.stop)  # the database is synced now
        assert named == [steps]
        assert steps.endswith(f"telegraft auth register NAME --link {leader.config.data_dir / CLAIM_FILE}")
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
        await ask(leader, WriteInSession(session, ClaimAdministration(ann, await cluster.digest_on(1))))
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
        claim = WriteInSession(session, ClaimAdministration(ann, await cluster.digest_on(1)))
        # The connection to the leader breaks before the response arrives.
        leader.raft.on_applied.append(lambda *_: cluster.nodes[3].raft.on_loss(leader.config.node_id))
        leader.raft.on_applied.append(lambda *_: leader.raft.on_applied.clear())
        with pytest.raises(OutcomeUnknown):
            await ask(cluster.nodes[3], claim)
        assert not leader.raft.machine.auth.claims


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
        with pytest.raises(NotDone) if requires_login else nullcontext():
            await node.execute(ListMembers(ann, 1), timeout_s=1.0, consistency="stale")


@pytest.mark.parametrize(
    ("address", "is_one"),
    [("127.0.0.1:1", True), ("[::1]:1", True), ("localhost:1", True), ("0.0.0.0:1", False), ("chat.corp:1", False)],
)
def test_loopback_addresses_are_recognized(address, is_one):
    assert is_loopback(address) is is_one


async def test_every_node_gets_a_secret_despite_faults(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3, **QUIET, **BEHIND_PROXY)

    def split(_leader):
        cluster.isolate(1)
        cluster.isolate(2)
        cluster.clock.call_later(6, cluster.heal)

    strikes = [lambda leader: leader.restart(loses_power=True), split]
    cluster.on_proposal(lambda leader, _entry: strikes and strikes.pop(0)(leader))
    async with cluster.running():
        for machine in cluster.machines.values():
            machine.before_operation_on(CLAIM_FILE, 1, machine.fill_briefly)
        await until(lambda: not strikes)
        await open_chat_in_session(cluster)

        machines = await cluster.by_role()
        await until(
            lambda: {digest_of(secret_on(machine)) for machine in machines} <= ReplayedLog(machines[0]).state.claims
        )
        await assert_specified(cluster)


async def stale_read(chat, machine):
    """Return the type of the outcome of a stale read without a session."""
    return type(await machine.execute(ListMembers(chat.user, chat.chat), timeout_s=0.3, consistency="stale"))


async def test_each_node_decides_for_itself_and_can_trust_again(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, logs_in=True, **QUIET) as chat:
        trusting, strict = await chat.cluster.by_role()
        chat.cluster.options["trust_user_header"] = False
        strict.restart()
        await until(lambda: secret_on(strict))
        assert await readiness(strict) == "ready"
        assert [await stale_read(chat, machine) for machine in (trusting, strict)] == [Members, Rejected]
        assert [machine.node.status().needs_sessions for machine in (trusting, strict)] == [False, True]

        del chat.cluster.options["trust_user_header"]
        strict.restart()
        await chat.cluster.settled()
        await trio.sleep(0.5)
        assert await stale_read(chat, strict) is Members
        assert type(await chat.cluster.commit(CreateUser("t", "bob"))) is UserCreated

        await chat.cluster.commit(SetAdministrator(chat.user, chat.user, True))
        assert not ReplayedLog(trusting).state.claims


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

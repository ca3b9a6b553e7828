"""Access to a node's disk, and nothing else, appoints an administrator."""

import pytest
import trio

from telegraft.harness.simulation.chat.claims import has_request, secret_on
from telegraft.impl.chat.commands import (
    Done,
    MayOperate,
    QueryInSession,
    RedeemResetCode,
    Rejected,
)
from telegraft.impl.chat.node.claims import OFFER_TIMEOUT_S, POLL_S
from telegraft.impl.chat.node.tests.secured_cluster import Secured
from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE, digest_of
from telegraft.impl.node.tests.replayed_log import ReplayedLog, assert_specified
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    capture_node_logs,
    until,
)

pytestmark = pytest.mark.long

WRONG_CLAIM = Rejected("wrong-claim", 0)
WRONG_CODE = Rejected("wrong-reset-code", 0)


async def test_survivors_secret_claims_the_cluster_and_ends_all_others(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        digests = [await cluster.digest_on(node_id) for node_id in (1, 2, 3)]
        await cluster.crash((await cluster.leader()).config.node_id)
        assert await cluster.claim("ann", digests[2]) == Done()
        assert [await cluster.claim("eve", digest) for digest in digests] == [WRONG_CLAIM] * 3


@pytest.mark.parametrize("content", [b"\n", b"a", b"\xff" * 44, b"a" * 43])
async def test_damaged_secret_is_replaced_and_never_offered(content, tmp_path, virtual_clock):
    async with Secured(tmp_path, 1, seed=1).running() as cluster:
        await cluster.digest_on(1)
        cluster.put(1, CLAIM_FILE, content)
        digest = await cluster.digest_on(1)
        assert await cluster.claim("eve", digest_of(content.decode("latin-1").strip())) == WRONG_CLAIM
        assert await cluster.claim("ann", digest) == Done()


async def test_requested_claim_adds_an_administrator_and_revokes_earlier_secrets(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        used = await cluster.digest_on(3)
        assert await cluster.claim("ann", used) == Done()
        revoked = await cluster.new_claim(1)
        digest = await cluster.new_claim(3)
        assert [await cluster.claim("eve", old) for old in (used, revoked)] == [WRONG_CLAIM] * 2

        assert await cluster.claim("bob", digest) == Done()
        for name in ("ann", "bob"):
            user, session = await cluster.log_in(name)
            assert await cluster.ask(QueryInSession(session, MayOperate(user))) == Done()


async def test_requested_claim_survives_a_restart_and_resets_one_administrators_password(tmp_path, virtual_clock):
    async with Secured(tmp_path, 1, seed=1).running() as cluster:
        await cluster.claim("ann", await cluster.digest_on(1))
        await cluster.log_in("bob")
        digest = await cluster.new_claim(1)
        await cluster.stop(1)
        await cluster.start(1)

        assert await cluster.ask(RedeemResetCode("bob", digest, "new")) == WRONG_CODE
        assert await cluster.ask(RedeemResetCode("ann", digest, "new")) == Done()
        assert await cluster.ask(RedeemResetCode("ann", digest, "newer")) == WRONG_CODE
        assert await cluster.claim("bob", digest) == WRONG_CLAIM


async def test_secret_whose_offer_has_an_unknown_outcome_is_discarded(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, seed=1).running() as cluster:
        await cluster.claim("ann", await cluster.digest_on(3))
        leader = (await cluster.leader()).raft
        uncertain = set()

        def lose_response(*_):
            if leader.machine.auth.claims and not uncertain:
                uncertain.update(leader.machine.auth.claims)
                cluster.nodes[3].raft.on_loss(leader.config.node_id)

        leader.on_applied.append(lose_response)
        digest = await cluster.new_claim(3)
        assert len(uncertain - {digest}) == 1
        assert await cluster.claim("bob", digest) == Done()


async def test_node_that_missed_the_claim_and_lost_its_secret_gets_no_new_one(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, **QUIET).running() as cluster:
        late = cluster.machines[3]
        with capture_node_logs() as lines:
            digest = await cluster.digest_on(3)
        assert sum(line["machine"] is late and CLAIM_FILE in line.get("do", "") for line in lines) == 1

        with late.isolated():
            assert await cluster.claim("ann", digest) == Done()
            cluster.put(3, CLAIM_FILE)
            await trio.sleep(1.1 * POLL_S)
        await cluster.settled()
        await trio.sleep(0.5)
        assert not ReplayedLog(late).state.claims
        assert secret_on(late) == ""


async def test_requested_secret_is_new_and_durable_despite_a_fault(tmp_path, virtual_clock):
    async with Secured(tmp_path, 3, **QUIET).running() as cluster:
        machine = cluster.machines[3]
        used = await cluster.digest_on(3)
        assert await cluster.claim("ann", used) == Done()

        for fault, operation in (("partition", 0), ("full disk", 1), *(("power loss", step) for step in range(1, 5))):
            if fault == "partition":
                cluster.isolate(3)
                cluster.clock.call_later(POLL_S + OFFER_TIMEOUT_S + 0.2, cluster.heal)
            elif fault == "full disk":
                machine.before_operation_on(CLAIM_FILE, operation, machine.fill_briefly)
            else:
                machine.before_operation_on(CLAIM_FILE, operation, lambda: machine.restart(loses_power=True))
            cluster.put(3, CLAIM_REQUEST_FILE)
            await until(lambda: not has_request(machine))

            secret = secret_on(machine)
            machine.restart(loses_power=True)
            assert (secret_on(machine), has_request(machine)) == (secret, False), fault
            assert await cluster.claim("ann", used) == WRONG_CLAIM, fault
            used = digest_of(secret)
            assert await cluster.claim("ann", used) == Done(), fault
        await assert_specified(cluster)

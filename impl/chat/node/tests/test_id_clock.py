"""A cluster whose clocks were all wrong gets back expiry and true timestamps, while its ids keep increasing."""

import pytest
import trio

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.chat.replay.specified_log import commands_in
from telegraft.harness.simulation.cluster.machines import START_MS
from telegraft.impl.api.schemas.response_builders import event, message_page
from telegraft.impl.chat.commands import (
    CloseAccount,
    CreateChat,
    CreateUser,
    FindSession,
    Join,
    MakeToken,
    Manage,
    Send,
)
from telegraft.impl.chat.node.id_clock import LAST_MS
from telegraft.impl.chat.node.maintenance import HOUR_MS
from telegraft.impl.chat.snowflake import EPOCH_MS, TIME_SHIFT, unix_ms
from telegraft.impl.client import requests
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.replayed_log import ReplayedLog, assert_specified
from telegraft.impl.node.tests.scripted_cluster import (
    QUIET,
    ScriptedMachine,
    ask,
)
from telegraft.spec.chat import id_ahead_ms
from telegraft.spec.chat.account_types import CorrectClock

pytestmark = pytest.mark.long

YEAR_MS = 365 * 24 * HOUR_MS


async def write_ahead(chat, ahead_ms=5 * YEAR_MS):
    await chat.cluster.set_clocks(ahead_ms)
    assert await chat.date_error_s(chat.leader) == ahead_ms // 1000


@sampled("1-options0-False", "3-options1-True", "1-options2-True")
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("count", "options"), [(1, {}), (3, {}), (1, {"chat_process": "separate"})])
async def test_corrected_clocks_bring_back_expiry_and_true_dates(count, options, restarts, tmp_path, virtual_clock):
    async with chatting(tmp_path, count, **options) as chat:
        cluster = chat.cluster
        await write_ahead(chat)
        token = await ask(chat.leader, MakeToken(chat.user, "secret", "bot", False, 0, lasts_ms=2000))
        before = (await ask(chat.leader, chat.query)).items

        restarted = list(cluster.nodes) if restarts else []
        for node_id in restarted:
            await cluster.crash(node_id)
        await cluster.set_clocks(0)
        for node_id in restarted:
            await cluster.start(node_id)
        leader = await cluster.leader()
        assert await chat.date_error_s(leader) == 0
        assert (await ask(leader, FindSession(token.session_id))).items

        await trio.sleep(2.1)
        assert await chat.date_error_s(leader) == 0
        assert not (await ask(leader, FindSession(token.session_id))).items
        after = (await ask(leader, chat.query)).items
        assert after[:1] == before
        assert after[0].message_id < after[1].message_id < after[2].message_id


async def test_client_decodes_the_corrected_time(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await write_ahead(chat)
        chat.cluster.machines[1].clock_ahead_ms = 0
        assert await chat.date_error_s(chat.leader) == 0
        page = await ask(chat.leader, chat.query)
    assert requests.messages(await message_page(page)) == page
    assert requests.event_of(event(chat.chat, page.items[-1])).message == page.items[-1]


@pytest.mark.parametrize("error_ms", [5 * YEAR_MS, -YEAR_MS, HOUR_MS // 2])
async def test_clock_that_jumps_back_and_forth_keeps_stored_responses_and_ids(error_ms, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        first = await chat.send(chat.leader, "once")
        for ahead_ms in (error_ms, 0) * sized(10, 50):
            chat.cluster.machines[1].clock_ahead_ms = ahead_ms
            assert await chat.send(chat.leader, "once") == first
        assert await chat.date_error_s(chat.leader) == 0
        assert unix_ms(chat.leader.raft.machine.last_id) - START_MS < max(error_ms, 0) + 60_000


@pytest.mark.parametrize("jump_ms", [YEAR_MS, HOUR_MS // 2])
async def test_repeated_jumps_forward_expire_no_stored_response(jump_ms, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        first = await chat.send(chat.leader, "once")
        for _ in range(50):
            chat.cluster.machines[1].clock_ahead_ms += jump_ms
            assert await chat.send(chat.leader, "once") == first
        assert await chat.date_error_s(chat.leader) == 50 * jump_ms // 1000


async def test_jump_forward_without_a_write_leaves_no_trace(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await chat.cluster.set_clocks(YEAR_MS)
        await trio.sleep(1)
        await chat.cluster.set_clocks(0)
        posted = await chat.send(chat.leader, "later")
        assert unix_ms(posted.message_id) - START_MS < 60_000


async def test_new_leader_uses_a_correction_that_it_has_not_applied(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        monkeypatch.setattr(follower.raft.applier, "take", lambda *_, **__: None)
        await write_ahead(chat)
        await chat.cluster.set_clocks(0)
        await trio.sleep(1)

        stamp = follower._stamper.stamp(Send(chat.user, chat.chat, "next", "x"))
        posted = await chat.send(chat.leader, "next")
        assert stamp >> TIME_SHIFT == posted.message_id >> TIME_SHIFT


async def test_correction_leaves_the_last_ids_for_writes(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        await chat.cluster.set_clocks(EPOCH_MS + LAST_MS - START_MS - 4000)
        await chat.send(chat.leader, "near the end")
        await chat.cluster.set_clocks(0)
        await trio.sleep(5)
        await chat.cluster.set_clocks(YEAR_MS)
        assert (await chat.send(chat.leader, "later")).message_id >> TIME_SHIFT == LAST_MS


async def log_time_lead_ms(chat, ahead_ms):
    """Send a message and check its date. Return the time that expires sessions, less the true time."""
    leader, *_ = await chat.cluster.by_role()
    message_id = await chat.post()
    state = ReplayedLog(leader).state.chat
    elapsed_ms = trio.current_time() * 1000
    dated_ms = unix_ms(message_id) - id_ahead_ms(state, message_id)
    assert dated_ms - START_MS - elapsed_ms == pytest.approx(ahead_ms, abs=50)
    return state.time_ms - elapsed_ms


def corrections(machine):
    return sum(isinstance(command, CorrectClock) for command in ReplayedLog(machine).commands)


@pytest.mark.parametrize(("count", "writes_at_once"), [(1, False), (3, True)])
async def test_only_a_jump_of_more_than_three_seconds_is_corrected(count, writes_at_once, tmp_path, virtual_clock):
    async with chatting(tmp_path, count, **QUIET) as chat:
        leader, *_ = machines = await chat.cluster.by_role()
        ahead_ms = 0
        for jump_ms in (2800, -2800, -4600, 3200, 25 * HOUR_MS):  # time passes until a jump back is noticed
            is_corrected = abs(jump_ms) > 3000
            lead_ms = await log_time_lead_ms(chat, ahead_ms)
            before = corrections(leader)
            ahead_ms += jump_ms
            for machine in machines[-2:]:  # a majority
                machine.clock_ahead_ms = ahead_ms
            if writes_at_once:
                await chat.post()
            await trio.sleep(1.4 if is_corrected else 2.8)
            if jump_ms < 0:
                assert corrections(leader) - before == is_corrected, "sessions must age without a write"

            gain_ms = await log_time_lead_ms(chat, ahead_ms) - lead_ms
            assert gain_ms == pytest.approx(0 if is_corrected else jump_ms, abs=50)
            assert corrections(leader) - before == is_corrected
            await chat.cluster.set_clocks(ahead_ms)
        await assert_specified(chat.cluster)


async def test_leader_that_dies_as_it_corrects_a_jump_costs_sessions_an_hour_at_most(tmp_path, virtual_clock):
    async with chatting(tmp_path, **QUIET) as chat:
        cluster = chat.cluster
        strikes = []

        def strike(leader, entry):
            if strikes and isinstance(commands_in(entry)[0].command, CorrectClock):
                strikes.pop()(leader)

        def restart_before_commit(leader):
            cluster.clock.call_later(0.002, leader.restart)

        cluster.on_proposal(strike)
        lead_ms = await log_time_lead_ms(chat, 0)
        for ahead_ms, restart, most_ms in (
            (-3 * HOUR_MS, restart_before_commit, 0),
            (6 * YEAR_MS, ScriptedMachine.restart, HOUR_MS),
            (0, lambda _: None, 0),
        ):
            strikes.append(restart)
            for machine in cluster.machines.values():
                machine.disk_delay_s = 0.1
            await cluster.set_clocks(ahead_ms)
            await trio.sleep(0.3)
            await chat.post()
            for machine in cluster.machines.values():
                machine.disk_delay_s = 0.0
            await trio.sleep(0.4)

            before_ms = lead_ms
            lead_ms = await log_time_lead_ms(chat, ahead_ms)
            assert lead_ms - before_ms <= most_ms + 50
            assert strikes == []
        await assert_specified(cluster)


async def test_years_that_ids_cannot_represent_do_no_lasting_harm(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        cluster = chat.cluster
        await cluster.set_clocks(80 * YEAR_MS)
        assert (await cluster.machines[1].execute(chat.new_message())).reason == "wrong-clock"

        # The time stands still, so commands that assign several ids share milliseconds.
        await cluster.set_clocks(-10 * YEAR_MS)
        guest = (await cluster.commit(CreateUser("t", "guest"))).user_id
        await cluster.commit(CreateChat(guest, "t", "chat", private=True))
        await cluster.commit(Join(guest, chat.chat, "t"))
        await cluster.commit(Manage(chat.user, chat.chat, "t", "ban", guest))
        await cluster.commit(CloseAccount(guest, guest, ""))
        await chat.leader.execute_many([chat.new_message() for _ in range(3)], timeout_s=2.0)
        await chat.post()

        await cluster.set_clocks(0)
        await log_time_lead_ms(chat, 0)
        await assert_specified(cluster)

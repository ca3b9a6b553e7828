"""What browsers receive from complete nodes, in virtual time."""

import json
from base64 import urlsafe_b64decode
from itertools import pairwise

import pytest
import trio
from py_vapid import Vapid02

from telegraft.impl.chat import commands
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread
from telegraft.impl.chat.push import client, recipient, responses, sender
from telegraft.impl.chat.push.client import REQUESTS_PER_SERVICE
from telegraft.impl.chat.push.keys import new_key
from telegraft.impl.chat.push.responses import Response
from telegraft.impl.chat.push.tests.browsers import CONTACT, HANG, SERVER_KEY, subscribed_team
from telegraft.impl.chat.rules import accounts
from telegraft.impl.node.tests.scripted_cluster import capture_node_logs, until

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def logs():
    """The sender survives its own bugs, so only the log shows them."""
    with capture_node_logs() as lines:
        yield lines
    assert [line for line in lines if line.get("exc_info")] == []
    assert "secret-path" not in str(lines)


def pauses_s(browser):
    return [round(later.at - earlier.at) for earlier, later in pairwise(browser.requests)]


@pytest.mark.parametrize("process", ["none", "child"])
async def test_mention_is_pushed_once_signed_and_encrypted(tmp_path, virtual_clock, monkeypatch, process):
    monkeypatch.setattr("telegraft.impl.chat.node.data_directory.Process", InThread)
    async with subscribed_team(tmp_path, chat_process=process) as team:
        seq = await team.say("@bob **tea** is ready")
        await trio.sleep(3.5)
        (request,) = team.browser.requests
        await team.say("for nobody")
        await trio.sleep(4)

        assert team.browser.requests == [request]
        assert request.payload == {
            "user_id": str(team.bob),
            "chat_id": str(team.chat),
            "message_id": str((await team.stored())[0].position),
            "seq": seq,
            "count": 1,
            "title": "ann in tea",
            "body": "@bob tea is ready",
        }
        assert 86_390 < int(request.headers["TTL"]) < 86_400

        authorization = request.headers["Authorization"]
        claims = json.loads(urlsafe_b64decode(authorization.split(".")[1] + "=="))
        assert Vapid02.verify(authorization)
        assert authorization.endswith(SERVER_KEY.public)
        assert (claims["aud"], claims["sub"]) == ("https://one.invalid", CONTACT)
        assert 0 < claims["exp"] - team.leader.cluster_time_ms() / 1000 < 86_400


async def test_bot_and_new_direct_chat_are_pushed_in_order_without_a_topic(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path) as team:
        other = await team.subscribe()
        hook = await team.commit(commands.MakeToken(team.bob, "digest", "alerts", False, team.chat, 0, scope="webhook"))
        direct = await team.commit(commands.OpenDirect(team.ann, "direct", team.bob))
        await team.say("\N{TEAPOT}" * 4000, direct.chat_id)
        await team.commit(commands.SendAsBot(team.bob, team.chat, "alert", "@channel down"), hook.session_id)
        await trio.sleep(4)

        requests = team.browser.requests + other.requests
        assert [request.payload["title"] for request in requests] == ["ann", "alerts (bot) in tea"] * 2
        assert not any("Topic" in request.headers for request in requests)
        assert 2040 < requests[0].size_bytes <= 2048


async def invite_bob(team):
    chat = (await team.commit(commands.CreateChat(team.ann, "create", "incident"))).chat_id
    return chat, await team.commit(commands.Invite(team.ann, chat, "invite", team.bob))


@pytest.mark.parametrize("is_missed", [False, True])
async def test_invitation_is_pushed_by_one_leader_without_the_texts_of_its_chat(tmp_path, virtual_clock, is_missed):
    async with subscribed_team(tmp_path) as team:
        chat, invite = await invite_bob(team)
        await team.say("@bob a secret", chat)
        if is_missed:
            await team.restart_leader()
        await trio.sleep(6)
        (request,) = team.browser.requests
        await team.restart_leader()
        await trio.sleep(6)

        assert team.browser.requests == [request]
        assert request.payload == {
            "kind": "invitation",
            "user_id": str(team.bob),
            "invited_to": str(chat),
            "message_id": str(invite.message_id),
            "seq": invite.seq,
            "count": 1,
            "title": "ann invited you to incident",
            "body": "Open Telegraft to accept or decline.",
        }


@pytest.mark.parametrize("answer", [commands.Join, commands.Decline])
async def test_invitation_that_is_answered_before_a_retry_is_skipped(tmp_path, virtual_clock, answer):
    async with subscribed_team(tmp_path) as team:
        team.browser.responses = [Response(503)]
        chat, _ = await invite_bob(team)
        await trio.sleep(4)
        await team.commit(answer(team.bob, chat, "answer"))
        await team.say("@bob elsewhere")
        await trio.sleep(6)
        assert team.browser.bodies[1:] == ["@bob elsewhere"]


ENDINGS = {
    "logged out": lambda team, _: team.commit(commands.EndSession(team.bob, team.browser.session)),
    "logged out elsewhere": lambda team, _: team.commit(commands.EndOtherSessions(team.bob)),
    "password changed": lambda team, _: team.commit(commands.SetPassword(team.bob, before="hash", password="new")),
    "password reset": lambda team, _: team.commit(commands.ResetPassword(team.ann, team.bob, "new")),
    "unsubscribed": lambda team, _: team.commit(commands.UnsubscribePush(team.bob), team.browser.session),
    "replaced": lambda team, _: team.subscribe(session=team.browser.session),
}
WITHDRAWALS = ENDINGS | {
    "read": lambda team, seq: team.commit(commands.MoveMarker(team.bob, team.chat, seq)),
    "muted": lambda team, _: team.commit(commands.SetMuted(team.bob, team.chat, True)),
    "deleted": lambda team, seq: team.commit(commands.SendAbout(team.ann, team.chat, "d", "delete", seq, "")),
    "left": lambda team, _: team.commit(commands.Leave(team.bob, team.chat, "leave")),
    "chat deleted": lambda team, _: team.commit(commands.DeleteChat(team.ann, team.chat)),
}


@pytest.mark.parametrize("how", WITHDRAWALS)
async def test_notification_that_is_withdrawn_just_before_a_retry_is_skipped(tmp_path, virtual_clock, how):
    async with subscribed_team(tmp_path) as team:
        other_chat = await team.new_chat()
        team.browser.responses = [Response(503)]
        seq = await team.say("@bob")
        await trio.sleep(4.9)
        await WITHDRAWALS[how](team, seq)
        await team.say("@bob elsewhere", other_chat)
        await trio.sleep(6)

        assert team.browser.bodies == (["@bob"] if how in ENDINGS else ["@bob", "@bob elsewhere"])
        assert team.statistics.subscriptions == len(await team.stored())


async def test_expired_session_gets_no_push_although_its_row_remains(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(accounts, "LIFETIME_MS", 5000)
    async with subscribed_team(tmp_path) as team:
        await trio.sleep(5)
        await team.commit(commands.Send(team.ann, team.chat, "late", "@bob"), await team.log_in(team.ann))
        await trio.sleep(4)
        assert team.browser.requests == []
        assert len(await team.stored()) == 1


async def test_user_who_reads_along_gets_no_push(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path) as team:
        for _ in range(5):
            seq = await team.say("@bob")
            await trio.sleep(2)
            await WITHDRAWALS["read"](team, seq)
        await trio.sleep(4)
        assert team.browser.requests == []


async def test_chat_that_never_pauses_pushes_its_newest_message_every_few_seconds(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path) as team:
        for number in range(15):
            await team.say(f"@bob {number}")
            await trio.sleep(0.7)
        assert team.browser.bodies == ["@bob 4", "@bob 9", "@bob 14"]
        assert [request.payload["count"] for request in team.browser.requests] == [5, 10, 15]


async def test_subscriber_that_misses_events_scans_the_chats(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(recipient, "SCAN_PAGE", 1)
    async with subscribed_team(tmp_path) as team:
        team.leader.subscriptions.resync()
        await team.say("@bob 1", await team.new_chat())
        await team.say("@bob 2")
        await trio.sleep(4)
        assert team.browser.bodies == ["@bob 1", "@bob 2"]


async def test_new_leader_sends_what_was_missed_and_repeats_nothing(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path, 3) as team:
        await team.say("@bob before", await team.new_chat())
        await trio.sleep(4)
        await team.say("@bob missed")
        await team.cluster.crash(team.cluster.leader_id())
        await trio.sleep(6)
        assert team.browser.bodies == ["@bob before", "@bob missed"]


async def test_position_of_a_newer_push_hides_no_other_chat_from_the_next_leader(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path) as team:
        quiet = await team.new_chat()
        await team.say("@bob 1")
        await trio.sleep(2)
        await team.say("@bob 2", quiet)
        await team.say("@bob 3")
        await trio.sleep(2)
        assert team.browser.bodies == ["@bob 3"]

        await team.restart_leader()
        await until(lambda: "@bob 2" in team.browser.bodies)


async def test_deposed_leader_stops_sending_and_resumes_when_it_leads_again(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path, 3) as team:
        first = team.leader
        for number in range(2):
            leader = team.leader
            await team.say(f"@bob {number}")
            target = first.config.node_id if number else first.config.node_id % 3 + 1
            await team.cluster.machines[leader.config.node_id].call(leader.transfer, target, timeout_s=3)
            await trio.sleep(4)
            assert not leader.subscriptions.has_subscribers()
            assert leader.statistics().push.subscriptions == 0
        assert team.browser.bodies == ["@bob 0", "@bob 1"]


async def test_leader_that_is_cut_off_leaves_the_push_to_its_successor(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path, 3) as team:
        first = team.leader
        await team.say("@bob")
        await trio.sleep(2.9)
        team.cluster.isolate(first.config.node_id)
        await until(lambda: team.browser.requests)
        team.cluster.heal()
        await trio.sleep(6)
        assert (team.browser.bodies, first.statistics().push.sent) == (["@bob"], 0)


async def test_leader_serves_a_subscription_that_it_received_in_a_snapshot(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path, snapshot_entries=5, keep_entries=0) as team:
        for _ in range(10):
            await team.say("for nobody")
        await team.cluster.join(2)
        await team.say("@bob")
        await team.cluster.machines[1].call(team.leader.transfer, 2, timeout_s=3)
        await trio.sleep(4)
        assert (team.browser.bodies, team.statistics.sent) == (["@bob"], 1)


async def test_message_in_its_last_second_has_a_positive_ttl(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(client, "TTL_S", 3.5)
    async with subscribed_team(tmp_path) as team:
        await team.say("@bob")
        await until(lambda: team.browser.requests)
        assert team.browser.requests[0].headers["TTL"] == "1"


async def test_message_that_outlives_its_ttl_is_not_retried(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(recipient, "TTL_S", 4)
    async with subscribed_team(tmp_path) as team:
        team.browser.responses = [Response(500)]
        await team.say("@bob")
        await trio.sleep(8)
        assert len(team.browser.requests) == 1


async def test_each_status_drops_shortens_retries_or_abandons(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(recipient, "MAX_ATTEMPTS", 4)
    monkeypatch.setattr(responses, "MAX_BACKOFF_S", 5)
    expected_pauses_s = {301: [], 403: [], 404: [], 410: [], 413: [0]}
    expected_pauses_s |= {406: [6, 6, 6], 429: [6, 6, 6], 500: [2, 4, 5], 0: [2, 4, 5]}
    async with subscribed_team(tmp_path) as team:
        browsers = {status: await team.subscribe() for status in expected_pauses_s}
        for status, browser in browsers.items():
            browser.responses = [Response(status, "6" if status in (406, 429) else "")] * 9
        await team.say("@bob")
        await trio.sleep(30)

        assert {status: pauses_s(browser) for status, browser in browsers.items()} == expected_pauses_s
        assert browsers[413].bodies == ["@bob", ""]
        kept = {subscription.session_id for subscription in await team.stored()}
        assert [status for status, browser in browsers.items() if browser.session not in kept] == [404, 410]
        assert (team.statistics.sent, team.statistics.abandoned, team.statistics.dropped) == (1, 7, 2)


async def test_hanging_service_gets_few_requests_and_delays_no_other(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(sender, "PAGE", 4)
    async with subscribed_team(tmp_path) as team:
        users = [await team.new_member() for _ in range(REQUESTS_PER_SERVICE + 3)]
        slow = [await team.subscribe(f"{user}.two.invalid", user=user) for user in users]
        for browser in slow:
            browser.responses = [HANG]
        for number in range(2):
            await team.say(f"@all {number}")
            await trio.sleep(3.5)

        assert team.browser.bodies == ["@all 0", "@all 1"]
        assert sum(len(browser.requests) for browser in slow) == REQUESTS_PER_SERVICE
        await until(lambda: team.statistics.sent == 2 + len(slow), within_s=30)


async def test_hanging_endpoints_of_one_user_delay_nobody_else_on_their_service(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path) as team:
        user = await team.new_member()
        slow = [await team.subscribe(user=user) for _ in range(REQUESTS_PER_SERVICE)]
        for browser in slow:
            browser.responses = [HANG]
        for number in range(2):
            await team.say(f"@all {number}")
            await trio.sleep(3.5)
        assert team.browser.bodies == ["@all 0", "@all 1"]

        # Those that end while they wait must not strand the others.
        waiting = [browser for browser in slow if not browser.requests]
        for browser in waiting[:4]:
            await team.commit(commands.UnsubscribePush(user), browser.session)
        await until(lambda: team.statistics.sent == 2 + len(slow) - 4, within_s=30)


async def test_positions_share_entries_and_an_idle_sender_does_nothing(tmp_path, virtual_clock):
    async with subscribed_team(tmp_path, limits={"session_recheck_s": 2}) as team:
        for _ in range(9):
            await team.subscribe()
        await team.say("@bob")
        last_index = team.leader.status().last_index
        await trio.sleep(6)
        assert len({subscription.position for subscription in await team.stored()}) == 1

        queries = team.leader.statistics().applier.queries
        await trio.sleep(10)
        assert team.leader.statistics().applier.queries == queries
        assert team.leader.status().last_index <= last_index + 2
        assert not team.leader.subscriptions.users(), "a subscription makes nobody appear online"


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"push_key_file": None}, "not set"),
        ({"push_key_file": "other.pem"}, "another key"),
        ({"push_hosts": ("other.invalid",)}, "push_hosts"),
    ],
)
async def test_leader_with_other_options_reports_and_keeps_the_subscription(
    tmp_path, virtual_clock, monkeypatch, logs, options, why
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "other.pem").write_bytes(new_key())
    async with subscribed_team(tmp_path) as team:
        await team.restart_leader(**options)
        await team.say("@bob")
        await trio.sleep(4)

        assert team.browser.requests == []
        assert team.statistics.unusable == len(await team.stored()) == 1
        assert sum(why in line.get("why", "") for line in logs) == 1


async def test_exception_in_the_sender_is_logged_and_the_push_is_retried(tmp_path, virtual_clock, monkeypatch, logs):
    monkeypatch.setattr(sender, "BUG_PAUSE_S", 1)
    async with subscribed_team(tmp_path) as team:
        team.browser.responses = [RuntimeError("a bug")]
        await team.say("@bob")
        await until(lambda: team.statistics.sent == 1)

    (error,) = [line for line in logs if line.get("exc_info")]
    logs.remove(error)

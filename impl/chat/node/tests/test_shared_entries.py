"""Concurrent writes share a log entry, and each keeps its own deadline and outcome."""

from contextlib import asynccontextmanager
from functools import partial
from itertools import product

import pytest
import trio

from telegraft.impl.api.auth.sessions import WebhookService
from telegraft.impl.chat.commands import (
    ABOUT,
    SCHEMA_VERSION,
    EndSession,
    FindOwnChat,
    Join,
    Leave,
    LogIn,
    MakeToken,
    MarkerMoved,
    MoveMarker,
    Posted,
    Register,
    Send,
    SendAbout,
    SendAsBot,
    WriteInSession,
    encode_command,
    with_step_limit,
)
from telegraft.impl.chat.commands.batch_entry import BatchEntry, can_batch, count_writes, encode_batch, shared_bytes
from telegraft.impl.chat.node.node import MAX_ENTRY_BYTES
from telegraft.impl.chat.recovery import VERIFY_BATCH, replayed
from telegraft.impl.chat.state_machine import NO_ORIGIN, writes_of
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime.limits import Limits

pytestmark = pytest.mark.long

STEP_S = 0.01
"""Longer than a message takes between two nodes."""


class Burst:
    """Requests that reach the leader's queue in order, and leave it in one turn."""

    def __init__(self, chat, nursery):
        self._chat = chat
        self._nursery = nursery
        self.outcomes = []  # replies; the reason of a refusal, "unknown", or None after a cancellation
        self.entry_sizes = []

    async def add(self, request, node=None, timeout_s=3.0):
        """Start a write or a list of writes, and return the scope that cancels it."""
        node = node or self._chat.leader
        method = node.execute_many if isinstance(request, list) else node.execute
        scope = trio.CancelScope()
        self._nursery.start_soon(self._run, partial(method, request, timeout_s=timeout_s), scope, len(self.outcomes))
        self.outcomes.append(None)
        await trio.sleep(STEP_S)
        return scope

    async def _run(self, call, scope, position):
        try:
            with scope:
                self.outcomes[position] = await call()
        except NotDone as error:
            self.outcomes[position] = error.reason
        except OutcomeUnknown:
            self.outcomes[position] = "unknown"


@asynccontextmanager
async def burst_in(chat):
    driver = chat.leader.raft.driver
    log = driver.core.log
    first_index = log.last_index + 1
    async with trio.open_nursery() as nursery:
        burst = Burst(chat, nursery)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(driver, "_room_in_log", lambda: (0, 0))
            yield burst
    entries = log.slice(first_index, log.last_index)
    burst.entry_sizes = [len(writes_of(entry).commands) for entry in entries if entry.payload]


def send(chat, text):
    return Send(chat.user, chat.chat, text, text)


async def log_in_member(chat):
    """Return the user id and the session id of a new member."""
    user = (await ask(chat.leader, Register("r", "bob", "hash"))).user_id
    await ask(chat.leader, Join(user, chat.chat, "j"))
    return user, (await ask(chat.leader, LogIn(user, "hash", "digest", "phone"))).session_id


async def test_writes_of_all_kinds_users_and_nodes_share_an_entry_and_get_their_own_replies(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        bob, session = await log_in_member(chat)
        one, other = (chat.cluster.nodes[node_id] for node_id in chat.followers)
        applied_before = chat.leader.statistics().writes.applied
        async with burst_in(chat) as burst:
            await burst.add(send(chat, "tea, @bob?"))
            await burst.add(WriteInSession(session, SendAbout(bob, chat.chat, "a", "reply", 3, "yes")), one)
            await burst.add(WriteInSession(session, SendAbout(bob, chat.chat, "b", "react", 3, "+")))
            await burst.add([send(chat, "milk"), send(chat, "sugar")], other)
            await burst.add([send(chat, "lemon")])
            await burst.add(SendAbout(chat.user, chat.chat, "c", "edit", 3, "coffee?"), other)
            await burst.add(WriteInSession(session, MoveMarker(bob, chat.chat, 4)), one)
            await burst.add(send(chat, "tea, @bob?"), one)
            await burst.add(Send(chat.user, chat.chat, "milk", "cream"))

        text, reply, reaction, pair, single, edit, marker, retry, reused = burst.outcomes
        posted = [text, reply, reaction, *pair, *single, edit]
        assert burst.entry_sizes == [10]
        assert posted == [Posted(seq, text.message_id + seq - 3, seq) for seq in range(3, 10)]
        assert marker == MarkerMoved(4, 9)
        assert retry == text
        assert reused.reason == "transaction-reused"
        assert chat.leader.statistics().writes.applied == applied_before + 10

        await chat.cluster.settled()
        assert len(set(chat.cluster.digests().values())) == 1


async def test_changes_of_access_and_deletions_get_their_own_entries_in_order(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        bob, session = await log_in_member(chat)
        changes = [
            SendAbout(chat.user, chat.chat, "d", "delete", 2, ""),
            Leave(bob, chat.chat, "l"),
            EndSession(bob, session),
        ]
        async with burst_in(chat) as burst:
            for number, change in enumerate(changes):
                await burst.add(change)
                await burst.add(WriteInSession(session, Send(bob, chat.chat, f"{number}", "x")))
                await burst.add(send(chat, f"{number}"))

        assert burst.entry_sizes == [1, 2] * 3
        assert [getattr(reply, "reason", "") for reply in burst.outcomes[1::3]] == ["", "not-a-member", "session-ended"]


@pytest.mark.parametrize("asked", [0, 1], ids=["leader", "follower"])
async def test_timeout_or_cancellation_of_a_write_does_not_affect_its_neighbors(asked, tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        node = chat.cluster.nodes[[chat.leader_id, *chat.followers][asked]]
        chat.cluster.machines[chat.followers[0]].disk_delay_s = 0.5
        async with burst_in(chat) as burst:
            await burst.add(send(chat, "late in the log"), node, timeout_s=0.3)
            await burst.add(send(chat, "late in the queue"), node, timeout_s=STEP_S)
            (await burst.add(send(chat, "cancelled in the queue"))).cancel()
            (await burst.add(send(chat, "cancelled in the log"))).relative_deadline = 0.3
            await burst.add(send(chat, "done"), node)
            assert chat.leader.statistics().writes.waiting == 3

        # A follower's deadline passes before the leader's refusal can reach it.
        withdrawn = "overloaded" if node is chat.leader else "unknown"
        assert burst.outcomes[:4] == ["unknown", withdrawn, None, None]
        assert burst.outcomes[4].seq == 4
        assert burst.entry_sizes == [3]
        assert await chat.texts(chat.leader) == ["late in the log", "cancelled in the log", "done"]


async def test_refused_or_oversized_write_fails_alone(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        async with burst_in(chat) as burst:
            await burst.add(send(chat, "a"))
            await burst.add(SendAbout(chat.user, chat.chat, "p", "unknown", 1, ""))
            await burst.add([Send(chat.user, chat.chat, "huge", "." * MAX_ENTRY_BYTES)])
            await burst.add(send(chat, "b"))
            await burst.add(send(chat, "c"))

        assert burst.outcomes[1] == "earlier-release"
        assert burst.outcomes[2][0].reason == "too-large"
        assert burst.entry_sizes == [1, 2]
        assert await chat.texts(chat.leader) == ["a", "b", "c"]


async def test_unencodable_write_fails_alone_on_a_leader_and_on_a_follower(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        writes = [
            send(chat, "\ud800"),
            Join(chat.user, chat.chat, "\ud800"),
            MoveMarker(chat.user, chat.chat, 2**64),
            Leave(chat.user, -(2**64), "l"),
        ]
        nodes = chat.cluster.nodes.values()
        async with burst_in(chat) as burst:
            await burst.add(send(chat, "a"))
            for node, write in product(nodes, writes):
                with pytest.raises((UnicodeEncodeError, OverflowError)):
                    await node.execute(write, timeout_s=1.0)
                with pytest.raises((UnicodeEncodeError, OverflowError)):
                    await node.execute_many([send(chat, "in its batch"), write], timeout_s=1.0)
            await burst.add(send(chat, "b"))

        assert burst.entry_sizes == [2]
        assert await chat.texts(chat.leader) == ["a", "b"]
        assert [node.raft.requests.open for node in nodes] == [0, 0]


async def test_integers_beyond_sqlites_range_get_the_same_replies_shared_as_alone(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:

        def writes(prefix):
            for number in (2**63, 2**64 - 1, -(2**63)):
                yield WriteInSession(number, send(chat, prefix))
                for user, chat_id, seq in (
                    (number, chat.chat, 1),
                    (chat.user, number, 1),
                    (chat.user, chat.chat, number),
                ):
                    yield MoveMarker(user, chat_id, seq)
                    yield SendAbout(user, chat_id, f"{prefix} {number}", "reply", seq, "x")

        alone = [await ask(chat.leader, write) for write in writes("alone")]
        async with burst_in(chat) as burst:
            for write in writes("shared"):
                await burst.add(write)
            await burst.add(send(chat, "a"))

        assert burst.entry_sizes == [len(alone) + 1]
        assert burst.outcomes[:-1] == alone
        assert await chat.texts(chat.leader) == ["a"]


@pytest.mark.parametrize(("writes_per_entry", "stays_ready"), [(1, True), (10, False)])
async def test_readiness_of_a_lagging_member_depends_on_the_writes_that_it_lacks(
    writes_per_entry, stays_ready, tmp_path, virtual_clock
):
    async with chatting(tmp_path, limits=Limits(max_uncommitted_entries=20, max_entries_per_append=1)) as chat:
        await chat.cluster.settled()
        driver = chat.cluster.nodes[chat.followers[0]].raft.driver
        backlogs = []
        driver.on_step.append(lambda *_: backlogs.append(driver.catch_up.backlog))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(driver, "take", lambda event: None)
            for _ in range(6):
                await chat.leader.execute_many([send(chat, "a")] * writes_per_entry, timeout_s=1.0)

        await chat.cluster.settled()
        assert any(backlogs) != stays_ready
        assert driver.catch_up.backlog == 0


def test_replay_for_a_verification_bounds_its_batches_by_their_writes():
    payload = encode_batch(BatchEntry((MoveMarker(1, 2, 3),) * (VERIFY_BATCH // 2)))
    entries = [Entry(index, 1, payload) for index in range(1, 6)]
    with replayed(NO_ORIGIN, None, entries, len(entries)) as copy:
        assert copy.progress.batches == 3


async def webhook_at_follower(chat):
    token = await ask(chat.leader, MakeToken(chat.user, "secret", "monitor", True, chat.chat, 0, scope="webhook"))
    (follower,) = [node for node in chat.cluster.nodes.values() if node is not chat.leader]
    return follower, WebhookService(follower, token.session_id)


async def test_messages_of_webhooks_share_an_entry_with_those_of_users(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        _, webhook = await webhook_at_follower(chat)
        async with burst_in(chat) as burst:
            await burst.add(send(chat, "a"), webhook)
            await burst.add(send(chat, "b"))
            await burst.add([send(chat, "c"), send(chat, "d")], webhook)
        assert burst.entry_sizes == [4]
        messages = (await ask(chat.leader, chat.query)).items
        assert [message.bot for message in messages] == ["monitor", "", "monitor", "monitor"]


async def test_full_batch_of_a_webhook_takes_one_entry(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2) as chat:
        _, webhook = await webhook_at_follower(chat)
        async with burst_in(chat) as burst:
            await burst.add([send(chat, f"{number}") for number in range(512)], webhook, timeout_s=0.3)
        assert burst.entry_sizes == [512]
        assert [reply.seq for reply in burst.outcomes[0]] == [*range(2, 514)]
        assert (await ask(chat.leader, FindOwnChat(chat.user, chat.chat))).unread == 100


async def test_limits_on_unapplied_entries_and_on_batches_count_each_shared_write(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=Limits(max_unapplied_entries=5, max_apply_entries=3)) as chat:
        raft = chat.leader.raft
        in_log = []
        batch_sizes = []
        raft.on_applied.append(lambda *_: in_log.append(raft.writes.statistics().in_log))
        raft.on_applied.append(lambda entries, _: batch_sizes.append(sum(count_writes(one.payload) for one in entries)))
        async with burst_in(chat) as burst:
            for number in range(12):
                await burst.add(send(chat, f"{number}"))
        assert burst.entry_sizes[:2] == [3, 2]
        assert (max(in_log), max(batch_sizes)) == (5, 3)
        assert [reply.seq for reply in burst.outcomes] == [*range(2, 14)]


async def test_each_write_of_a_lost_entry_is_repeated_only_if_that_is_safe(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        async with burst_in(chat) as burst:
            await burst.add(send(chat, "a"), timeout_s=8.0)
            await burst.add(MoveMarker(chat.user, chat.chat, 1), timeout_s=8.0)
            chat.cluster.isolate(chat.leader_id)
            virtual_clock.call_later(1.5, chat.cluster.heal)

        assert burst.outcomes[0].seq == 2
        assert burst.outcomes[1] == "unknown"
        statistics = chat.leader.statistics().writes
        assert (statistics.overtaken, statistics.shared_entries) == (2, 0)


def test_writes_that_may_share_an_entry_need_no_step_limit_or_rules_version():
    writes = [Send(1, 2, "t", "x"), MoveMarker(1, 2, 3), *(SendAbout(1, 2, "t", kind, 3, "") for kind in ABOUT)]
    writes.append(SendAsBot(1, 2, "t", "x"))
    writes += [WriteInSession(4, write) for write in writes]
    sharing = [write for write in writes if shared_bytes(write)]
    assert sharing == [write for write in writes if with_step_limit(write, 5, SCHEMA_VERSION) is write]
    assert can_batch(sharing)


@pytest.mark.parametrize("count", [0, 1, 15, 16, 300, 2**16])
def test_writes_of_an_entry_are_counted_for_each_size_of_array_header(count):
    marker = MoveMarker(1, 2, 3)
    assert count_writes(encode_batch(BatchEntry((marker,) * count))) == max(count, 1)
    assert count_writes(encode_command(marker)) == count_writes(b"") == 1

"""Edge cases of the node: large pages, invalid replies, a foreign database and a truncated log."""

import shutil

import msgspec
import pytest
import structlog.testing
import trio
import trio.testing
from msgspec import structs

from telegraft.impl.chat.commands import CreateUser, ReadMessages, Rejected, UserCreated
from telegraft.impl.chat.snowflake import TIME_MAX_MS
from telegraft.impl.http.limits import PAGE_MAX_ITEMS, TEXT_MAX_CHARACTERS
from telegraft.impl.node.requests.request_routing import RequestKind
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.raft.events import DiskSpace
from telegraft.impl.raft.messages import AppendEntriesResponse, TimeoutNow
from telegraft.impl.storage.errors import EntriesLost
from telegraft.impl.storage.sync_marker import SYNC_MARKER_FILE
from telegraft.impl.transport.framing import MAX_FRAME_BYTES, Forward, ForwardReply

pytestmark = pytest.mark.long


LONGEST_TEXT = "\U0001f600" * (TEXT_MAX_CHARACTERS - 10)


async def test_the_largest_page_and_more_than_one_frame_of_entries_reach_a_follower(tmp_path, virtual_clock):
    """The follower was away, and has to catch up on all of it while its disk is slow."""
    async with chatting(tmp_path) as chat:
        cluster, away = chat.cluster, chat.followers[0]
        await cluster.stop(away)
        entry_bytes = len(LONGEST_TEXT.encode())
        count = max(MAX_FRAME_BYTES // entry_bytes + 10, PAGE_MAX_ITEMS)
        async with trio.open_nursery() as nursery:
            for number in range(count):
                nursery.start_soon(chat.send, chat.leader, f"{number:10}{LONGEST_TEXT}", 30.0)
        cluster.machines[away].disk_delay_s = 0.5  # so that batches pile up behind the first
        node = await cluster.start(away)
        await cluster.settled(within_s=30.0)
        page = await ask(node, ReadMessages(chat.user, chat.chat, 1, PAGE_MAX_ITEMS), timeout_s=30.0)
        assert len(page.items) == PAGE_MAX_ITEMS


async def test_a_reply_that_fits_no_frame_leaves_the_outcome_unknown(tmp_path, virtual_clock):
    async def enormous(command, deadline):
        return bytes(MAX_FRAME_BYTES)

    async with chatting(tmp_path) as chat:
        (write,) = (kind for kind in chat.leader.raft.requests._kinds.values() if kind.number == 0)
        chat.leader.raft.requests._kinds[0] = RequestKind(0, enormous, write.encode, write.decode, bytes, bytes)
        with pytest.raises(OutcomeUnknown, match="cannot be sent"):
            await chat.send(chat.cluster.nodes[chat.followers[0]], "x")


@pytest.mark.parametrize(
    "odd",
    [
        msgspec.msgpack.encode([99, "a reply that this release does not know"]),
        msgspec.msgpack.encode(Rejected("??", 0)).replace(b"??", b"\xff\xfe"),
    ],
    ids=["unknown tag", "invalid UTF-8"],
)
async def test_a_reply_of_another_release_leaves_the_outcome_unknown(tmp_path, virtual_clock, odd):
    async with chatting(tmp_path) as chat:
        cluster, follower = chat.cluster, chat.cluster.nodes[chat.followers[0]]
        ids = chat.leader_id, follower.config.node_id
        cluster.dropped.add(ids)
        forwards = []
        cluster.observe_send = lambda _, message: isinstance(message, Forward) and forwards.append(message)

        async def create():
            with pytest.raises(OutcomeUnknown, match="another release"):
                await ask(follower, CreateUser("t", "bob"), timeout_s=0.2)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(create)
            await trio.testing.wait_all_tasks_blocked()
            await follower.raft.deliver(ForwardReply(0, *ids, follower.raft.run_id, forwards[0].request, "ok", odd))


async def test_a_clock_beyond_the_last_id_is_named_by_every_node(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3, seed=3)
    for machine in cluster.machines.values():
        machine.clock_ahead_ms = TIME_MAX_MS
    async with cluster.running():
        await cluster.leader()
        started = trio.current_time()
        for node in cluster.nodes.values():
            with pytest.raises(NotDone, match=r"the clock is past 2094.*correct it") as caught:
                await ask(node, CreateUser("t", "ann"))
            assert caught.value.reason == "wrong-clock"
        assert trio.current_time() - started < 0.1, "to wait would not help"


async def test_a_database_of_another_log_is_set_aside_and_made_anew(tmp_path, virtual_clock):
    for name in ("one", "other"):
        (tmp_path / name).mkdir()
    async with chatting(tmp_path / "other", 1) as other:
        await other.cluster.stop(1)
        await other.cluster.start(1)
        await other.send(await other.cluster.leader(), "in a second term")
        await other.cluster.stop(1)
    async with ScriptedCluster(tmp_path / "one", 1, seed=5).running() as one:
        for number in range(10):
            await ask(await one.leader(), CreateUser(f"t{number}", f"user-{number}"))
        await one.stop(1)
        shutil.copy(other.cluster.machines[1].database, one.machines[1].database)
        await one.start(1)
        await one.leader()
        await one.settled()
        assert (one.machines[1].database_dir / "set-aside/db-1/chat.db").exists()
        assert [copy.expires for copy in one.nodes[1].status().safety_copies] == [False]
        assert isinstance(await ask(one.nodes[1], CreateUser("t0", "user-0")), UserCreated)


async def test_a_log_that_has_lost_what_was_applied_does_not_start(tmp_path, virtual_clock):
    """A last write whose end was zeroed looks torn; the state knows better. Else the node would go on without what
    it had acknowledged, and so could a majority."""
    async with chatting(tmp_path, 1) as chat:
        cluster = chat.cluster
        applied_index = chat.leader.status().applied_index
        await cluster.stop(1)
        disk, folder = cluster.machines[1].disk, chat.leader.config.data_dir
        segment = folder / max(name for name in disk.list_directory(folder) if name.startswith("log-"))
        disk.open_file(segment).write(len(disk.read_file(segment).rstrip(b"\0")) - 8, bytes(8))
        disk.remove(folder / SYNC_MARKER_FILE)  # as a power loss may
        for _ in range(2):  # the second time the damaged write has been cut
            with pytest.raises(EntriesLost) as refused:
                await cluster.start(1)
            assert (refused.value.last_index, refused.value.applied_index) == (applied_index - 1, applied_index)


async def test_a_node_without_space_that_is_asked_to_take_over_refuses_and_logs_it_once(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        asked = TimeoutNow(0, chat.leader_id, chat.followers[0], chat.leader.status().term)

        async def ask_to_take_over(times):
            """Return the cause of each refusal that is logged, and None for an acceptance."""
            with structlog.testing.capture_logs() as logged:
                for _ in range(times):
                    await follower.raft.deliver(asked)
                    await trio.testing.wait_all_tasks_blocked()
            return [
                line.get("why") for line in logged if (line.get("peer"), line.get("term")) == (asked.source, asked.term)
            ]

        follower.raft.driver.post(DiskSpace(True))
        (lacks_space,) = await ask_to_take_over(3)
        assert "disk" in lacks_space
        assert await ask_to_take_over(1) == []
        follower.raft.driver.post(DiskSpace(False))
        assert await ask_to_take_over(1) == [None]
        assert follower.status().role == "candidate"
        await chat.cluster.leader(among={chat.followers[0]})
        await chat.cluster.settled()
        assert await ask_to_take_over(1) == []  # a late copy of the request starts no election
        follower = next(node for node in chat.cluster.nodes.values() if node.status().role == "follower")
        asked = structs.replace(asked, target=follower.config.node_id)
        (is_stale,) = await ask_to_take_over(1)  # by the leader of an earlier term
        assert is_stale not in (None, lacks_space)


async def test_a_member_that_has_lost_what_it_had_acknowledged_is_logged_once_and_fenced(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader, peer = chat.leader, chat.followers[0]
        await trio.sleep(1.0)  # some rounds
        core = leader.raft.driver.core
        match = core.progress[peer].match
        refusal = AppendEntriesResponse(
            0, peer, chat.leader_id, core.term, False, match, match - 1, core.term, core.leader.round
        )
        with structlog.testing.capture_logs() as logged:
            ordinary = structs.replace(refusal, index=match + 1, hint_index=match)
            for node in (leader, chat.cluster.nodes[peer]):  # the other one, as if it had led when it asked
                await node.raft.deliver(ordinary)
                await node.raft.deliver(structs.replace(ordinary, source=9))
            assert [line for line in logged if line["log_level"] == "error"] == []
            for _ in range(3):
                await leader.raft.deliver(refusal)
                await trio.testing.wait_all_tasks_blocked()
        (error,) = [line for line in logged if line["log_level"] == "error"]
        assert (error["peer"], error["acknowledged"]) == (peer, match)
        assert leader.statistics().raft.peers[peer].has_lost

        with structlog.testing.capture_logs() as logged:
            await trio.sleep(3.0)
        assert [line["log_level"] for line in logged if line.get("alarm") == "fenced"] == ["error", "info"]
        assert not any(one.has_lost for one in (await chat.cluster.leader()).statistics().raft.peers.values())

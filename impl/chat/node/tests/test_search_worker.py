"""Search at complete nodes in virtual time: what was acknowledged before is found at each of them."""

import sqlite3
from functools import partial

import pytest
import trio
from structlog.testing import capture_logs

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.chat.databases import CORRUPT
from telegraft.impl.api.costs import SEARCH
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.chat import search_index
from telegraft.impl.chat.commands import CreateChat, DeleteChat, ForgetTexts, MaySearch, Rejected, Send, SendAbout
from telegraft.impl.chat.node.id_clock import IdClock
from telegraft.impl.chat.node.tests.sole_voter import INDEXED_S, LIMITS, sole_voter
from telegraft.impl.chat.out_of_process import server
from telegraft.impl.chat.search_index import IndexStatus, SearchIndex, SearchQuery
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.text import words_in
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import OFTEN, chatting
from telegraft.impl.node.tests.scripted_cluster import ask
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S
from telegraft.impl.runtime.limits import Limits

pytestmark = pytest.mark.long


async def found(node, user, text):
    assert not isinstance(await node.execute(MaySearch(user), timeout_s=3.0), Rejected)
    page = await node.search(SearchQuery(user, words_in(text), ID_MAX, 9), timeout_s=3.0)
    return [item.message.text for item in page.items]


@pytest.mark.usefixtures("everywhere")
async def test_search_on_each_node_finds_acknowledged_messages(tmp_path, virtual_clock, monkeypatch):
    limits = Limits(search_index_batch=5)
    monkeypatch.setattr(server, "SearchIndex", partial(SearchIndex, limits=limits))  # that process has the defaults
    async with chatting(tmp_path, limits=limits) as chat:
        await chat.send_many(chat.leader, "more tea ", 20)
        for number, node in enumerate(chat.cluster.nodes.values()):
            await chat.send(chat.leader, f"cup {number}")
            assert await found(node, chat.user, "CUP") == [f"cup {n}" for n in range(number, -1, -1)]


async def test_unavailable_search_is_not_done(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1) as chat:
        await chat.send(chat.leader, "tea")
        with pytest.raises(NotDone) as late:
            await chat.leader.search(SearchQuery(chat.user, words_in("tea"), ID_MAX, 9), timeout_s=0.0)
        assert late.value.reason == "indexing"

        def fail(*_):
            raise sqlite3.OperationalError("unable to open database file")

        for of, name in ((search_index.SearchIndex, "step"), (ChatStateMachine, "open_reader")):
            with monkeypatch.context() as broken:
                broken.setattr(of, name, fail)
                with pytest.raises(NotDone, match="unable to open"):
                    await found(chat.leader, chat.user, "tea")
        assert await found(chat.leader, chat.user, "tea") == ["tea"]


@pytest.fixture
def steps(monkeypatch):
    """The query of each step of any index; None for the background's."""
    queries, step = [], SearchIndex.step
    monkeypatch.setattr(SearchIndex, "step", lambda *arguments: queries.append(arguments[2]) or step(*arguments))
    return queries


def in_index_files(machine, word):
    return any(word in file.read_bytes() for file in machine.database_dir.glob("chat.db-search*"))


async def test_background_steps_force_no_commit(tmp_path, virtual_clock, steps):
    async with chatting(tmp_path, 1, limits=Limits(commit_period_s=10.0)) as chat:
        await chat.send(chat.leader, "tea")
        await trio.sleep(3)
        assert steps
        assert chat.leader.raft.machine.uncommitted


async def test_a_node_that_installs_a_snapshot_indexes_it(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=Limits(search_index_period_s=0.1), **OFTEN) as chat:
        late = chat.followers[0]
        await chat.cluster.stop(late)
        await chat.send_many(chat.leader, "tea ", 90)
        node = await chat.cluster.start(late)
        await trio.sleep(2)
        assert node.statistics().applier.restored
        assert node._search.status == IndexStatus(91, 0, None)


async def test_a_rebuild_reports_its_progress(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=Limits(search_index_batch=5, search_max_backlog=3)) as chat:
        await chat.send_many(chat.leader, "tea ", 19)
        with capture_logs() as lines:
            with pytest.raises(NotDone, match="25% done, about 15 messages to go") as refused:
                await found(chat.leader, chat.user, "tea")
            assert refused.value.reason == "indexing"
            assert chat.leader.statistics().search_backlog == 15
            await trio.sleep(3)
        assert [line["percent"] for line in lines if "search index" in line["event"]] == [25, 50, 75, 100]
        assert chat.leader.statistics().search_backlog == 0


@pytest.mark.parametrize("error", [sqlite3.OperationalError("database or disk is full"), TypeError("a bug")])
async def test_a_failing_index_is_retried_ever_more_seldom(error, tmp_path, virtual_clock, monkeypatch):
    attempts = []

    def fail(*_):
        attempts.append(None)
        raise error

    async with chatting(tmp_path, 1, limits=Limits(search_index_period_s=0.1)) as chat:
        with monkeypatch.context() as broken, capture_logs():
            broken.setattr(SearchIndex, "step", fail)
            for number in range(20):
                await chat.send(chat.leader, f"tea {number}")
                await trio.sleep(0.3)
        assert 3 <= len(attempts) <= 6
        await trio.sleep(7)
        assert chat.leader._search.status.indexed == 21


async def test_a_search_that_waits_for_slow_steps_is_refused_before_its_deadline(tmp_path, virtual_clock, monkeypatch):
    async def slow_step(*_):
        with trio.CancelScope(shield=True):  # like a thread
            await trio.sleep(0.7)
        return None, IndexStatus(backlog=100)

    async with chatting(tmp_path, 1) as chat:
        monkeypatch.setattr(chat.leader._search, "_run_blocking", slow_step)
        deadline = trio.current_time() + 3.0
        with pytest.raises(NotDone, match="being built"):
            await found(chat.leader, chat.user, "tea")
        assert trio.current_time() < deadline


async def test_a_user_with_many_searches_delays_another_by_two_pages(tmp_path, virtual_clock, steps):
    async with chatting(tmp_path, 1) as chat:
        chat.cluster.machines[1].disk_delay_s = 0.01
        quotas = Quotas(DEFAULT_WRITES_PER_S)

        async def search(user):
            async with quotas.turn(user, SEARCH, 0, 60.0, lambda: False):
                await chat.leader.search(SearchQuery(user, words_in("tea"), ID_MAX, 9), timeout_s=3.0)

        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(search, chat.user)
            while not steps:
                await trio.sleep(0.005)
            steps.clear()
            await search(1)
            assert [query.actor for query in steps if query].index(1) <= 2
        assert len([query for query in steps if query]) == 20


@sampled("in the node", "apart-message")
@pytest.mark.usefixtures("everywhere")
@pytest.mark.parametrize("deleted", ["message", "chat", "user's texts"])
async def test_deleted_words_leave_the_files_in_time_despite_a_restart(deleted, tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=Limits(max_erase_s=4.0, search_index_period_s=0.2)) as chat:
        other = (await ask(chat.leader, CreateChat(chat.user, "t-other", "other"))).chat_id
        await ask(chat.leader, Send(chat.user, other, "t-1", "xylophone"))
        await ask(chat.leader, SendAbout(chat.user, other, "t-2", "edit", 2, "quagmire"))
        await trio.sleep(1)
        machine = chat.cluster.machines[1]
        assert in_index_files(machine, b"xylophone")
        assert in_index_files(machine, b"quagmire")
        deletions = {
            "message": SendAbout(chat.user, other, "t-3", "delete", 2, ""),
            "chat": DeleteChat(chat.user, other),
            "user's texts": ForgetTexts(chat.user, chat.user, 0),
        }
        await ask(chat.leader, deletions[deleted])
        await chat.send(chat.leader, "tea")
        assert await found(chat.leader, chat.user, "quagmire") == []
        await chat.cluster.stop(1)
        node = await chat.cluster.start(1)
        await trio.sleep(3)
        assert not in_index_files(machine, b"xylophone")
        assert not in_index_files(machine, b"quagmire")
        assert node._search.status.deleted_ms is None
        assert await found(node, chat.user, "tea") == ["tea"]


@pytest.mark.parametrize("case", ["abandoned deletion", "stamps in the future"])
async def test_deleted_words_leave_the_files_in_time(case, tmp_path, virtual_clock):
    limits = Limits(max_erase_s=4.0, search_index_period_s=0.2, step_units=1 if case == "abandoned deletion" else 9)
    async with chatting(tmp_path, 1, limits=limits) as chat:
        if case == "stamps in the future":
            chat.leader._stamper._snowflakes.next(chat.leader.raft.machine.last_id + (10**9 << TIME_SHIFT))
        other = (await ask(chat.leader, CreateChat(chat.user, "t-other", "other"))).chat_id
        await ask(chat.leader, Send(chat.user, other, "t-1", "tea"))
        for word in ("quagmire", "coffee"):
            await ask(chat.leader, SendAbout(chat.user, other, word, "edit", 2, word))
        await trio.sleep(1)
        assert in_index_files(chat.cluster.machines[1], b"quagmire")
        await ask(chat.leader, SendAbout(chat.user, other, "t-2", "delete", 2, ""))
        await trio.sleep(1)
        assert in_index_files(chat.cluster.machines[1], b"quagmire") or case == "stamps in the future"
        await trio.sleep(2)
        assert not in_index_files(chat.cluster.machines[1], b"quagmire")


async def test_stamps_in_the_future_get_the_index_replaced_once_per_check(tmp_path, virtual_clock, monkeypatch):
    """They stay in the future until the leader corrects its clock."""
    monkeypatch.setattr(IdClock, "_correction", lambda *_: None)
    async with chatting(tmp_path, 1, limits=Limits(max_erase_s=32.0, search_index_period_s=0.1)) as chat:
        chat.leader._stamper._snowflakes.next(chat.leader.raft.machine.last_id + (10**9 << TIME_SHIFT))
        await chat.send_many(chat.leader, "tea ", 10)
        with capture_logs() as lines:
            for seq in range(2, 12):
                await ask(chat.leader, SendAbout(chat.user, chat.chat, f"d{seq}", "delete", seq, ""))
                await trio.sleep(0.5)
        assert 2 <= sum("replaced the search index" in line["event"] for line in lines) <= 3


@pytest.mark.usefixtures("everywhere")
async def test_a_search_waits_for_the_index_only_up_to_the_limit_of_its_backlog(tmp_path, virtual_clock):
    async with sole_voter(tmp_path) as (machine, chat):
        awaited = LIMITS.search_index_batch + LIMITS.search_max_backlog
        await machine.search()
        await chat.leader.execute_many([chat.new_message() for _ in range(awaited)], timeout_s=2.0)
        assert len((await machine.search()).items) == awaited
        await trio.sleep(INDEXED_S)

        await chat.leader.execute_many([chat.new_message() for _ in range(awaited + 1)], timeout_s=2.0)
        assert (await machine.search()).reason == "indexing"
        assert chat.leader.statistics().search_backlog
        await machine.assert_indexed(await machine.post())
        await machine.assert_idle(INDEXED_S)


@pytest.mark.usefixtures("everywhere")
async def test_without_writes_a_search_gets_an_old_or_corrupt_index_replaced(tmp_path, virtual_clock):
    async with sole_voter(tmp_path) as (machine, chat):
        await chat.leader.execute_many([chat.new_message() for _ in range(25)], timeout_s=2.0)
        word = await machine.post()
        await machine.assert_indexed(word)

        opened = machine.sqlite.opened["search"]
        machine.worked_s += 6 * 3600
        await machine.search()
        await trio.sleep(INDEXED_S)
        assert machine.sqlite.opened["search"] > opened

        with machine.failing("db.search", CORRUPT) as failing, trio.fail_after(1):
            while not failing.errors:
                await machine.search()
        await machine.search()
        await machine.assert_indexed(word)


async def test_indexing_regains_its_pace_after_errors_and_the_death_of_its_process(tmp_path, virtual_clock):
    # Unlike a real process, a simulated one deletes its -wal file as it dies, which a disk check would notice.
    async with sole_voter(tmp_path, {"chat_process": "separate"}, disk_check_s=3600.0) as (machine, _):
        with machine.failing("db.reader", "SQLITE_IOERR_READ", limit=1000) as failing:
            word = await machine.post()
            await trio.sleep(16 * LIMITS.search_index_period_s)
        assert failing.errors
        machine.process.companion.kill()
        await machine.assert_indexed(word, 10.0)
        await machine.assert_indexed(await machine.post())


async def test_a_node_out_of_service_refuses_searches(tmp_path, virtual_clock):
    async with sole_voter(tmp_path) as (machine, _):
        with machine.without_identity():
            await trio.sleep(3)
            assert (await machine.search()).reason == "files-missing"

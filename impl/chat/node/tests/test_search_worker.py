"""Search at complete nodes in virtual time: what was acknowledged before is found at each of them."""

import sqlite3
from functools import partial

import pytest

from impl.chat import search_index
from impl.chat.commands import MaySearch, Rejected
from impl.chat.out_of_process import server
from impl.chat.search_index import SearchIndex, SearchQuery, words_in
from impl.chat.state_machine import ChatStateMachine
from impl.http.header_formats import ID_MAX
from impl.node.service import NotDone
from impl.node.tests.chatting import chatting
from impl.runtime.limits import Limits


async def found(node, user, text):
    assert not isinstance(await node.execute(MaySearch(user), timeout_s=3.0), Rejected)
    page = await node.search(SearchQuery(user, words_in(text), ID_MAX, 9), timeout_s=3.0)
    return [item.message.text for item in page.items]


@pytest.mark.usefixtures("everywhere")
async def test_each_node_finds_what_was_acknowledged_before(tmp_path, virtual_clock, monkeypatch):
    limits = Limits(search_index_batch=5)
    monkeypatch.setattr(server, "SearchIndex", partial(SearchIndex, limits=limits))  # that process has the defaults
    async with chatting(tmp_path, limits=limits) as chat:
        await chat.send_many(chat.leader, "more tea ", 20)
        for number, node in enumerate(chat.cluster.nodes.values()):
            await chat.send(chat.leader, f"cup {number}")
            assert await found(node, chat.user, "CUP") == [f"cup {n}" for n in range(number, -1, -1)]


async def test_what_cannot_be_searched_now_is_not_done(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1) as chat:
        await chat.send(chat.leader, "tea")
        with pytest.raises(NotDone) as late:
            await chat.leader.search(SearchQuery(chat.user, words_in("tea"), ID_MAX, 9), timeout_s=0.0)
        assert late.value.reason == "indexing"

        def fail(*_):
            raise sqlite3.OperationalError("unable to open database file")

        for of, name in ((search_index.SearchIndex, "answer"), (ChatStateMachine, "open_reader")):
            with monkeypatch.context() as broken:
                broken.setattr(of, name, fail)
                with pytest.raises(NotDone, match="unable to open"):
                    await found(chat.leader, chat.user, "tea")
        assert await found(chat.leader, chat.user, "tea") == ["tea"]

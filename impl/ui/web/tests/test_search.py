"""A search shows the node's progress while the index is being built."""

import pytest

from impl.ui.web.tests.engine import Engine

SEARCH = """() => {
  const session = { user_id: "7", username: "ann" };
  globalThis.shown = new chat_list.ChatList(new cluster.Cluster("http://a"), session, {});
  shown.words.value = "tea";
  shown.search().catch(() => {});
}"""
NOTE = "() => shown.list.textContent"


class Node:
    """A fake node that answers searches with ``response``, and nothing else."""

    def refuse(self, reason, detail):
        self.response = {"status": 503, "content": {"reason": reason, "detail": detail}}

    def answer(self, request):
        return self.response if "/v1/search" in request["url"] else {}


@pytest.fixture
def node():
    node = Node()
    node.refuse("indexing", "25% done")
    return node


@pytest.fixture
def page(node):
    page = Engine("chat_list.js", answer=node.answer)
    page.call(SEARCH)
    assert page.call(NOTE) == "Searching …"
    return page


def test_the_progress_is_updated_until_there_is_a_result(node, page):
    page.run(1000)
    assert page.call(NOTE) == "25% done"
    node.refuse("indexing", "75% done")
    page.run(5000)
    assert page.call(NOTE) == "75% done"
    node.response = {"status": 200, "content": {"items": [], "next": None}}
    page.run(5000)
    assert page.call(NOTE) == "No results."


def test_the_progress_stays_when_the_request_gives_up(page):
    page.run(60_000)
    assert page.call(NOTE) == "25% done"


def test_the_progress_does_not_replace_the_chats_once_the_field_is_empty(page):
    page.run(1000)
    page.call("() => { shown.words.value = ''; shown.draw(); }")
    page.run(5000)
    assert page.call(NOTE).startswith("No chats yet")


def test_another_refusal_is_not_shown_as_progress(node):
    node.refuse("no-leader", "there is no leader")
    page = Engine("chat_list.js", answer=node.answer)
    page.call(SEARCH)
    page.run(60_000)
    assert page.call(NOTE) == "The search failed."

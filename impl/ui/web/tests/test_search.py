"""A search reads past empty pages, and shows the node's progress while the index is being built."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import entry, listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_node import FakeNode

SEARCH = """() => {
  const session = { user_id: "7", username: "ann" };
  globalThis.shown = new chat_list.ChatList(new cluster.Cluster("http://a"), session, {});
  shown.updateList([]);
  shown.sidebar.words.value = "tea";
  shown.sidebar.search().catch(() => {});
}"""
NOTE = "() => shown.sidebar.list.all.find((one) => one.tag === 'p').textContent"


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


@pytest.mark.long
def test_the_progress_does_not_replace_the_chats_once_the_field_is_empty(page):
    page.run(1000)
    page.call("() => { shown.sidebar.words.value = ''; shown.sidebar.search(); }")
    page.run(5000)
    assert page.call(NOTE).startswith("No chats yet")


@pytest.mark.long
def test_another_refusal_is_not_shown_as_progress(node):
    node.refuse("no-leader", "there is no leader")
    page = Engine("chat_list.js", answer=node.answer)
    page.call(SEARCH)
    page.run(60_000)
    assert page.call(NOTE).startswith("The server is not responding")


def searched(pages):
    """Return a node whose search has these pages, after a search for them."""

    def search(query):
        at = int(query.get("before", 0))
        return {"items": pages[at], "next": str(at + 1) if pages[at + 1 :] else None}

    node = FakeNode(listed(1))
    node.routes["GET /v1/search"] = search
    node.do("all.sidebar.words.value = 'tea'; all.sidebar.search()")
    return node


@pytest.mark.long
def test_results_after_empty_and_short_pages_are_shown_with_their_authors():
    text = searched([[], [entry(1, "green tea")], [], [entry(2, "black tea", author="9")]]).text("all.sidebar.list")
    assert [part for part in ("bob in tea", "green tea", "cy in tea", "black tea") if part not in text] == []
    assert "No results" not in text


@pytest.mark.long
def test_a_long_search_pauses_without_claiming_that_nothing_matches():
    node = searched([[]] * 60 + [[entry(1, "green tea")]])
    assert node.text("all.sidebar.list") == "Nothing so far.Show more"
    node.click("Show more")
    assert "green tea" in node.text("all.sidebar.list")


def test_the_title_is_updated_while_results_are_shown():
    node = searched([[]])
    node.receive(entry(2))
    assert (node.title, node.text("all.sidebar.list")) == ("• Telegraft", "No results.")


@pytest.mark.parametrize(
    ("query", "note"), [("🍵?", "Search for a few words"), ("a " * 101, "This search is too long")]
)
def test_a_refused_search_is_explained_and_offers_no_retry(node, page, query, note):
    node.response = {"status": 422, "content": {"errors": [{"field": "text", "detail": "send 1 to 32 words"}]}}
    page.call("(query) => { shown.sidebar.words.value = query; shown.sidebar.search(); }", query)
    page.run(5000)
    assert page.call(NOTE).startswith(note)
    assert page.call("() => shown.sidebar.results.more.hidden")


def test_a_result_begins_shortly_before_its_match():
    page = Engine("text_matching.js")
    lead = "teapots and other things " * 20
    for text, query, shown in [
        ("green tea", "TEA", "green tea"),
        (f"{lead}Téa time", "tea", "…and other things Téa time"),
        ("水" * 300 + "茶道", "道茶", "…" + "水" * 23 + "茶道"),
        (lead, "coffee", None),
        (lead, "", None),
    ]:
        assert page.call("text_matching.fromFirstMatch", text, query) == shown

"""The badges in the list of chats follow deletions, erased texts and reading on other devices."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import entry, listed
from telegraft.impl.ui.web.tests.engine import Engine

OPEN = """(items) => {
  globalThis.all = new chat_list.ChatList(new cluster.Cluster("http://a"), { user_id: "7", username: "ann" }, {});
  document.body.append(all.element);
  all.updateList(items);
}"""


class Page:
    """A list with one chat that has two unread messages. The node answers with ``summaries``, the last one for good."""

    def __init__(self):
        self.summaries, self.requests = [listed(3, unread=2, mentions=1)], 0
        self.engine = Engine("chat_list.js", answer=self.answer)
        self.engine.call(OPEN, self.summaries)

    def answer(self, request):
        is_list = "/v1/users/me/chats" in request["url"]
        if not is_list and not request["url"].endswith("/v1/chats/5"):
            return {}
        self.requests += 1
        summary = self.summaries.pop(0) if self.summaries[1:] else self.summaries[0]
        return {"status": 200, "content": {"items": [summary], "next": None} if is_list else summary}

    def receive(self, *items):
        self.engine.call("(items) => items.forEach((item) => all.onMessage(item))", items)

    def counts_after(self, ms):
        self.engine.run(ms)
        return self.engine.call("() => [all.chats.get('5').marker.unread, all.chats.get('5').marker.mentions]")


@pytest.fixture
def page():
    return Page()


@pytest.mark.long
def test_deleted_messages_lose_their_badge_and_their_mention(page):
    page.summaries = [listed(5)]
    page.receive(entry(4, "", kind="delete", about=2), entry(5, "", kind="delete", about=3))
    assert page.counts_after(1000) == [0, 0]
    assert page.requests == 1


@pytest.mark.long
def test_a_count_that_a_new_message_overtook_is_fetched_again(page):
    page.summaries = [listed(4, unread=1), listed(5, unread=2)]
    page.receive(entry(4, "", kind="delete", about=2), entry(5))
    assert page.counts_after(1000) == [2, 0]


def test_edits_and_reactions_leave_the_counts_alone(page):
    page.receive(entry(4, "@ann", kind="edit", about=2), entry(5, "+", kind="react", about=2), entry(6, author="7"))
    assert page.counts_after(1000) == [2, 1]
    assert page.requests == 0


@pytest.mark.long
@pytest.mark.parametrize("summary", [listed(3), listed(3, read=3)], ids=["erased", "read on another device"])
def test_counts_are_polled_only_while_any_is_shown(page, summary):
    page.summaries = [summary]
    assert page.counts_after(60_000) == [0, 0]
    assert page.requests == 1

"""The outbox sends each message once and in order, despite failed requests and reloads."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from telegraft.impl.ui.web.tests.engine import Engine

OPEN = """() => {
  const nodes = new cluster.Cluster("http://a");
  nodes.updateMembers({ node_id: 1, peers: { 1: "http://a", 2: "http://b" } });
  globalThis.sent = new outbox.Outbox(nodes, "7", { changed() {}, posted() {} }, { epoch: "0" });
  sent.takeOver();
}"""
WRITE = "(text) => sent.add('5', { text })"
STORAGE_EVENT = "() => dispatchEvent({ type: 'storage', key: 'telegraft.outbox.7.any' })"
OUTCOMES = ["lost before", "lost after", "silence before", "silence after", "503", "504", "504 after"]
STEPS = st.one_of(st.just("write"), st.just("reload"), st.integers(1, 10_000))  # the last: milliseconds that pass


class Service:
    """A fake service that applies each transaction once. ``outcomes`` lists what happens to the first requests."""

    def __init__(self, outcomes=()):
        self.outcomes = list(outcomes)
        self.texts = {}
        self.refused = set()
        self.urls = []

    def answer(self, request):
        outcome = self.outcomes.pop(0) if self.outcomes else "done"
        self.urls.append(request["url"])
        text = json.loads(request["body"])["text"]
        if text in self.refused:
            return {"status": 403, "content": {"type": "not-a-member"}}
        if outcome == "done" or outcome.endswith("after"):
            self.texts.setdefault(request["headers"]["Idempotency-Key"], text)
        if outcome.startswith("lost"):
            return {"isCut": True}
        if outcome.startswith("silence"):
            return {}
        return {"status": int(outcome[:3]) if outcome[:3].isdecimal() else 201, "content": {}}


def opened(service, storage=None):
    page = Engine("outbox.js", answer=service.answer, storage=storage)
    page.call(OPEN)
    return page


def test_another_node_is_asked_when_one_is_silent():
    service = Service(["silence before"])
    page = opened(service)
    page.call(WRITE, "hello")
    page.run(10_000)
    assert [url[:8] for url in service.urls] == ["http://a", "http://b"]


def test_a_rejected_message_blocks_nothing_and_stays_until_discarded():
    service = Service()
    service.refused = {"rude"}
    page = opened(service)
    for text in ("rude", "kind"):
        page.call(WRITE, text)
    page.run(1000)
    assert list(service.texts.values()) == ["kind"]
    page = opened(service, page.storage)
    refused = page.call("() => sent.of('5').map((one) => [one.message.text, one.refusal])")
    assert refused == [["rude", "You are not a member of this chat."]]
    page.call("() => sent.drop(sent.of('5')[0])")
    assert page.storage == {}


def test_a_message_written_as_the_session_ends_is_sent_after_the_next_login():
    service = Service(["401"])
    page = opened(service)
    page.call(WRITE, "hello")
    page.run(1000)
    assert service.texts == {}
    assert page.call("() => sent.of('5').map((one) => one.refusal)") == [None]
    opened(service, page.storage).run(1000)
    assert list(service.texts.values()) == ["hello"]


def test_logout_stops_pending_messages():
    service = Service(["lost before"])
    page = opened(service)
    page.call(WRITE, "hello")
    page.call("() => sent.stop()")
    page.run(120_000)
    assert service.texts == {}
    assert len(page.storage) == 1, "it waits for the next log-in"


@pytest.mark.long
@given(
    st.lists(st.sampled_from(OUTCOMES), max_size=8),
    st.lists(st.tuples(st.integers(0, 1), st.one_of(STEPS, st.just("event"))), max_size=8),
)
def test_tabs_send_once_and_in_order_even_if_one_stops_for_good(outcomes, steps):
    service, storage, written = Service(outcomes), {}, []
    tabs = [opened(service, storage), opened(service, storage)]
    for number, step in steps:
        if step == "write":
            written.append(f"message {len(written)}")
            tabs[number].call(WRITE, written[-1])
        elif step == "reload":
            tabs[number] = opened(service, storage)
        elif step == "event":
            tabs[number].call(STORAGE_EVENT)
        else:
            tabs[number].run(step)
    tabs[0].call(STORAGE_EVENT)
    tabs[0].run(120_000)
    assert (list(service.texts.values()), storage) == (written, {})


def test_a_tab_shows_the_message_of_another_and_sends_it_only_if_that_one_stalls():
    service, storage = Service(["silence before"]), {}
    writer, other = opened(service, storage), opened(service, storage)
    writer.call(WRITE, "hello")
    other.call(STORAGE_EVENT)
    other.run(1000)
    assert (other.call("() => sent.of('5').map((one) => one.message.text)"), len(service.urls)) == (["hello"], 1)
    other.run(2000)
    writer.run(120_000)
    assert (list(service.texts.values()), len(service.urls)) == (["hello"], 2)


def test_messages_that_an_earlier_release_has_stored_are_sent_first():
    service = Service()
    stored = [
        {"chatId": "5", "transaction": f"w{10 - number}", "message": {"text": f"message {number}"}, "refusal": None}
        for number in range(3)
    ]
    page = opened(service, {"telegraft.outbox.7": json.dumps(stored)})
    page.call(WRITE, "message 3")
    page.run(1000)
    assert list(service.texts)[:3] == [one["transaction"] for one in stored]
    assert list(service.texts.values()) == [f"message {number}" for number in range(4)]
    assert page.storage == {}

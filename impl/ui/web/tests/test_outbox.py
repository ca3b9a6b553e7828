"""What is written on the page is in the chat once and in its order, whatever becomes of requests and of the page."""

import json

from hypothesis import given
from hypothesis import strategies as st

from impl.ui.web.tests.engine import Engine

OPEN = """() => {
  const nodes = new group.Group("http://a");
  nodes.learn({ node_id: 1, peers: { 1: "http://a", 2: "http://b" } });
  globalThis.sent = new outbox.Outbox(nodes, "7", () => {});
}"""
WRITE = "(text) => sent.add('5', { text })"
FATES = ["lost before", "lost after", "silence before", "silence after", "503", "504", "504 after"]
STEPS = st.one_of(st.just("write"), st.just("reload"), st.integers(1, 10_000))  # the last: milliseconds that pass


class Service:
    """Carries each transaction out once. ``fates``: what becomes of the first requests."""

    def __init__(self, fates=()):
        self.fates = list(fates)
        self.texts = {}
        self.refused = set()
        self.urls = []

    def answer(self, request):
        fate = self.fates.pop(0) if self.fates else "done"
        self.urls.append(request["url"])
        text = json.loads(request["body"])["text"]
        if text in self.refused:
            return {"status": 403, "content": {"detail": "you may not"}}
        if fate == "done" or fate.endswith("after"):
            self.texts.setdefault(request["headers"]["Idempotency-Key"], text)
        if fate.startswith("lost"):
            return {"isCut": True}
        if fate.startswith("silence"):
            return {}
        return {"status": int(fate[:3]) if fate[:3].isdecimal() else 201, "content": {}}


def opened(service, kept=None):
    page = Engine("outbox.js", answer=service.answer, kept=kept)
    page.call(OPEN)
    return page


@given(st.lists(st.sampled_from(FATES), max_size=8), st.lists(STEPS, max_size=8))
def test_it_is_sent_once_and_in_its_order(fates, steps):
    service, written = Service(fates), []
    page = opened(service)
    for step in steps:
        if step == "write":
            written.append(f"message {len(written)}")
            page.call(WRITE, written[-1])
        elif step == "reload":
            page = opened(service, page.kept)
        else:
            page.run(step)
    page.run(120_000)
    assert list(service.texts.values()) == written
    assert page.call("() => sent.of('5')") == []


def test_another_node_is_asked_when_one_is_silent():
    service = Service(["silence before"])
    page = opened(service)
    page.call(WRITE, "hello")
    page.run(10_000)
    assert [url[:8] for url in service.urls] == ["http://a", "http://b"]


def test_what_is_refused_holds_up_nothing_and_stays_until_one_forgets_it():
    service = Service()
    service.refused = {"rude"}
    page = opened(service)
    for text in ("rude", "kind"):
        page.call(WRITE, text)
    page.run(1000)
    assert list(service.texts.values()) == ["kind"]
    page = opened(service, page.kept)
    assert page.call("() => sent.of('5').map((one) => [one.message.text, one.refusal])") == [["rude", "you may not"]]
    page.call("() => sent.drop(sent.of('5')[0])")
    assert page.kept == {}


def test_what_is_written_as_the_session_ends_is_sent_after_the_next_log_in():
    service = Service(["401"])
    page = opened(service)
    page.call(WRITE, "hello")
    page.run(1000)
    assert service.texts == {}
    assert page.call("() => sent.of('5').map((one) => one.refusal)") == [None]
    opened(service, page.kept).run(1000)
    assert list(service.texts.values()) == ["hello"]


def test_nothing_is_sent_after_a_log_out():
    service = Service(["lost before"])
    page = opened(service)
    page.call(WRITE, "hello")
    page.call("() => sent.stop()")
    page.run(120_000)
    assert service.texts == {}
    assert len(page.kept) == 1, "it waits for the next log-in"


def test_each_tab_keeps_what_is_written_in_it():
    service, kept = Service(["lost before", "lost before"]), {}
    for page, text in [(opened(service, kept), "one"), (opened(service, kept), "two")]:
        page.call(WRITE, text)
    assert service.texts == {}
    opened(service, kept).run(1000)
    assert sorted(service.texts.values()) == ["one", "two"]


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
    assert page.kept == {}

"""The event stream delivers each message once and in order, wherever the connection breaks."""

from urllib.parse import parse_qsl, urlsplit

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.dev.sizes import sized
from telegraft.impl.ui.web.tests.engine import Engine

MESSAGES = 12
OPEN = """() => {
  const nodes = new cluster.Cluster("http://a");
  nodes.updateMembers({ node_id: 1, peers: { 1: "http://a", 2: "http://b" } });
  globalThis.received = [];
  globalThis.stream = new event_stream.EventStream(nodes, {
    chats: (items) => received.push(items.length),
    message: ({ seq }) => received.push(seq),
    people: ({ here }) => received.push(here),
    invitations: () => {},
    polled: () => {},
    connected: () => {},
    restored: () => received.push("restored"),
  });
  stream.start();
}"""


class Nodes:
    """Fake nodes with a message at each position. ``cuts`` gives, for each of the first streams, its length, its chunk
    size, and whether the client sees it close. They refuse WebSockets."""

    def __init__(self, cuts=(), *, gap_after=None):
        self.cuts = list(cuts)
        self.gap_after = gap_after
        self.urls = []

    def answer(self, request):
        if "/v1/users/me/chats" in request["url"]:
            return {"status": 200, "content": {"items": [], "next": None}}
        if request["method"] != "GET":
            return {"status": 200}
        self.urls.append(request["url"])
        position = int(request["headers"].get("Last-Event-ID", 0))
        text = f"retry: 1000\nevent: position\nid: {position}\ndata: {{}}\n\n"
        for seq in range(position + 1, MESSAGES + 1):
            if seq == self.gap_after:
                text += f'event: gap\nid: {seq}\ndata: {{"after": "{seq - 1}", "position": "{seq}"}}\n\n'
            else:
                text += f': still here\n\nid: {seq}\ndata: {{"seq": {seq}}}\n\n'
        length, size, ends = self.cuts.pop(0) if self.cuts else (len(text), 1000, False)
        text = text[:length]
        pieces = [text[begin : begin + size] for begin in range(0, len(text), size)]
        return {"status": 200, "pieces": pieces, "ends": ends}


@pytest.mark.long
@settings(max_examples=sized(40, 100))
@given(st.lists(st.tuples(st.integers(0, 800), st.integers(1, 300), st.booleans()), max_size=6))
def test_each_message_is_delivered_once_and_in_order(cuts):
    nodes = Nodes(cuts)
    page = Engine("event_stream.js", answer=nodes.answer)
    page.call(OPEN)
    page.run(120_000)
    received = page.call("() => received")
    assert [one for one in received if one] == list(range(1, MESSAGES + 1))
    assert received.count(0) == 1, "the list of chats is read when the first stream begins"
    assert {url.partition("/v1")[0] for url in nodes.urls[:2]} == {"http://a", "http://b"}


def test_presence_events_do_not_change_the_position():
    nodes = Nodes([(0, 1, True)])
    page = Engine("event_stream.js", answer=lambda request: with_people(nodes.answer(request)))
    page.call(OPEN)
    page.run(5000)
    assert page.call("() => received") == [["7"], ["7"], 0, *range(1, MESSAGES + 1)]


def with_people(answer):
    """Prepend a presence event to a stream."""
    if "pieces" in answer:
        answer["pieces"].insert(0, 'event: people\ndata: {"chat_id": "5", "here": ["7"], "typing": []}\n\n')
    return answer


def test_after_a_gap_the_chats_are_read_again():
    page = Engine("event_stream.js", answer=Nodes(gap_after=3).answer)
    page.call(OPEN)
    page.run(5000)
    assert page.call("() => received") == [0, 1, 2, 0, *range(4, MESSAGES + 1)]


def stream_in(epoch, *, ends):
    return {"status": 200, "pieces": [f'event: position\nid: 5\ndata: {{"epoch": "{epoch}"}}\n\n'], "ends": ends}


@pytest.mark.parametrize(
    ("second", "is_restored"),
    [(stream_in(7, ends=False), False), (stream_in(8, ends=False), True), ({"status": 410, "content": {}}, True)],
    ids=["same epoch", "other epoch", "position lost"],
)
def test_a_restore_ends_the_stream_and_holds_back_requests_about_its_messages(second, is_restored):
    streams, marked = [stream_in(7, ends=True), second], []

    def answer(request):
        if request["method"] == "GET" and "/v1/events" in request["url"]:
            return streams.pop(0)
        if "/marker" in request["url"]:
            marked.append(request)
        return {"status": 200, "content": {"items": [], "next": None}}

    page = Engine("event_stream.js", answer=answer)
    page.call(OPEN)
    page.run(100)
    page.call("() => { stream.requestInEpoch('7', 'PUT', '/v1/chats/5/marker', {}); }")
    page.run(5000)
    assert page.call("() => received") == [0, *["restored"] * is_restored]
    assert len(marked) == (not is_restored)


@pytest.mark.long
@pytest.mark.parametrize("ends", [True, False], ids=["closed", "silent"])
def test_sockets_resume_on_the_next_node_and_need_no_event_stream(ends):
    hosts = []

    def answer(request):
        url = urlsplit(request["url"])
        assert (request["method"], url.path) != ("GET", "/v1/events")
        if request["method"] != "UPGRADE":
            return {"status": 200, "content": {"items": [], "next": None}}
        hosts.append(url.netloc)
        since = int(dict(parse_qsl(url.query)).get("since", 0))
        pages = [{"items": [{"seq": seq, "message_id": str(seq)}]} for seq in range(since + 1, since + 301)]
        return {"frames": [{"progress": {"position": str(since)}}, *pages], "ends": ends and not since}

    page = Engine("event_stream.js", answer=answer)
    page.call(OPEN)
    page.run(1000 if ends else 20_000)
    assert (hosts, page.call("() => received")) == (["a", "b"], list(range(601)))


def test_a_lost_position_is_noticed_although_a_socket_cannot_report_it():
    page = Engine("event_stream.js", answer=lambda _: {"status": 410})
    page.call(OPEN)
    page.run(0)
    assert page.call("() => received") == ["restored"]

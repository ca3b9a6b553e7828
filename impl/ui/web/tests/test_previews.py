"""Previews load on screen first, share one budget, and go with their messages."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import entry, listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_node import FakeNode, page_of
from telegraft.impl.ui.web.tests.test_files import headers_of

pytestmark = pytest.mark.long

_, IMAGE = headers_of(2000, 2000)[0]
LIST_IMAGES = """(size) => {
  globalThis.live = new Set();
  globalThis.URL = { createObjectURL: (blob) => live.add(blob) && blob, revokeObjectURL: (url) => live.delete(url) };
  const nodes = new cluster.Cluster("http://a");
  const previews = new preview_cache.PreviewCache(nodes.session.signal);
  globalThis.files = new message_files.MessageFiles({ id: "5", chats: { cluster: nodes, previews } });
  globalThis.messages = [...Array(8).keys()].map((seq) => ({ seq, files: [{ file_id: seq, name: "a.png", size }] }));
  for (const message of messages) {
    files.elementOf(message).firstChild.getBoundingClientRect = () => ({ top: message.seq, bottom: message.seq + 1 });
  }
}"""
PUT = "for (const [id, chatId, seq, size] of values) all.previews.put(id, { chatId, seq, blob: { size } })"
CACHED = "() => [...all.previews.entries.keys()].join('')"


class Album:
    """Eight images, each as high as the screen, that take two seconds to load."""

    def __init__(self):
        self.downloads = []
        self.failure = None
        self.page = Engine("message_files.js", "preview_cache.js", answer=self._answer)
        self.page.call(LIST_IMAGES, len(IMAGE))

    def _answer(self, request):
        if request["headers"].get("Range") != "bytes=0-0":
            self.downloads.append(int(request["url"][-1]))
        return self.failure or {"status": 200, "pieces": [list(IMAGE)], "ends": True, "delay_ms": 1000}

    def show(self, at, for_ms=20_000):
        self.page.call("(at) => files.show(messages, at, at + 1, 1)", at)
        self.page.run(for_ms)

    @property
    def decoded(self):
        return self.page.call("() => live.size")


def test_previews_near_the_screen_wait_for_those_on_it():
    album = Album()
    album.show(3, for_ms=500)
    assert album.downloads == [3]
    album.page.run(20_000)
    assert album.downloads == [3, 4, 2]


def test_previews_outlast_an_outage():
    album = Album()
    album.failure = {"isCut": True}
    album.show(3)
    album.failure = None
    album.page.run(20_000)
    assert album.decoded == 3


def test_previews_are_downloaded_once_and_decoded_only_near_the_screen():
    album = Album()
    for at in (1, 4, 1):
        album.show(at)
        assert album.decoded == 3
    album.page.call("() => files.unload()")
    assert album.decoded == 0
    album.show(4)
    assert album.decoded == 3
    assert sorted(album.downloads) == [0, 1, 2, 3, 4, 5]


def test_a_cached_file_that_was_removed_goes_at_the_next_visit():
    album = Album()
    album.show(3)
    album.page.call("() => files.unload()")
    album.failure = {"status": 410, "content": {"type": "file-removed"}}
    album.show(3)
    assert album.decoded == album.page.call("() => files.chat.chats.previews.entries.size") == 0


@pytest.fixture
def node():
    node = FakeNode(listed(2))
    size = 20 * 2**20
    node.do(PUT, ["a", "5", 1, size], ["b", "5", 2, size], ["c", "6", 2, size])
    return node


def test_all_chats_share_one_budget_that_keeps_what_was_used_last(node):
    node.do(f"all.previews.get('a'); {PUT}", ["d", "7", 1, 5 * 2**20])
    assert node.page.call(CACHED) == "cad"


def test_a_deletion_drops_the_preview_while_its_chat_is_closed(node):
    node.receive(entry(3, "", kind="delete", about=2))
    assert node.page.call(CACHED) == "ac"


@pytest.mark.parametrize("has_gap", [True, False])
def test_a_deletion_without_an_event_is_found_after_a_gap_or_in_time(node, has_gap):
    node.routes["GET /v1/chats/5/timeline"] = lambda _: page_of([entry(1), entry(2, "") | {"deleted": True}])
    if has_gap:
        node.receive(entry(4))
    else:
        node.page.run(300_000)
    assert node.page.call(CACHED) == "ac"


def test_previews_go_with_their_chat_and_with_the_session(node):
    node.routes["GET /v1/chats/5/roles"] = lambda _: "not-a-member"
    node.do("all.updateList([])")
    assert node.page.call(CACHED) == "c"
    node.do("all.stop()")
    assert not node.page.call(CACHED)

"""Files are recognized by their bytes, downloaded whole, and described by their names."""

import struct

import pytest

from telegraft.impl.ui.web.tests.chat_data import listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_node import FakeNode

FETCH = """() => {
  const nodes = new cluster.Cluster("http://a");
  nodes.urls.push("http://b");
  download.fetchFile(nodes, "/file", 5, { signal: nodes.session.signal }).then((blob) => (globalThis.fetched = blob));
}"""
FILES = [{"file_id": "1", "name": "__init__.py", "size": 1}, {"file_id": "2", "name": "b.png", "size": 1}]
NAMES = "__init__.py\nb.png"


def headers_of(width, height):
    """Return the first bytes of an image in each format, with its subtype."""
    webp = b"RIFF\0\0\0\0WEBP"
    thumbnail = b"\xff\xe1\0\x0b\xff\xc0\0\x11\x08\0\1\0\1"
    size = struct.pack("<HH", width, height)
    return [
        ("png", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR" + struct.pack(">II", width, height)),
        ("jpeg", b"\xff\xd8" + thumbnail + b"\xff\xff\xc2\0\x11\x08" + struct.pack(">HH", height, width)),
        ("gif", b"GIF87a" + size + b"\0\0\0,\0\0\0\0\1\0\1\0"),
        ("gif", b"GIF89a\1\0\1\0\x80" + bytes(8) + b"!\xf9\4" + bytes(5) + b",\0\0\0\0" + size),
        ("webp", webp + b"VP8 " + bytes(10) + size),
        ("webp", webp + b"VP8L" + bytes(5) + struct.pack("<I", (width - 1) | (height - 1) << 14)),
        ("webp", webp + b"VP8X" + bytes(8) + struct.pack("<HxHx", width - 1, height - 1)),
    ]


@pytest.fixture(scope="module")
def page():
    return Engine("image_header.js", "file_card.js", "file_input.js", "transfers.js", "message_text.js")


def test_download_that_advances_outlasts_any_number_of_cuts():
    page = Engine("download.js", answer=lambda _: {"status": 206, "pieces": [[7]], "ends": True})
    page.call(FETCH.replace('"/file", 5', '"/file", 30'))
    page.run(60_000)
    assert page.call("() => fetched.size") == 30


def type_of(page, content):
    script = "(bytes) => image_header.asImage(new Blob([bytes])).then((image) => (type = image?.type))"
    page.call("() => { globalThis.type = 'failed'; }")
    page.call(script, list(content))
    page.run(0)
    return page.call("() => type")


def test_an_image_is_shown_only_up_to_the_pixel_limit(page):
    for subtype, header in headers_of(6250, 4000):
        assert type_of(page, header) == f"image/{subtype}"
    for _, header in headers_of(6250, 4001):
        assert type_of(page, header) is None


def test_documents_and_truncated_headers_are_not_images(page):
    truncated = [header[:-1] for _, header in headers_of(1, 1)]
    for content in [b"", b"<svg></svg>", b"%PDF-1.7", b"GIF89a<script>alert(1)</script>", *truncated]:
        assert type_of(page, content) is None


@pytest.mark.parametrize(
    ("text", "is_text"),
    [("1\t2\n", True), ("see a b.png", True), ("", False), ("a b.png", False), ("file:///a%20b.png", False)],
)
def test_text_beside_an_image_is_pasted_unless_it_names_the_file(page, text, is_text):
    assert page.call("file_input.isTextPaste", text, [{"name": "a b.png", "type": "image/png"}]) is is_text


@pytest.mark.parametrize(
    "text",
    ["a\r\n b", "a\r b", "a\r\r\n b", "\n \n\n\n\na\n b", "\x1b[1;31ma\x1b(B\x1b[m\n\x1b[?25l b\a", "a\n b\x1b[3"],
)
def test_a_text_preview_omits_terminal_codes_and_leading_blank_lines(page, text):
    assert page.call("file_card.firstLines", text) == ["a", " b"]


def test_texts_get_a_preview_also_without_an_extension(page):
    texts = ["config.xml", "Dockerfile", "Dockerfile.dev", ".gitignore", "node.log.1"]
    for name in [*texts, "a.zip", "a.tar.gz", "a.pdf"]:
        assert page.call("file_card.previewKindOf", {"name": name, "size": 1}) == ("text" if name in texts else None)


def test_stalled_transfers_leave_connections_for_messages_and_for_the_other_direction(page):
    page.call("""() => {
      const pool = new transfers.Transfers();
      globalThis.started = [];
      for (const way of ["down", "down", "down", "up", "up"]) pool.run(way, () => new Promise(() => started.push(way)));
    }""")
    page.run(0)
    assert page.call("() => started") == ["down", "down", "up"]


START_DOWNLOADS = """() => {
  const pool = new transfers.Transfers();
  globalThis.running = 0;
  const download = (signal) => until(signal, () => (running += 1)).finally(() => (running -= 1));
  for (let count = 0; count < 3; count++) pool.run("down", download);
}"""


@pytest.mark.long
def test_tabs_that_start_at_once_share_the_limit_and_outlast_a_tab_that_hangs():
    tabs = [Engine("transfers.js"), Engine("transfers.js")]
    for tab in tabs:
        tab.call(START_DOWNLOADS)
    tabs[0].storage = tabs[1].storage = tabs[0].storage | tabs[1].storage
    for tab in tabs:
        tab.run(2000)
    tabs.sort(key=lambda tab: tab.call("() => running"))
    assert [tab.call("() => running") for tab in tabs] == [0, 2]
    tabs[0].run(15_000)
    assert tabs[0].call("() => running") == 2


@pytest.mark.parametrize("ends", [True, False], ids=["cut", "silent"])
@pytest.mark.parametrize(("status", "pieces"), [(206, [[3, 4, 5]]), (200, [[1], [2, 3], [4, 5]])])
def test_an_interrupted_download_continues_without_gaps_or_repeats(ends, status, pieces):
    ranges = []
    responses = [
        {"status": 200, "pieces": [[1, 2]], "ends": ends},
        {"status": 503, "pieces": [list(b"unavailable")], "ends": True},
        {"status": status, "pieces": pieces, "ends": True},
    ]

    def answer(request):
        ranges.append((request["url"], request["headers"].get("Range")))
        return responses.pop(0)

    page = Engine("download.js", answer=answer)
    page.call(FETCH)
    page.run(60_000)
    assert page.call("() => fetched.bytes") == [1, 2, 3, 4, 5]
    assert ranges[:2] == [("http://a/file", None), ("http://b/file", "bytes=2-")]


@pytest.mark.parametrize(("text", "start"), [(NAMES, ""), ("look", "look ")])
def test_search_results_and_notifications_name_each_file_once(page, text, start):
    script = "(message) => message_text.startOf({ markdown: { get: (text) => [text] } }, message)"
    assert page.call(script, {"text": text, "files": FILES}) == f"{start}📎 __init__.py, b.png"


@pytest.mark.long
def test_the_text_of_a_message_with_files_is_edited_without_their_names_and_can_be_empty():
    node = FakeNode(listed(1))
    composer = "all.chats.get('5').composer"
    node.do(f"{composer}.compose('edit', values[0])", {"seq": 1, "text": NAMES, "files": FILES})
    assert node.page.call(f"() => {composer}.text.value") == ""
    node.do(f"{composer}.compose('edit', values[0])", {"seq": 1, "text": "a caption", "files": FILES})
    node.do(f"{composer}.text.value = ''; {composer}.send()")
    assert node.page.call("() => all.outbox.waiting[0].message") == {"kind": "edit", "about": 1, "text": NAMES}

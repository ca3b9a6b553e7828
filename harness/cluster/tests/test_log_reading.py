"""A log of any size is read in bounded memory."""

import os
import tracemalloc

import pytest

from harness.cluster import log_reading
from harness.cluster.log_reading import CHUNK_BYTES, MAX_LINE_CHARS, LineSearch, contains, last_lines
from harness.cluster.node import SupervisedNode

LARGE_BYTES = 32 * CHUNK_BYTES


@pytest.fixture
def log(tmp_path):
    return tmp_path / "log"


def append(log, content):
    with log.open("ab") as file:
        file.write(content)


@pytest.mark.long
async def test_node_finds_its_ready_line_and_quotes_its_log_without_loading_it(log):
    script = f"head -c {LARGE_BYTES} /dev/zero; echo; echo ready; exec sleep 100"
    node = SupervisedNode(1, log, lambda: [["sh", "-c", script]], is_ready_line=b"ready\n".__eq__)
    tracemalloc.start()
    try:
        await node.start()
        tail = node.log_tail()
        has_text = contains(log, b"ready")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        await node.stop()
        os.truncate(log, 0)

    assert peak_bytes < LARGE_BYTES / 4
    assert has_text
    assert tail.endswith("\n  ready")
    assert len(tail) < 2 * MAX_LINE_CHARS


def test_last_lines_begin_at_the_offset(log):
    log.write_text("old\na\nb\n")
    assert last_lines(log, 5, start=4) == ["a", "b"]
    assert last_lines(log, 1) == ["b"]


def test_text_is_found_across_chunks_but_not_before_the_offset(log, monkeypatch):
    monkeypatch.setattr(log_reading, "CHUNK_BYTES", 4)
    for padding in range(5):
        log.write_bytes(b"." * padding + b"needle.")
        assert contains(log, b"needle", padding)
        assert not contains(log, b"needle", padding + 1)


def test_search_sees_each_whole_line_once(log, monkeypatch):
    monkeypatch.setattr(log_reading, "CHUNK_BYTES", 8)
    seen = []

    def is_ready(line):
        seen.append(line)
        return line == b"ready\n"

    log.write_bytes(b"ready\n")
    search = LineSearch(log, is_ready, start=6)
    for more in (b"a\n12345678", b"ready\n", b"rea"):
        append(log, more)
        assert not search.is_found()
    append(log, b"dy\n")
    assert search.is_found()
    assert seen == [b"a\n", b"ready\n"]
    assert search.is_found()

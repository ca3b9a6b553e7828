"""A log has a bounded size, and is read in bounded memory and by offsets that outlast its cuts."""

import logging
import os
import tracemalloc

import pytest
import trio

from telegraft.harness.cluster import log_reading, reaper
from telegraft.harness.cluster.log_reading import (
    CHUNK_BYTES,
    MAX_LINE_COLUMNS,
    LineSearch,
    contains,
    last_lines,
    read_from,
    written_bytes,
)
from telegraft.harness.cluster.log_timestamps import Growth
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.report.node_logs import read_lines
from telegraft.harness.systems.client_log import logging_to

LARGE_BYTES = 32 * CHUNK_BYTES


@pytest.fixture
def log(tmp_path):
    return tmp_path / "log"


def append(log, content):
    with log.open("ab") as file:
        reaper.append_to_log(file.fileno(), str(log), content)


@pytest.fixture
def small_bound(monkeypatch):
    monkeypatch.setattr(reaper, "MAX_LOG_BYTES", 400)
    monkeypatch.setattr(reaper, "KEPT_BYTES", 100)


def numbered(number):
    """Return the line at the offset ``10 * number``."""
    return b"%09d\n" % number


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
    assert len(tail) < 2 * MAX_LINE_COLUMNS


@pytest.mark.long
async def test_commands_that_flood_one_log_leave_its_beginning_its_end_and_its_length(log):
    flood = f"head -c {reaper.MAX_LOG_BYTES} /dev/zero; echo done; exec sleep 100"
    log.write_bytes(b"first\n")
    node = SupervisedNode(1, log, lambda: [["sh", "-c", flood]] * 2)
    try:
        await node.start()
        with trio.fail_after(60):
            while written_bytes(log) != len("first\n") + 2 * (reaper.MAX_LOG_BYTES + len("done\n")):
                await trio.sleep(0.01)
        await node.stop()
        assert log.stat().st_size <= reaper.MAX_LOG_BYTES
        assert read_from(log, 0, 6).data == b"first\n"
        assert log_reading.read_end(log, 0, 5).data == b"done\n"
    finally:
        await node.stop()
        os.truncate(log, 0)


def test_offsets_outlast_any_number_of_cuts(log, small_bound):
    for number in range(200):
        append(log, numbered(number))
        assert log.stat().st_size <= 400
        assert written_bytes(log) == 10 * (number + 1)
        assert last_lines(log, 5, start=10 * number) == [f"{number:09}"]

    written = b"".join(map(numbered, range(200)))
    for start in range(0, 2000, 7):
        piece = read_from(log, start, 30)
        assert piece.data == written[piece.start : piece.end] != b""
        assert piece.start == start or 100 <= start < piece.start <= 1900
    assert contains(log, numbered(9))
    assert not contains(log, numbered(10))
    assert LineSearch(log, numbered(199).__eq__, 500).is_found()


def test_report_gives_the_lines_of_a_cut_log_their_own_times(log, small_bound):
    append(log, b"".join(map(numbered, range(200))))
    growth = Growth(list(range(200)), [10 * (number + 1) for number in range(200)])
    for span, numbers in [((2, 5), [3, 4, 5]), ((50, 60), []), ((50, 192), [191, 192]), ((195, 197), [196, 197])]:
        assert [(line.at, int(line.text)) for line in read_lines(log, growth, span)] == [(n, n) for n in numbers]


def test_logged_messages_share_the_bound(log, small_bound, monkeypatch):
    monkeypatch.setattr(logging.root, "handlers", [])  # pytest could not encode its own copy
    with logging_to(log):
        for number in range(50):
            logging.getLogger("load").warning("call %d \ud83d", number)
    text = log.read_text()
    assert len(text) <= 400
    assert "call 0 " in text
    assert text.endswith("call 49 \\ud83d\n")


def test_quoted_lines_cannot_control_a_terminal(log):
    log.write_bytes(b"\x1b[31mred\x1b[0m\n\tat \x1b[2J\x07\n")
    assert last_lines(log, 5) == ["red", r"    at \x1b[2J\x07"]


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

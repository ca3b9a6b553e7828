"""The thresholds at which a step log excuses an impossible step."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.step_log import Gap, StepLog

BLOCK = (3500, 16)
LINE = (20, 1)


def grow(log, size_bytes, lines):
    with log.path.open("ab") as file:
        file.write((b"\n" * lines).rjust(size_bytes))
    log.poll()


@pytest.mark.parametrize(
    ("growths", "is_buffered"),
    [
        ([], False),
        ([BLOCK], True),
        ([(3499, 16)], False),
        ([(3500, 15)], False),
        ([BLOCK, LINE], False),
        ([BLOCK, LINE] * 5 + [BLOCK], True),
    ],
)
def test_log_seems_buffered_if_more_than_half_of_its_growths_are_blocks(tmp_path, growths, is_buffered):
    with closing(StepLog(tmp_path / "steps.jsonl", {}, int)) as log:
        for growth in growths:
            log.poll()
            grow(log, *growth)
        assert log.seems_buffered == is_buffered


@pytest.mark.parametrize(("lines", "is_cut"), [(5, False), (50, True)])
def test_log_beyond_its_bound_keeps_its_first_whole_lines(tmp_path, monkeypatch, lines, is_cut):
    monkeypatch.setattr("telegraft.harness.cluster.step_log.MAX_BYTES", 110)
    with closing(StepLog(tmp_path / "steps.jsonl", {}, int)) as log:
        for _ in range(lines):
            grow(log, *LINE)
            assert log.path.stat().st_size <= 110
        assert (log.finish(), log.is_cut) == ("", is_cut)
    assert log.path.stat().st_size == 101


@pytest.mark.parametrize(("seen_after_ms", "first_line"), [(249, 0), (251, 1)])
def test_gap_of_an_exit_begins_a_quarter_second_before_the_node_was_last_seen(tmp_path, seen_after_ms, first_line):
    node = SimpleNamespace(node_id=1, state="up", has_exited=False)
    now_ms = 0
    with closing(StepLog(tmp_path / "steps.jsonl", {1: node}, lambda: now_ms * 10**6)) as log:
        now_ms = 1000
        grow(log, *LINE)
        now_ms += seen_after_ms
        log.poll()

        node.state = "down"
        node.has_exited = True
        log.note_state(node)
        log.note_killed(node)
    assert log.gaps == [Gap(1, first_line, 1)]

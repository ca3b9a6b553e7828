"""Tests the text timeline, whose columns show the real-time order of operations."""

from linearizability import Operation, Outcome
from linearizability.history import UNKNOWN
from linearizability.recording import MAX_TIMELINE_OPERATIONS, _draw_timeline

DRAWN = """\
operation 0, process 0    |---|             write
operation 3, process 1            |---|     read
operation 12, process a       |--------...  cas
operation 13, process b           |         read"""


def test_operations_are_drawn_as_bars() -> None:
    operations = [
        Operation(0, 0, 10, 500, "write"),
        Operation(3, 1, 777, 9_000, "read"),
        Operation(12, "a", 500, None, "cas", UNKNOWN, Outcome.UNKNOWN),
        Operation(13, "b", 777, 777, "read"),
    ]
    lines = _draw_timeline(operations, lambda op: op.input)
    assert lines[0].index("|", lines[0].index("|") + 1) == lines[2].index("|")  # a tie is one column
    assert lines[1].index("|") == lines[3].index("|")
    assert lines == DRAWN.splitlines()


def test_a_long_timeline_shows_its_first_operations() -> None:
    lines = _draw_timeline(
        [Operation(n, 0, n, n, "read") for n in range(MAX_TIMELINE_OPERATIONS + 3)], lambda op: op.input
    )
    assert len(lines) == MAX_TIMELINE_OPERATIONS + 1
    assert lines[-1] == "... and 3 more"

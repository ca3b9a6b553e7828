"""The wait for a register ends once it shows a write that no acknowledged one has followed."""

import pytest

from telegraft.harness.workloads.workload import Request
from telegraft.harness.workloads.write_backlog import WriteBacklog


def backlog_after(events):
    """For example, "1 2 ok1 info2" calls two concurrent writes, and then ends them."""
    backlog = WriteBacklog(has_transactions=False)
    for event in events.split():
        write = Request("write", "x", int(event[-1]))
        if outcome := event[:-1]:
            backlog.note_outcome(write, outcome)
        else:
            backlog.note_call(write)
    return backlog


@pytest.mark.parametrize(
    ("events", "settled", "lagging"),
    [
        ("1 ok1 2 ok2", [2], [None, 1]),
        ("1 2 ok1 ok2", [1, 2], [None]),
        ("1 ok1 2 info2", [1, 2], [None]),
        ("1 info1 2 ok2", [1, 2], [None]),
        ("1 fail1", [None], []),
    ],
)
def test_a_register_lags_while_it_shows_an_overwritten_value(events, settled, lagging):
    for reply in (*settled, *lagging):
        backlog = backlog_after(events)
        backlog.note_read("x", 1, reply, now_s=0)
        assert backlog.is_settled("x", 1) == (reply in settled)

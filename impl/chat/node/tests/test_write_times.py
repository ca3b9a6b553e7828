"""A database, a backup and a copy are dated as the state machine would date them."""

from contextlib import closing

import pytest

from telegraft.impl.chat.commands import CorrectClock, CreateUser, encode_command
from telegraft.impl.chat.node.write_times import time_of_backup, time_of_copy, time_of_database
from telegraft.impl.chat.snowflake import EPOCH_MS, TIME_SHIFT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.node.disk.copies import Copy, StoredState
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.storage.spans import Span

PAYLOADS = [
    b"",
    encode_command(CreateUser("a", "ann", proposed_id=9000 << TIME_SHIFT)),
    encode_command(CorrectClock(4000, proposed_id=9000 << TIME_SHIFT)),
    encode_command(CreateUser("b", "bob", proposed_id=10_000 << TIME_SHIFT)),
    encode_command(CorrectClock(0, skip_to_ms=20_000, proposed_id=11_000 << TIME_SHIFT)),
    b"",
]
ENTRIES = [Entry(index, 1, payload) for index, payload in enumerate(PAYLOADS, 1)]
TIMES_MS = [None, None, *(EPOCH_MS + time_ms for time_ms in (9000, 5000, 6000, 20_000, 20_000))]


@pytest.mark.parametrize("applied", range(len(TIMES_MS)))
def test_time_follows_corrections_of_the_clock_in_the_state_and_in_the_log(tmp_path, applied):
    blocks = []
    with closing(ChatStateMachine.open(tmp_path / "chat.db")) as machine:
        machine.apply(ENTRIES[:applied])
        machine.export_snapshot(blocks.append)
        assert EPOCH_MS + machine.progress.clock_ms == (TIMES_MS[applied] or EPOCH_MS)

    for state in (StoredState(read=lambda: blocks), StoredState(database=tmp_path / "chat.db")):
        for end in range(applied, len(TIMES_MS)):
            span = Span(1, applied + 1, end, 1, lambda first, last: ENTRIES[first - 1 : last])
            assert time_of_copy(Copy(state, [span])) == TIMES_MS[end]


def test_unreadable_data_has_no_time(tmp_path):
    (tmp_path / "noise").write_bytes(b"noise" * 1000)
    for file in (tmp_path / "noise", tmp_path / "missing"):
        assert time_of_database(file) is None
        assert time_of_backup(file) is None


@pytest.mark.parametrize("time_ms", [None, 2**62])
def test_missing_or_impossible_time_is_called_unknown(time_ms):
    assert describe_entry(7, time_ms) == "entry 7 (time unknown)"

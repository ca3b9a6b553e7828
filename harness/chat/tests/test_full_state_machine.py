"""The state machine of a node whose disk the harness has made full."""

from __future__ import annotations

import sqlite3

import pytest

from harness.chat.node_main import on_faulty_disk
from harness.cluster.disk_control import DiskControl, DiskState
from impl.chat.commands import CreateUser, ListChats, Rejected, encode_command
from impl.chat.node.data_directory import is_disk_full
from impl.chat.state_machine import ChatStateMachine
from impl.raft.messages import NORMAL, Entry
from impl.tests.cleanup import closed_after_test
from model_checks.mutants import injected


def test_it_applies_nothing_answers_from_what_it_has_and_goes_on(tmp_path):
    control, now_s = DiskControl(tmp_path / "1.disk"), [0.0]
    ann = Entry(1, 1, encode_command(CreateUser("t", "ann", proposed_id=1 << 22)), NORMAL)
    control.hold("test", DiskState(full=True))
    with injected(on_faulty_disk(tmp_path / "1.disk", clock_s=lambda: now_s[0])):
        machine = closed_after_test(ChatStateMachine.open(":memory:"))
        with pytest.raises(sqlite3.OperationalError) as full:
            machine.apply([ann])
        assert is_disk_full(full.value)
        assert machine.query(ListChats(1)) == Rejected("unknown-user", 0)
        control.release("test")
        now_s[0] += 1.0
        assert len(machine.apply([ann])) == 1

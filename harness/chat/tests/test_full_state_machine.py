"""The state machine of a node whose disk the harness has made full."""

import sqlite3
from contextlib import closing
from random import Random

import pytest

from telegraft.harness.chat.faulty_disk import Faults, FaultyConnection
from telegraft.harness.chat.node_main import faulty_environment
from telegraft.harness.cluster.disk_control import DiskControl, DiskState
from telegraft.impl.chat.commands import CreateUser, ListChats, Rejected, encode_command
from telegraft.impl.chat.node.data_directory import is_disk_full
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.raft.messages import NORMAL, Entry
from telegraft.impl.tests.cleanup import closed_after_test


def test_state_machine_on_a_full_disk_serves_reads_and_resumes_later(tmp_path):
    control, now_s = DiskControl(tmp_path / "1.disk"), [0.0]
    ann = Entry(1, 1, encode_command(CreateUser("t", "ann", proposed_id=1 << 22)), NORMAL)
    control.hold("test", DiskState(full=True))
    environment = faulty_environment(Faults(tmp_path / "1.disk", clock_s=lambda: now_s[0]))
    ChatStateMachine.open(tmp_path / "chat.db").close()
    machine = closed_after_test(ChatStateMachine.open(tmp_path / "chat.db", connect=environment.connect_database))
    with pytest.raises(sqlite3.OperationalError) as full:
        machine.apply([ann])
    assert is_disk_full(full.value)
    assert machine.query(ListChats(1)) == Rejected("unknown-user", 0)
    control.release("test")
    now_s[0] += 1.0
    assert len(machine.apply([ann])) == 1


def test_a_statement_may_fail_and_undo_itself_or_its_transaction():
    outcomes = set()
    with closing(FaultyConnection(lambda: True, Random(0), ":memory:")) as connection:
        connection.execute("CREATE TABLE numbers (number)")
        for _ in range(100):
            connection.execute("INSERT INTO numbers VALUES (1)")
            try:
                connection.executemany("INSERT INTO numbers VALUES (?)", [(2,)])
            except sqlite3.OperationalError as error:
                outcomes.add((is_disk_full(error), connection.in_transaction))
            connection.rollback()
        connection.execute("BEGIN")
        connection.execute("COMMIT")  # it has nothing to write
    assert outcomes == {(True, True), (True, False)}

"""The stream of entries to a state machine in another process: both ends are killed, at any moment.

What the state machine does with an entry, and what a node does with its state machine, is tested elsewhere, by the same
tests for both places.
"""

import os
import signal
import stat
import subprocess
import sys
import threading
from contextlib import closing

import pytest

from telegraft.impl.chat.out_of_process.protocol import Applied, Disconnected, Status
from telegraft.impl.chat.out_of_process.proxy import Process, StateMachineProxy
from telegraft.impl.chat.out_of_process.server import StateMachineServer, address_of, listen
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread, opened
from telegraft.impl.chat.state_machine import ChatStateMachine, StateMachineStatistics
from telegraft.impl.chat.store.cache import AuthMode
from telegraft.impl.chat.store.database import StateUnusable
from telegraft.impl.chat.tests.logs import LENGTH, digest_after, the_log
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.raft.messages import Entry

BATCH = 20
BATCHES_IN_COMMIT = 3


def replies_to(log):
    machine = ChatStateMachine.open(":memory:")
    replies = machine.apply(log)
    machine.close()
    return replies


class Dies(StateMachineServer):
    """Dies at one of its answers: before it does what is asked, or when that is done and nobody has been told."""

    answers_left = -1
    is_done_first = False

    def _respond(self, request):
        self.answers_left -= 1
        if self.answers_left:
            return super()._respond(request)
        if self.is_done_first:
            super()._respond(request)
        raise Disconnected


class DiesInThread(InThread):
    def __init__(self, database, answers_left, is_done_first):
        super().__init__(database)
        self.server = Dies(database)
        self.server.answers_left, self.server.is_done_first = answers_left, is_done_first


def fed(machine, log, replies):
    """Apply the rest of the log, as a node does it."""
    while machine.applied_index < len(log):
        begin = machine.applied_index
        replies += machine.apply(log[begin : begin + BATCH], commit=False)
        if (begin // BATCH) % BATCHES_IN_COMMIT == 0:
            machine.commit()
    machine.commit()


@pytest.mark.long
@pytest.mark.parametrize("is_done_first", [False, True], ids=["before", "after"])
def test_a_process_that_dies_at_any_moment_loses_and_repeats_nothing(is_done_first, tmp_path):
    """Every entry has its effect once, and its reply is given once."""
    log = the_log()
    wanted, deaths = replies_to(log), 0
    for moment in range(1, 100):
        path = tmp_path / f"{moment}.db"
        process = DiesInThread(path, moment, is_done_first)
        machine = opened(process, path)
        replies = []
        fed(machine, log, replies)
        assert replies == wanted
        assert machine.digest() == digest_after(log, LENGTH)
        machine.close()
        if process.server.answers_left > 0:
            break
        deaths += 1
    assert deaths > LENGTH / BATCH


@pytest.mark.long
def test_a_node_that_dies_at_any_moment_continues_from_where_the_process_is(tmp_path):
    """The process rolls back what was not committed: the node may not have got the replies."""
    log = the_log()
    for batches in range(1, LENGTH // BATCH):
        path = tmp_path / f"{batches}.db"
        process = InThread(path)
        machine = opened(process, path)
        machine.apply(log[:BATCH])
        for begin in range(BATCH, batches * BATCH, BATCH):
            machine.apply(log[begin : begin + BATCH], commit=False)
        machine._disconnect()
        after = opened(process, path)
        assert after.applied_index == BATCH
        replies = []
        fed(after, log, replies)
        assert replies == replies_to(log)[BATCH:]
        assert after.digest() == digest_after(log, LENGTH)
        after.close()


class Slow:
    """The process, as a channel that answers only when the node wants to hear something."""

    def __init__(self, credit_bytes):
        self.credit_bytes = credit_bytes
        self.unanswered = []
        self.most = 0

    def send(self, frame):
        self.unanswered.append(frame.entries)
        waiting_bytes = sum(len(entry.payload) for entries in self.unanswered for entry in entries)
        assert waiting_bytes <= self.credit_bytes or len(self.unanswered) == 1
        self.most = max(self.most, len(self.unanswered))

    def receive(self):
        entries = self.unanswered.pop(0)
        statistics = StateMachineStatistics(entries[-1].index, 1, 0, 0, 0, 0)
        return Applied(Status(statistics, 0, AuthMode(frozenset(), "", frozenset(), False)), [[] for _ in entries], [])


@pytest.mark.parametrize(("credit_bytes", "most"), [(0, 1), (20_000, 1), (40_000, 2), (200_000, 13)])
def test_entries_are_sent_ahead_as_far_as_the_credit_allows(credit_bytes, most, tmp_path):
    machine = StateMachineProxy(tmp_path / "chat.db", InThread(tmp_path / "chat.db"))
    machine._credit_bytes = credit_bytes
    machine._entries = [Entry(index, 1, b"x" * 5_000) for index in range(1, 40)]
    process = Slow(credit_bytes)
    machine._send(process, 39)
    assert (machine.applied_index, len(machine._replies), process.most) == (39, 39, most)


NODE = """
import os, sys
from pathlib import Path
from telegraft.impl.chat.out_of_process.proxy import Process
from telegraft.impl.chat.out_of_process.tests.in_thread import opened
from telegraft.impl.chat.tests.logs import the_log
path = Path(sys.argv[1])
machine = opened(Process(path, is_child=True), path)
machine.apply(the_log()[:60])
machine.apply(the_log()[60:90], commit=False)
machine._process._child.kill()
machine.apply(the_log()[90:120])
machine.apply(the_log()[120:140], commit=False)
os.kill(os.getpid(), 9)
"""


@pytest.mark.long
def test_real_processes_are_killed_in_the_middle_of_a_stream(tmp_path):
    """First the child, and then the node, with which the next child ends."""
    path = tmp_path / "chat.db"
    node = subprocess.run([sys.executable, "-P", "-c", NODE, path], stderr=subprocess.PIPE, check=False)  # of both
    assert node.returncode == -signal.SIGKILL, node.stderr.decode()
    machine = ChatStateMachine.open(path)
    assert machine.applied_index == 120
    machine.apply(the_log()[120:])
    assert machine.digest() == digest_after(the_log(), LENGTH)
    machine.close()


@pytest.mark.long
def test_a_process_started_separately_accepts_only_its_owner(tmp_path):
    path = tmp_path / "chat.db"
    umask = os.umask(0)
    try:
        threading.Thread(target=listen, args=[path], daemon=True).start()
        machine = opened(Process(path, is_child=False), path)
        assert stat.S_IMODE(os.stat(address_of(path)).st_mode) == 0o600
        with pytest.raises(StateUnusable, match="served by another process"):
            listen(path)
        assert machine.apply(the_log()) == replies_to(the_log())
        machine.close()
    finally:
        os.umask(umask)


@pytest.mark.long
def test_a_snapshot_that_the_node_cannot_connect_to_is_closed(tmp_path, monkeypatch):
    def no_descriptors():
        raise OSError("too many open files")

    path = tmp_path / "chat.db"
    process = InThread(path)
    with closing(opened(process, path)) as machine:
        machine.apply(the_log()[:BATCH])
        with monkeypatch.context() as failing:
            failing.setattr(process, "connect", no_descriptors)
            with pytest.raises(SnapshotAbandoned):
                machine.open_snapshot().write_to(len)
        machine.apply(the_log()[BATCH:])
        assert machine.statistics().open_snapshots == 0
        assert machine.digest() == digest_after(the_log(), LENGTH)

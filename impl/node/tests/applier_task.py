"""An applier with scripted surroundings, for tests."""

import sqlite3
from functools import partial

from telegraft.impl.chat.commands import (
    CreateUser,
    Reply,
    encode_command,
)
from telegraft.impl.chat.node.data_directory import is_disk_full
from telegraft.impl.chat.rules.dispatch import is_short
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.logical_state import Progress
from telegraft.impl.chat.tests.empty_machine import empty_machine
from telegraft.impl.node.replication.applier import (
    Applier,
)
from telegraft.impl.node.replication.futures import Tokens
from telegraft.impl.node.tests.chatting import application
from telegraft.impl.node.tests.inline_workers import InlineRunner
from telegraft.impl.node.threads.disk_io import DiskMonitor
from telegraft.impl.raft.events import Event
from telegraft.impl.raft.messages import Base, Entry

ANN = Entry(1, 1, encode_command(CreateUser("t", "ann", proposed_id=1 << 22)))


def sqlite_error(code: int) -> sqlite3.OperationalError:
    error = sqlite3.OperationalError("database or disk is full")
    error.sqlite_errorcode = code
    return error


class FullDiskStateMachine(ChatStateMachine):
    """A state machine whose disk is full for a given number of commits."""

    full_commits = 0

    def _save(self, progress: Progress) -> None:
        if self.full_commits:
            self.full_commits -= 1
            raise sqlite_error(sqlite3.SQLITE_FULL)
        super()._save(progress)


def in_memory():
    return empty_machine(FullDiskStateMachine)


class Task:
    """The task, its machine, and what it said."""

    def __init__(self, run_blocking=InlineRunner(), places=in_memory):  # noqa: B008
        self.posted: list[Event] = []
        self.replies: list[Reply | None] = []
        self.room = DiskMonitor(self.posted.append)
        self.machine = places()
        self.applier = Applier(
            self.machine,
            self._read_snapshot,
            run_blocking,
            self.room,
            Tokens(),
            lambda _, replies: self.replies.extend(replies),
            lambda _: None,
            application(
                may_block=self.machine.plugin is not None,
                is_short=is_short,
                use_idle_time=ChatStateMachine.flush_early,
                storage_errors=(sqlite3.Error,),
                is_disk_full=partial(is_disk_full, database=self.machine.path),
            ),
            self._read_log,
        )

    async def _read_log(self, first: int, last: int):
        raise AssertionError("no entry has been evicted")

    def _read_snapshot(self, base: Base):
        raise AssertionError("nobody has sent a snapshot")

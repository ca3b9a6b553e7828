"""Helpers that copy and inspect database files."""

import shutil
from contextlib import closing
from pathlib import Path

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.tests.logs import LENGTH, digest_after, the_log
from telegraft.impl.raft.messages import Entry


def in_batches(machine: ChatStateMachine, log: list[Entry], size: int) -> None:
    for start in range(machine.applied_index, len(log), size):
        machine.apply(log[start : start + size])


def copy_of(path: Path, target: Path) -> Path:
    """The files as a crash at this moment would leave them: neither closed nor checkpointed."""
    target.mkdir()
    for file in path.parent.glob(f"{path.name}*"):
        shutil.copy(file, target / file.name)
    return target / path.name


def check_every_transaction(folder: Path) -> None:
    """Copy the files when each transaction begins and before it is committed, as a crash would leave them: a copy holds
    the effects of exactly the entries up to its applied index, and the log can be replayed from there."""
    log, path = the_log(), folder / "chat.db"
    copies: list[Path] = []
    wal_bytes = []
    machine = ChatStateMachine.open(path)
    # So little cache that a transaction spills into the -wal file before it is committed.
    machine.database.conn.execute("PRAGMA cache_size = 2")

    def crash(statement: str) -> None:
        if statement.startswith(("BEGIN", "COMMIT")):
            copies.append(copy_of(path, folder / f"crash-{len(copies)}"))
            wal_bytes.append(copies[-1].with_name("chat.db-wal").stat().st_size)

    machine.database.conn.set_trace_callback(crash)
    in_batches(machine, log, 40)
    machine.close()
    assert len(set(wal_bytes)) > LENGTH // 40 + 1, "nothing had reached the file before a commit: this shows nothing"
    for copy in copies:
        with closing(ChatStateMachine.open(copy)) as survivor:
            assert survivor.digest() == digest_after(log, survivor.applied_index)
            in_batches(survivor, log, 13)
            assert survivor.digest() == digest_after(log, LENGTH)


def pinned_pages(machine):
    """After one more commit: the pages of the -wal file that a read transaction keeps from being checkpointed."""
    machine.apply([Entry(machine.applied_index + 1, 99, b"")])
    _, pages, copied = machine.database.conn.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
    return pages - copied

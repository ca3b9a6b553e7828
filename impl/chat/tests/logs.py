"""Logs for the tests of the chat state machine: entries by hand, long random ones from a seed, and their states."""

import random
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path

import msgspec

from telegraft.impl.chat.commands import CreateChat, CreateUser, Join, Leave, Send, Write, encode_command
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.logical_state import LOG_TIME_STEP_MS, RETENTION_MS
from telegraft.impl.raft.messages import Entry

LENGTH = 160
MIDDLE = 97


def stamp(time_ms: int) -> int:
    """A stamp that shows this time."""
    return time_ms << TIME_SHIFT


def entries_of(commands: Iterable[Write | None], after: int = 0, term: int = 1) -> list[Entry]:
    """Entries from index ``after + 1``; None stands for a no-op."""
    return [
        Entry(index, term, b"" if command is None else encode_command(command))
        for index, command in enumerate(commands, start=after + 1)
    ]


def quiet_day(after_ms: int) -> list[Write]:
    """Commands without effect, one in each step of log time, until the retention is over but for the last step."""
    return [
        Join(0, 0, f"quiet {n}", stamp(after_ms + n * LOG_TIME_STEP_MS))
        for n in range(1, RETENTION_MS // LOG_TIME_STEP_MS)
    ]


def random_log(seed: int, length: int) -> list[Entry]:
    """A log over few users, chats and transactions, with repetitions and some pauses, more than the retention in all.

    The ids in it are those that the log itself gives out: it is grown on a state machine in memory.
    """
    chance = random.Random(seed)
    machine = ChatStateMachine.open(":memory:")
    users, chats = [0], [0]
    now_ms = 1_000
    log: list[Entry] = []
    written: list[Write] = []
    for index in range(1, length + 1):
        now_ms += LOG_TIME_STEP_MS if chance.random() < 0.2 else chance.choice((0, 0, 1, 7))
        actor, chat_id, txn_id = chance.choice(users), chance.choice(chats[-3:]), f"t{chance.randrange(12)}"
        proposed_id = stamp(now_ms - chance.choice((0, 0, 3)))
        command: Write | None = chance.choice(
            (
                None,
                CreateUser(txn_id, f"user-{chance.randrange(9)}", proposed_id),
                CreateChat(actor, txn_id, "chat", proposed_id),
                Join(actor, chat_id, txn_id, proposed_id),
                Leave(actor, chat_id, txn_id, proposed_id),
                *(Send(actor, chat_id, txn_id, text, proposed_id) for text in ("one", "two", "three")),
            )
        )
        if written and chance.random() < 0.15:
            command = msgspec.structs.replace(chance.choice(written[-5:]), proposed_id=proposed_id)
        if command is not None:
            written.append(command)
        entry = Entry(index, 1 + index // 20, b"" if command is None else encode_command(command))
        machine.apply([entry])
        log.append(entry)
        users = [0, *(row[0] for row in machine.database.conn.execute("SELECT user_id FROM users"))]
        chats = [0, *(row[0] for row in machine.database.conn.execute("SELECT chat_id FROM chats ORDER BY chat_id"))]
    machine.close()
    return log


@cache
def the_log() -> Sequence[Entry]:
    """``LENGTH`` entries; snapshots are taken at ``MIDDLE``."""
    return tuple(random_log(seed=20_250_101, length=LENGTH))


@cache
def night_log() -> Sequence[Entry]:
    """Forty answers, most of which expire at the last entry, while their rows still wait to be deleted."""
    ann, chat = stamp(1), stamp(2)
    sends = [Send(ann, chat, f"s{n}", "night", stamp(10)) for n in range(40)]
    edge = Send(ann, chat, "edge", "dawn", stamp(11))  # its answer is the oldest that has not expired
    morning = Send(ann, chat, "morning", "day", stamp(11 + RETENTION_MS))
    opening = [CreateUser("t", "ann", ann), CreateChat(ann, "t", "tea", chat)]
    return tuple(entries_of([*opening, *sends, edge, *quiet_day(11), morning]))


def applied(path: Path | str, log: Sequence[Entry], size: int = 7) -> ChatStateMachine:
    """A machine that has applied the whole log, in batches of one size."""
    machine = ChatStateMachine.open(path)
    for start in range(machine.applied_index, len(log), size):
        machine.apply(log[start : start + size])
    return machine


def exported(machine: ChatStateMachine) -> list[bytes]:
    """The blocks of a snapshot."""
    blocks: list[bytes] = []
    machine.export_snapshot(blocks.append)
    return blocks


def snapshot_of(log: Sequence[Entry]) -> list[bytes]:
    """The blocks of a snapshot of the state after a log."""
    machine = applied(":memory:", log)
    blocks = exported(machine)
    machine.close()
    return blocks


@cache
def digest_after(log: Sequence[Entry], index: int) -> str:
    machine = applied(":memory:", log[:index])
    digest = machine.digest()
    machine.close()
    return digest

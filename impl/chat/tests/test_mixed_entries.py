"""Entries that mix the writes of many users and chats have the effects of single writes, and share their statements."""

import sqlite3
from collections import Counter
from contextlib import closing
from itertools import count
from random import Random

import pytest

from telegraft.dev.sizes import sized
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import MoveMarker, Send, SendAbout, WriteInSession
from telegraft.impl.chat.commands.batch_entry import BatchEntry, encode_batch
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.cache import TableCache
from telegraft.impl.chat.store.database import IN_MEMORY, open_database
from telegraft.impl.chat.store.derived_tables import derived
from telegraft.impl.chat.store.logical_state import ADDED_TABLES, LOG_TIME_STEP_MS, RETENTION_MS
from telegraft.impl.chat.tests.logs import entries_of, stamp
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

USERS = (1, 2, 3, 4)
SESSIONS = dict(zip(USERS, (5, 6, 7, 8), strict=True))
CHATS = (9, 10, 11)
FIRST_TEXT = 5
OPENING = entries_of(
    [
        *(commands.Register("t", f"user{user}", "hash") for user in USERS),
        *(commands.LogIn(user, "hash", f"secret {user}", "") for user in USERS),
        *(commands.CreateChat(USERS[0], f"chat {chat}", "tea") for chat in CHATS),
        *(commands.Join(user, chat, "join") for user in USERS for chat in CHATS),
        *(Send(user, chat, "hello", "hello") for user in USERS for chat in CHATS),
        *(MoveMarker(user, chat, 1) for user in USERS for chat in CHATS),
    ]
)

TEXTS = ("tea", "", "@user1 and @user2.", "`@user3`", "\u2764", "\u2764\ufe0f", "a\0b")
TINY = Limits(
    max_cached_members=2,
    max_cached_positions=2,
    max_cached_sessions=1,
    max_cached_page_characters=1,
    max_buffered_responses=3,
)


class Sequential:
    """Draws writes, and applies each in a transaction of its own, with nothing cached or buffered."""

    def __init__(self, random):
        self.machine = ChatStateMachine.open(IN_MEMORY)
        self.machine.apply(OPENING)
        self.machine.changes.is_enabled = True
        self._random = random
        self._writes = []
        self._lengths = dict.fromkeys(CHATS, FIRST_TEXT)
        self._time_ms = 0

    def next_entry(self):
        """Return the payload of an entry, and the reply that it must get."""
        self._time_ms += self._random.choice((0, 1, LOG_TIME_STEP_MS, LOG_TIME_STEP_MS))
        proposed_id = stamp(self._time_ms)
        if self._random.random() < 0.25:
            write = commands.stamped(commands.with_step_limit(self._rare_write(), 3, commands.RULES_V11), proposed_id)
            return commands.encode_command(write), self._apply(write)

        size = self._random.choice((1, 2, 3, 5, 8, 40))
        replies = []
        for _ in range(size):
            self._writes.append(self._frequent_write())
            replies.append(self._apply(commands.stamped(self._writes[-1], proposed_id)))
        return encode_batch(BatchEntry(tuple(self._writes[-size:]), proposed_id)), tuple(replies)

    def next_query(self):
        user, chat, seq = self._place()
        queries = (
            *[commands.ReadMessages(user, chat, seq - 10, 12)] * 3,
            commands.ReadTimeline(user, chat, "around", seq, 6),
            *[commands.ReadTimeline(user, chat, "after", 0, 100)] * 2,
            commands.LookUpUsers(user, (*USERS, seq)),
            commands.FindTimelineItems(user, chat, tuple(range(seq - 8, seq))),
            commands.ListOwnChats(user, commands.Page(0, 10)),
            commands.FindSession(SESSIONS[user]),
        )
        return self._random.choice(queries)

    def _apply(self, write):
        machine = self.machine
        machine.cache = TableCache(machine.database.conn, machine.changes)
        (reply,) = machine.apply(entries_of([write], after=machine.applied_index))
        if isinstance(reply, commands.Posted):
            chat = commands.in_session(write)[1].chat_id
            self._lengths[chat] = max(self._lengths[chat], reply.seq)
        return reply

    def _place(self):
        choice = self._random.choice
        chat = choice(CHATS)
        seq = self._lengths[chat] - self._random.randint(-1, 4)
        if self._random.random() < 0.02:
            return choice(USERS), choice((chat, 2**63)), choice((-1, 2**63))
        return choice(USERS), chat, choice((seq, seq, FIRST_TEXT + seq % 4))

    def _frequent_write(self):
        choice = self._random.choice
        if self._writes and self._random.random() < 0.15:
            return choice(choice((self._writes, self._writes[-5:])))
        user, chat, seq = self._place()
        txn_id = str(self._random.randrange(100))
        about = [
            SendAbout(user, chat, txn_id, kind, seq, choice(TEXTS)) for kind in ("reply", "react", "react", "edit")
        ]
        write = choice((Send(user, chat, txn_id, choice(TEXTS)), MoveMarker(user, chat, seq), *about))
        return choice((write, WriteInSession(SESSIONS[user], write)))

    def _rare_write(self):
        user, chat, seq = self._place()
        txn_id = str(self._random.random())
        weights = {
            SendAbout(USERS[0], chat, txn_id, "delete", seq, ""): 12,
            commands.Join(user, chat, txn_id): 4,
            commands.Leave(user, chat, txn_id): 2,
            commands.CorrectClock(user): 2,
            commands.ForgetTexts(user, user, 0): 3,
            commands.EndSession(user, SESSIONS[user]): 1,
            commands.CloseAccount(USERS[0], USERS[-1], ""): 4,
            commands.DeleteChat(USERS[0], CHATS[-1]): 2,
        }
        return self._random.choices(list(weights), list(weights.values()))[0]


def contents(machine):
    """Return all rows, without the log indexes, which depend on the number of entries."""
    machine.commit()
    tables = ["messages", "members", *derived.TABLES, *(each.name for each in ADDED_TABLES if each.name != "forgotten")]
    selects = [
        *(f"SELECT * FROM {table}" for table in tables),
        f"SELECT scope, body, reply, time_ms FROM answers WHERE time_ms >= {machine.progress.time_ms - RETENTION_MS}",
        "SELECT last_id, time_ms, users, stamp_ms FROM progress",
        "PRAGMA user_version",
    ]
    return {select: sorted(machine.database.conn.execute(select)) for select in selects}


def events_of(machine):
    by_index = {change.index: change.events for change in machine.changes.take()}  # a rollback repeats entries
    return [event for _, events in sorted(by_index.items()) for event in events]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(sized(2, 8)))
def test_mixed_entries_equal_sequential_writes_despite_rollbacks_and_tiny_caches(seed):
    random = Random(seed)
    sequential = Sequential(random)
    with closing(sequential.machine) as expected, closing(ChatStateMachine.open(IN_MEMORY)) as machine:
        machine.set_limits(TINY if seed % 2 else DEFAULT_LIMITS)
        machine.apply(OPENING)
        machine.changes.is_enabled = True
        indexes = count(len(OPENING) + 1)
        for _ in range(30):
            drawn = [sequential.next_entry() for _ in range(random.randint(1, 4))]
            entries = [Entry(next(indexes), 1, payload) for payload, _ in drawn]
            assert machine.apply(entries, commit=random.random() < 0.2) == [reply for _, reply in drawn]
            if random.random() < 0.15:
                machine.database.conn.rollback()  # as SQLite does when the disk is full
            for query in (sequential.next_query(), sequential.next_query()):
                expected.cache.forget_pages()
                assert machine.query(query) == expected.query(query)

        assert contents(machine) == contents(expected)
        assert events_of(machine) == events_of(expected)
        assert machine.progress.rejections == expected.progress.rejections > 0
        assert machine.progress.repeated_answers == expected.progress.repeated_answers > 0
        assert machine.progress.time_ms > RETENTION_MS, "some responses have expired"


class CountingConnection(sqlite3.Connection):
    statements = None

    def execute(self, statement, *values):
        if self.statements is not None:
            self.statements[statement.split()[0]] += 1
        return super().execute(statement, *values)

    def executemany(self, statement, rows):
        for row in rows:
            self.execute(statement, row)


def test_mixed_entry_takes_one_statement_per_table_and_frequent_queries_write_nothing():
    writes = []
    for user in USERS:
        for chat in CHATS[:2]:
            requests = (
                Send(user, chat, "send", "@user1"),
                SendAbout(user, chat, "reply", "reply", FIRST_TEXT, "tea"),
                SendAbout(user, chat, "react", "react", FIRST_TEXT + user, "+1"),
                MoveMarker(user, chat, FIRST_TEXT),
            )
            writes += [WriteInSession(SESSIONS[user], request) for request in requests]

    with closing(ChatStateMachine(open_database(IN_MEMORY, connect=CountingConnection))) as machine:
        machine.apply(OPENING, commit=False)
        machine.cache.flush()
        machine.cache.forget_markers()
        for session in SESSIONS.values():
            machine.query(commands.FindSession(session))
        statements = machine.database.conn.statements = Counter()

        (replies,) = machine.apply([Entry(len(OPENING) + 1, 1, encode_batch(BatchEntry(tuple(writes))))], commit=False)
        assert {type(reply) for reply in replies} == {commands.Posted, commands.MarkerMoved}
        machine.query(commands.FindSession(session))
        machine.query(commands.ReadMessages(user, chat, 0, 0))
        assert statements == {"SELECT": 3}
        machine.query(commands.ListRoles(user, chat))
        machine.query(commands.ReadTimeline(user, CHATS[-1], "after", 0, 10))  # a chat without new messages
        assert not statements["INSERT"]
        machine.cache.flush()
        assert statements["INSERT"] == 6

        statements.clear()
        again = [
            Send(user, chat, "2", "tea"),
            SendAbout(user, chat, "3", "reply", FIRST_TEXT, "tea"),
            MoveMarker(user, chat, FIRST_TEXT + 1),
        ]
        machine.apply([Entry(len(OPENING) + 2, 1, encode_batch(BatchEntry(tuple(again))))], commit=False)
        assert statements == {"SELECT": 1}, "markers and referenced messages stay cached"

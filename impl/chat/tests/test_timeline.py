"""The cost of a timeline, and the life of its derived tables. ``telegraft model chat`` checks its results."""

import sqlite3
from contextlib import closing
from random import Random

import pytest

from telegraft.dev.sizes import sized
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Reaction, SendAbout
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import timeline_cache
from telegraft.impl.chat.store.database import derived_data_problems
from telegraft.impl.chat.store.derived_tables import derived, reactions
from telegraft.impl.raft.messages import Entry

ANN, TEA = 1, 2
FIRST = 2
"""The number of the first text."""

NEWEST = commands.ReadTimeline(ANN, TEA, "before", ID_MAX, 20)


def write(machine, *writes):
    numbered = enumerate(writes, machine.applied_index + 1)
    replies = machine.apply([Entry(index, 1, commands.encode_command(command)) for index, command in numbered])
    assert not [reply for reply in replies if isinstance(reply, commands.Rejected)]


def open_chat(path=":memory:"):
    machine = ChatStateMachine.open(path)
    write(machine, commands.CreateUser("t", "ann"), commands.CreateChat(ANN, "t", "tea"))
    write(machine, commands.Send(ANN, TEA, "text", "hello"), SendAbout(ANN, TEA, "reply", "reply", FIRST, "hi"))
    return machine


def instructions_of(machine, command):
    machine.cache.forget_pages()
    steps = []
    machine.database.conn.set_progress_handler(lambda: steps.append(1), 1)
    if commands.is_write(command):
        write(machine, command)
    else:
        assert not isinstance(machine.query(command), commands.Rejected)
    machine.database.conn.set_progress_handler(None, 0)
    return len(steps)


def spelling(number):
    return "".join("\u2764" + ("", "\ufe0e", "\ufe0f")[number // 3**place % 3] for place in range(11))


HISTORIES = {
    "texts": lambda seq: ("text", ANN, "hello"),
    "edits": lambda seq: ("edit", ANN, f"{FIRST} version {seq}"),
    "toggles of one reaction": lambda seq: ("react", ANN, f"{FIRST} +1"),
    "users of one reaction": lambda seq: ("react", seq, f"{FIRST} +1"),
    "spellings of one reaction": lambda seq: ("react", ANN, f"{FIRST} {spelling(seq)}"),
    "distinct reactions": lambda seq: ("react", ANN, f"{FIRST} {seq}"),
    "reactions taken back": lambda seq: ("react", ANN, f"{FIRST} {seq // 2}"),
    "erased reactions": lambda seq: ("react", ANN, f"{FIRST} "),
    "deleted messages": lambda seq: ("delete", ANN, f"{seq - 1} ") if seq % 2 else ("text", ANN, ""),
}
"""The kind, author and stored text of each entry of a history."""


def costs_after(history, size):
    """Return the SQLite instructions of each request, and the bytes of the longest reply."""
    with closing(open_chat()) as machine:
        for seq in range(4, 4 + size):  # rows are faster than commands
            kind, author, text = HISTORIES[history](seq)
            machine.cache.add_message((seq + 1, TEA, seq, kind, author, "t", text))
        machine.progress.last_id = seq + 1
        write(machine, commands.MoveMarker(ANN, TEA, seq))

        queries = [
            NEWEST,
            commands.ReadTimeline(ANN, TEA, "after", 0, 20),
            commands.ReadTimeline(ANN, TEA, "around", size // 2, 20),
            commands.FindTimelineItems(ANN, TEA, (FIRST, seq)),
            commands.ListReactions(ANN, TEA, FIRST, commands.Page(size // 2, 20)),
            commands.FindOwnChat(ANN, TEA),
        ]
        writes = [
            SendAbout(ANN, TEA, "like", "react", FIRST, "+1"),
            SendAbout(ANN, TEA, "love", "react", FIRST, spelling(0)),
            SendAbout(ANN, TEA, "delete", "delete", seq + 1, ""),
        ]
        assert len(machine.query(NEWEST).items) >= 3
        longest = max(len(commands.encode_reply(machine.query(query))) for query in queries)
        requests = [*queries, *(commands.with_step_limit(one, 250, commands.RULES_V6) for one in writes)]
        return [instructions_of(machine, request) for request in requests], longest


@pytest.mark.long
@pytest.mark.parametrize("size", sized([1000], [1000, 100_000]))
@pytest.mark.parametrize("history", HISTORIES)
def test_cost_and_reply_do_not_grow_with_the_history(history, size):
    instructions, reply_bytes = costs_after(history, size)
    assert instructions == costs_after(history, 200)[0]
    assert reply_bytes < 100 * NEWEST.limit


def test_repeated_page_loads_only_new_items_and_repeated_users_need_no_statement():
    with closing(open_chat()) as machine:
        users = commands.LookUpUsers(ANN, (ANN,))
        machine.query(users)
        before = machine.query(NEWEST).items
        write(machine, commands.Send(ANN, TEA, "plain", "hello"))
        assert [*map(id, machine.query(NEWEST).items[:-1])] == [*map(id, before)]

        statements = []
        machine.database.conn.set_trace_callback(statements.append)
        machine.query(NEWEST)
        machine.query(users)
        assert statements == []


def test_pages_from_the_newest_cached_items_equal_those_from_the_tables(monkeypatch):
    monkeypatch.setattr(timeline_cache, "MAX_NEWEST", 6)
    random = Random(1)
    with closing(open_chat()) as cached, closing(open_chat()) as uncached:
        for length in range(4, 40):
            reaction = SendAbout(ANN, TEA, f"{length}", "react", FIRST, "+1")
            command = random.choice((reaction, commands.Send(ANN, TEA, f"{length}", "tea")))
            write(cached, command)
            write(uncached, command)
            if length % 9 == 0:
                cached.cache.forget_pages()
            for direction in ("before", "after", "around") * 3:
                query = commands.ReadTimeline(ANN, TEA, direction, length - random.randint(-1, 14), random.randrange(8))
                uncached.cache.forget_pages()
                assert cached.query(query) == uncached.query(query)
        assert len(cached.cache.timelines.chats[TEA].newest) == 6


def test_reaction_totals_stay_right_when_many_users_toggle_and_erase_in_any_order():
    random = Random(1)
    counts = set()
    with closing(open_chat()) as machine:
        connection = machine.database.conn
        for seq in range(4, 120):
            author = ID_MAX - random.randrange(2 * reactions.MAX_USERS)
            machine.cache.add_message((seq + 1, TEA, seq, "react", author, "t", f"{FIRST} {spelling(seq % 3)}"))
            machine.cache.flush()
            if random.random() < 0.3:
                machine.cache.erase_texts("WHERE seq = ?", random.randint(4, seq))
            stored, expected = (connection.execute(sql).fetchall() for sql in reactions.DEFINITIONS["reaction_totals"])
            assert stored == expected
            counts.update(count for _, _, _, count, *_ in stored)
        assert derived.damaged_tables(connection) == []
    assert max(counts) > reactions.MAX_USERS + 1


def test_reaction_triggers_of_format_7_are_replaced(tmp_path):
    path = tmp_path / "chat.db"
    select = "SELECT sql FROM sqlite_schema ORDER BY name"
    with closing(open_chat(path)) as machine:
        schema = machine.database.conn.execute(select).fetchall()
        machine.database.conn.executescript(
            """
            DROP TRIGGER reaction_taken_back; DROP TRIGGER reaction_added; DROP TRIGGER reaction_erased;
            CREATE TRIGGER reaction_added AFTER INSERT ON reaction_entries BEGIN SELECT 7; END;
            CREATE TRIGGER reaction_erased AFTER DELETE ON reaction_entries BEGIN SELECT 7; END;
            """
        )
    with closing(ChatStateMachine.open(path)) as machine:
        assert machine.database.conn.execute(select).fetchall() == schema


def test_plain_send_runs_no_statement_on_derived_tables():
    with closing(open_chat()) as machine:
        statements = []
        machine.database.conn.set_trace_callback(statements.append)
        write(machine, commands.Send(ANN, TEA, "plain", "hello"))
    assert any("INTO messages" in sql for sql in statements)
    assert not [sql for sql in statements if any(table in sql for table in derived.TABLES)]


def test_reactions_that_changed_under_an_earlier_release_are_derived_again(tmp_path):
    path = tmp_path / "chat.db"
    with closing(open_chat(path)) as machine:
        write(machine, SendAbout(ANN, TEA, "like", "react", FIRST, "regretted"))
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("PRAGMA secure_delete = ON")
        connection.execute(f"UPDATE messages SET text = '{FIRST} ' WHERE kind = 'react'")
        connection.execute(f"INSERT INTO messages VALUES (9, {TEA}, 5, 'react', {ANN}, 't', '{FIRST} +1')")
        connection.execute("UPDATE follows SET applied_index = (SELECT applied_index + (1 << 48) FROM progress)")
        assert derived_data_problems(connection) == [], "stale tables are no damage"

    with closing(ChatStateMachine.open(path)) as machine:
        _, text, _ = machine.query(NEWEST).items
        assert text.reactions == (Reaction("+1", 1, (ANN,), ("+1",)),)
    assert b"regretted" not in path.read_bytes()


@pytest.mark.parametrize(
    ("table", "change"),
    [
        ("change_runs", "first_seq = 3"),
        ("change_runs", "last_seq = 5"),
        ("reaction_entries", "seq = 9"),
        ("given_reactions", "spelling = '-1'"),
        ("reaction_totals", "count = 2"),
        ("reaction_totals", "users = '[]'"),
    ],
)
def test_damaged_derived_table_fails_a_verified_snapshot(table, change):
    with closing(open_chat()) as machine:
        write(machine, SendAbout(ANN, TEA, "like", "react", FIRST, "+1"))
        assert list(machine.open_snapshot(verify=True).blocks())
        machine.database.conn.executescript(f"UPDATE {table} SET {change}")
        with pytest.raises(sqlite3.DatabaseError, match=f"{table} does not match"):
            list(machine.open_snapshot(verify=True).blocks())

"""The chat state machine by itself: replies, retries, order of entries, and what it refuses.

That it means what the specification says is checked elsewhere, in lockstep with the specification.
"""

import threading
from collections.abc import Iterator

import pytest

from telegraft.impl.chat.commands import (
    SCHEMA_VERSION,
    CreateChat,
    CreateUser,
    Granted,
    Join,
    Leave,
    ListChats,
    ListMembers,
    Messages,
    Posted,
    ReadMessages,
    Rejected,
    Reply,
    Send,
    SetProfile,
    Unchanged,
    Write,
    decode_reply,
    encode_command,
)
from telegraft.impl.chat.commands.batch_entry import BatchEntry, encode_batch
from telegraft.impl.chat.out_of_process.proxy import AnyMachine
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread, opened, served
from telegraft.impl.chat.rules.idempotency import body_of, scope_of
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.state_machine import PURGED_PER_WRITE, ChatStateMachine, OutOfOrder, StateMachineStatistics
from telegraft.impl.chat.store.logical_state import LOG_TIME_STEP_MS, RETENTION_MS, UnusableEntry
from telegraft.impl.chat.tests.logs import entries_of, quiet_day, stamp
from telegraft.impl.raft.messages import Entry

ANN, BOB, CHAT = stamp(1), stamp(2), stamp(3)


BEGINNING = entries_of([CreateUser("t", "ann", ANN), CreateUser("t", "bob", BOB), CreateChat(ANN, "t", "tea", CHAT)])


@pytest.fixture
def in_memory() -> Iterator[ChatStateMachine]:
    """With Ann's chat, of which Bob is no member: applied up to entry 3."""
    machine = ChatStateMachine.open(":memory:")
    machine.apply(BEGINNING)
    yield machine
    machine.close()


@pytest.fixture(params=["in the node", "apart"])
def machine(request, tmp_path) -> Iterator[AnyMachine]:
    """The same, in this process or as if it were in another one."""
    if request.param == "in the node":
        yield request.getfixturevalue("in_memory")
        return
    database = tmp_path / "chat.db"
    machine = opened(InThread(database), database)
    machine.apply(BEGINNING)
    yield machine
    machine.close()


def told(machine: AnyMachine, *commands: Write) -> list[Reply | None]:
    return machine.apply(entries_of(commands, after=machine.applied_index))


def test_a_caller_that_may_not_read_a_chat_does_not_learn_its_length(machine: AnyMachine) -> None:
    cid, leave = stamp(6), Leave(stamp(6), CHAT, "l", stamp(7))
    told(machine, Join(BOB, CHAT, "j", stamp(4)), Leave(BOB, CHAT, "l", stamp(5)), CreateUser("t", "cid", cid))
    assert told(machine, leave, Send(BOB, CHAT, "s", "", stamp(8)), Send(ANN, CHAT, "s", "", stamp(9))) == [
        Unchanged(0),
        Rejected("not-a-member", 3),
        Posted(4, stamp(9), 4),
    ]
    assert machine.query(ReadMessages(cid, CHAT, 0, 9)) == Rejected("not-a-member", 0)
    assert machine.query(ListMembers(BOB, CHAT)) == Rejected("not-a-member", 3)
    assert told(machine, leave, Join(cid, CHAT, "l")) == [Unchanged(0), Rejected("transaction-reused", 0)]
    stored = [decode_reply(row) for (row,) in served(machine).database.conn.execute("SELECT reply FROM answers")]
    assert Unchanged(3) in stored, "nodes of release 0.1.0 in the same group store it with the length"


def test_rejection_is_stored_for_retries(machine: AnyMachine) -> None:
    """Dissertation 6.3: the answer that was given is kept, not the one that would be given now."""
    send = Send(BOB, CHAT, "s", "let me in", stamp(4))
    assert told(machine, send, Join(BOB, CHAT, "j", stamp(5)), send) == [
        Rejected("not-a-member", 0),
        Posted(2, stamp(5), 2),
        Rejected("not-a-member", 0),
    ]


def test_a_transaction_id_cannot_be_used_for_something_else(machine: AnyMachine) -> None:
    replies = told(machine, Send(ANN, CHAT, "s", "one", stamp(4)), Send(ANN, CHAT, "s", "two", stamp(5)))
    assert replies == [Posted(2, stamp(4), 2), Rejected("transaction-reused", 2)]


def test_scopes_and_bodies_of_earlier_releases_are_recognised():
    """They are stored with the stored responses, and replicas of two releases compare them."""
    commands = (
        CreateUser("t", "ann"),
        CreateChat(1, "t", "tea"),
        Join(1, 2, "t"),
        Leave(1, 2, "t"),
        Send(1, 2, "t", "hi"),
    )
    assert [scope_of(command) for command in commands] == [
        b"\x93\xa4user\xa3ann\xa1t",
        b"\x93\xa5chats\x01\xa1t",
        *[b"\x93\x02\x01\xa1t"] * 3,
    ]
    assert [body_of(command).hex()[:8] for command in commands] == [
        "bac6bd33",
        "62c41c5b",
        "f4fa9ce2",
        "6a7f63bb",
        "fa11de5b",
    ]


def test_a_leave_is_not_a_retry_of_a_join(machine: AnyMachine) -> None:
    assert told(machine, Join(BOB, CHAT, "m", stamp(4)), Leave(BOB, CHAT, "m", stamp(5))) == [
        Posted(2, stamp(4), 2),
        Rejected("transaction-reused", 2),
    ]


def test_responses_expire_by_log_time_and_not_before(machine: AnyMachine) -> None:
    """Dissertation 6.3: replicas agree on when a session is forgotten, because the log says what time it is."""
    send = Send(ANN, CHAT, "s", "tick", stamp(10))
    at_the_edge = Send(ANN, CHAT, "s", "tick", stamp(10 + RETENTION_MS))
    beyond = Send(ANN, CHAT, "s", "tick", stamp(10 + RETENTION_MS + 1))
    assert told(machine, send) == [Posted(2, stamp(10), 2)]
    told(machine, *quiet_day(10))
    assert told(machine, at_the_edge, beyond) == [Posted(2, stamp(10), 2), Posted(3, stamp(10 + RETENTION_MS + 1), 3)]


def test_leader_clock_a_day_ahead_expires_no_response(machine: AnyMachine) -> None:
    ahead_ms = 11 + RETENTION_MS
    wrong = [Send(ANN, CHAT, f"w{n}", "wrong", stamp(ahead_ms + n)) for n in range(50)]
    told(machine, Send(ANN, CHAT, "s", "tick", stamp(10)), *wrong)
    retries = [Send(ANN, CHAT, "s", "tick", stamp(now_ms)) for now_ms in (ahead_ms + 50, 12)]
    assert told(machine, *retries) == [Posted(2, stamp(10), 2)] * 2
    statistics = machine.statistics()
    assert (statistics.time_ms, statistics.stamp_ms) == (10 + LOG_TIME_STEP_MS + 50, ahead_ms + 50)


def test_expired_responses_are_deleted_a_few_at_a_time(machine: AnyMachine) -> None:
    count = 20
    told(machine, *(Send(ANN, CHAT, f"s{n}", "night", stamp(10)) for n in range(count)))

    def rows() -> int:
        (number,) = served(machine).database.conn.execute("SELECT count(*) FROM answers").fetchone()
        return int(number)

    day = [*quiet_day(10), Join(0, 0, "dawn", stamp(10 + RETENTION_MS))]
    told(machine, *day)
    before = rows()
    told(machine, Send(ANN, CHAT, "morning", "day", stamp(11 + RETENTION_MS)))
    assert rows() == before + 1 - PURGED_PER_WRITE
    machine.apply(entries_of([None] * (before // PURGED_PER_WRITE), after=machine.applied_index))
    assert rows() == 1 + len(day)


@pytest.mark.parametrize("unknown", [0, -1, 7, 2**63, 2**64 - 1, -(2**63)])
def test_unassigned_id_is_unknown_however_large(machine: AnyMachine, unknown: int) -> None:
    assert told(
        machine, Send(unknown, CHAT, "s", "", 0), Join(ANN, unknown, "s", 0), CreateChat(unknown, "u", "", 0)
    ) == [
        Rejected("unknown-user", 0),
        Rejected("unknown-chat", 0),
        Rejected("unknown-user", 2),
    ]
    assert machine.query(ListMembers(unknown, unknown)) == Rejected("unknown-user", 0)
    assert machine.query(ListChats(unknown)) == Rejected("unknown-user", 2)
    assert machine.query(ReadMessages(ANN, CHAT, unknown, unknown)).as_of == 1


def test_text_is_stored_verbatim(machine: AnyMachine) -> None:
    text = "a\x00b \N{GRINNING FACE} 'quoted' -- \N{COMBINING ACUTE ACCENT}"
    told(machine, Send(ANN, CHAT, "s", text, stamp(4)))
    reply = machine.query(ReadMessages(ANN, CHAT, 1, 1))
    assert isinstance(reply, Messages)
    assert reply.items[0].text == text


# --- the log ---------------------------------------------------------------------------------------------------


def test_empty_batch_has_no_effect(machine: AnyMachine) -> None:
    digest = machine.digest()
    assert machine.apply([]) == []
    assert machine.digest() == digest


@pytest.mark.parametrize(
    ("entries", "advice"),
    [
        ([Entry(5, 1, b"")], "pass entry 4 first"),
        ([Entry(4, 1, b""), Entry(6, 1, b"")], "pass entry 5 first"),
        ([Entry(3, 1, b"")], "pass each entry once"),
        ([Entry(4, 1, b""), Entry(4, 1, b"")], "pass each entry once"),
        ([Entry(4, 0, b"")], "terms never decrease"),
        ([Entry(4, 2, b""), Entry(5, 1, b"")], "terms never decrease"),
    ],
)
def test_entries_out_of_order_are_refused(machine: AnyMachine, entries: list[Entry], advice: str) -> None:
    digest = machine.digest()
    with pytest.raises(OutOfOrder, match=advice):
        machine.apply(entries)
    assert machine.digest() == digest


@pytest.mark.parametrize(
    "payload",
    [
        bytes([SCHEMA_VERSION + 1]) + BEGINNING[0].payload[1:],
        b"\x01",
        b"\x01\xff",
        b"\x01\x93\x63\x01\x02",  # a command of a kind that is not known
        b"\x01\x95\x05\x01\x02\xa1t\xa2\xff\xfe",  # text that is not UTF-8
        b"\x01" + b"\x91" * 5_000,
        encode_command(ListChats(ANN)),
    ],
    ids=["schema", "empty", "no-msgpack", "unknown-kind", "no-utf8", "nested", "query"],
)
def test_an_entry_that_is_not_understood_stops_the_node(machine: AnyMachine, payload: bytes) -> None:
    digest = machine.digest()
    with pytest.raises(UnusableEntry, match=r"log entry 5 of term 1 .* upgrade this node"):
        machine.apply([*entries_of([Send(ANN, CHAT, "s", "before", stamp(4))], after=3), Entry(5, 1, payload)])
    assert machine.digest() == digest
    assert machine.applied_index == 3


def test_a_stamp_beyond_the_last_id_stops_the_node(machine: AnyMachine) -> None:
    with pytest.raises(UnusableEntry, match="wrong clock"):
        told(machine, Send(ANN, CHAT, "s", "", ID_MAX + 1))
    assert told(machine, Send(ANN, CHAT, "s", "", ID_MAX)) == [Posted(2, ID_MAX, 2)]
    with pytest.raises(UnusableEntry, match="ids end at"):
        told(machine, Send(ANN, CHAT, "s2", "", stamp(4)))


def test_a_batch_entry_that_runs_out_of_ids_has_no_effect(machine: AnyMachine) -> None:
    digest = machine.digest()
    batch = BatchEntry((Send(ANN, CHAT, "a", "tea"), Send(ANN, CHAT, "b", "tea")), ID_MAX)
    with pytest.raises(UnusableEntry):
        machine.apply([Entry(4, 1, encode_batch(batch))])
    assert machine.digest() == digest


# --- around it -------------------------------------------------------------------------------------------------


def test_statistics_count_what_was_applied(in_memory: ChatStateMachine) -> None:
    send = Send(ANN, CHAT, "s", "hello", stamp(4))
    told(in_memory, send, send, Send(BOB, CHAT, "s", "hello", stamp(5)))
    statistics = in_memory.statistics()
    assert statistics == StateMachineStatistics(
        applied_index=6,
        applied_term=1,
        last_id=stamp(4),
        time_ms=5,
        users=2,
        stamp_ms=5,
        batches=2,
        entries=6,
        repeated_answers=1,
        rejections=1,
        snapshots=0,
        snapshots_abandoned=0,
        installs=0,
        open_snapshots=0,
        wal_bytes=0,
        database_bytes=statistics.database_bytes,
    )
    assert statistics.database_bytes > 0


def test_calls_may_come_from_any_one_thread(machine: AnyMachine) -> None:
    replies: list[Reply | None] = []
    thread = threading.Thread(target=lambda: replies.extend(told(machine, Send(ANN, CHAT, "s", "hi", stamp(4)))))
    thread.start()
    thread.join()
    assert replies == [Posted(2, stamp(4), 2)]


@pytest.mark.parametrize(("actor", "reply"), [(ANN, Granted(3)), (0, Rejected("unknown-user", 3))])
def test_the_reply_to_a_profile_counts_users_created_earlier_in_its_batch(in_memory, actor, reply):
    batch = entries_of([CreateUser("t", "cid", stamp(4)), SetProfile(actor, "Ann", "", stamp(5))], after=3)
    assert in_memory.apply(batch)[1] == reply

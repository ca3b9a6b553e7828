"""No log entry does more work in a database that is ten times as large, counted in SQLite's instructions."""

from contextlib import closing
from functools import cache

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import DoneInPart, Rejected, encode_command, with_step_limit
from telegraft.impl.chat.rules import admission, erasure
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.logical_state import RETENTION_MS
from telegraft.impl.chat.store.snapshots import decode_header, read_blocks
from telegraft.impl.chat.tests.logs import entries_of, quiet_day, stamp
from telegraft.impl.raft.messages import Entry

pytestmark = pytest.mark.long

LIMIT = 10
SMALL, LARGE = 25, 265  # the last step of each job has the same share in both

ANN, BOB, QUIET = 1, 2, 3
TEA, EMPTY = 4, 5
"""Ann owns the chat ``TEA``, and has a lot of everything. ``QUIET`` and the chat ``EMPTY`` have nothing."""


def history(size: int):
    yield from (commands.CreateUser("t", name) for name in ("ann", "bob", "quiet"))
    yield commands.CreateChat(ANN, "t", "tea")
    yield commands.CreateChat(QUIET, "t", "empty")
    yield commands.Send(ANN, TEA, "first", "to be edited")
    users, direct, chats = (range(7 + size * part, 7 + size * (part + 1)) for part in range(3))
    yield from (commands.CreateUser("t", f"u{user}") for user in users)
    yield from (commands.OpenDirect(ANN, f"d{user}", user) for user in users)
    yield from (commands.CreateChat(ANN, f"c{user}", "chat") for user in users)
    for user, *own in zip(users, direct, chats, strict=True):
        yield commands.Join(user, TEA, "t")
        yield commands.Manage(ANN, TEA, f"m{user}", "moderator", user)
        yield commands.MoveMarker(user, TEA, 1)
        yield from (commands.MoveMarker(ANN, chat, 1) for chat in own)
        yield commands.SendAbout(ANN, TEA, f"e{user}", "edit", 2, "edited")
        yield commands.Send(ANN, TEA, f"s{user}", f"@bob @u{user}")
        yield commands.CreateUser(f"t{user}", "ann")
    yield commands.Join(BOB, TEA, "t")


@cache
def snapshot(size: int) -> list[bytes]:
    with closing(ChatStateMachine.open(":memory:")) as machine:
        machine.apply(entries_of(list(history(size))))
        blocks: list[bytes] = []
        machine.export_snapshot(blocks.append)
        return blocks


def loaded(size: int) -> ChatStateMachine:
    machine = ChatStateMachine.open(":memory:")
    machine.restore(snapshot(size))
    return machine


def run(machine: ChatStateMachine, command, limit: int = LIMIT) -> list[int]:
    """Repeat a command until it is done, and return the instructions of each step."""
    counts, reply = [], DoneInPart(0)

    def count() -> None:
        counts[-1] += 1

    machine.database.conn.set_progress_handler(count, 1)
    while isinstance(reply, DoneInPart):
        counts.append(0)
        payload = encode_command(with_step_limit(command, limit, commands.RULES_V11))
        entry = Entry(machine.applied_index + 1, machine.applied_term, payload)
        (reply,) = machine.apply([entry])
    machine.database.conn.set_progress_handler(None, 1)
    assert not isinstance(reply, Rejected)
    return counts


DELETE = commands.SendAbout(ANN, TEA, "delete", "delete", 2, "")
PRIVATE = commands.MakePrivate(ANN, TEA, "private")

JOBS = {
    "close an account": [commands.CloseAccount(ANN, ANN, "")],
    "close another's account": [commands.CloseAccount(BOB, ANN, "")],
    "delete a chat": [commands.DeleteChat(ANN, TEA)],
    "delete a private chat": [PRIVATE, commands.DeleteChat(ANN, TEA)],
    "erase texts, twice": [commands.ForgetTexts(ANN, ANN, 0)] * 2,
    "delete a message, twice": [DELETE, commands.SendAbout(ANN, TEA, "again", "delete", 2, "")],
}

SMALL_JOBS = {
    "close an unused account": [commands.CloseAccount(QUIET, QUIET, "")],
    "delete an empty chat": [commands.DeleteChat(QUIET, EMPTY)],
    "erase no texts": [commands.ForgetTexts(QUIET, QUIET, 0)],
    "make private": [
        PRIVATE,
        commands.Leave(BOB, TEA, "leave"),
        commands.Invite(ANN, TEA, "invite", BOB),
        commands.Join(BOB, TEA, "join"),
    ],
    "transfer a chat": [commands.Manage(ANN, TEA, "x", "owner", BOB), commands.Describe(BOB, TEA, "x", "name", "x")],
    "remove": [commands.Manage(ANN, TEA, "x", "remove", BOB), commands.Invite(ANN, TEA, "y", BOB)],
    "ban": [commands.Manage(ANN, TEA, kind, kind, BOB) for kind in ("ban", "unban")],
    "decline": [commands.Invite(ANN, TEA, "x", QUIET), commands.Decline(QUIET, TEA, "x")],
    "write": [commands.SendAbout(ANN, TEA, "x", "edit", 2, "x"), commands.MoveMarker(BOB, TEA, 3)],
}


@pytest.mark.parametrize("name", JOBS | SMALL_JOBS)
def test_the_work_of_an_entry_does_not_grow(name, monkeypatch):
    monkeypatch.setattr(erasure, "MAX_FORGOTTEN_MEMBERSHIPS", LIMIT)
    work = {}
    for size in (SMALL, LARGE):
        with closing(loaded(size)) as machine:
            work[size] = [count for command in (JOBS | SMALL_JOBS)[name] for count in run(machine, command)]
    assert max(work[LARGE]) <= 1.1 * max(work[SMALL])
    assert (len(work[LARGE]) == len(work[SMALL])) == (name in SMALL_JOBS)


def test_deleting_a_chat_with_many_invitations_and_bans_takes_steps():
    work = []
    for size in (SMALL, LARGE):
        with closing(loaded(SMALL)) as machine:
            for user in range(1000, 1000 + size):
                run(machine, commands.Invite(QUIET, EMPTY, f"i{user}", 2 * user))
                run(machine, commands.Manage(QUIET, EMPTY, f"b{user}", "ban", 2 * user + 1))
            work.append(max(run(machine, commands.DeleteChat(QUIET, EMPTY))))
    assert work[1] <= 1.1 * work[0]


def with_files(size: int) -> ChatStateMachine:
    """Return a state in which Ann has sent ``size`` files, and as many users have an upload that has expired."""
    machine = loaded(size)
    writes = []
    for number in range(size):
        file_id = stamp(1) + 3 * number
        writes += [
            commands.BeginUpload(ANN, TEA, f"b{number}", "sent", 1, 2 * size, file_id),
            commands.PutChunk(ANN, TEA, file_id, 0, b"x"),
            commands.SendFiles(ANN, TEA, f"f{number}", "", (file_id,)),
            commands.BeginUpload(7 + number, TEA, "upload", "unsent", 1, 2 * size),
        ]
    writes += [*quiet_day(1), commands.UseSession(0, stamp(1 + RETENTION_MS))]
    machine.apply(entries_of(writes, after=machine.applied_index))
    assert machine.statistics().files == 2 * size
    return machine


NEW_FILE = stamp(1 + RETENTION_MS)

FILE_JOBS = {
    "of users": [
        commands.RemoveFiles(ANN, (stamp(1),)),
        commands.BeginUpload(BOB, TEA, "begin", "new", 1, 1000, NEW_FILE),
        commands.PutChunk(BOB, TEA, NEW_FILE, 0, b"x"),
        commands.SendFiles(BOB, TEA, "send", "", (NEW_FILE,)),
        commands.CloseAccount(7, 7, ""),
        commands.ForgetTexts(ANN, ANN, 0),
        commands.ExpireUploads(),
    ],
    "of a chat": [commands.DeleteChat(ANN, TEA)],
}


@pytest.mark.parametrize("name", FILE_JOBS)
def test_the_work_of_an_entry_does_not_grow_with_the_files(name):
    with closing(with_files(SMALL)) as small, closing(with_files(LARGE)) as large:
        for command in FILE_JOBS[name]:
            assert max(run(large, command)) <= 1.1 * max(run(small, command)), command
        assert large.statistics().files <= 1


@pytest.mark.parametrize(
    "putting_out",
    [*(commands.Manage(ANN, TEA, "x", kind, BOB) for kind in ("ban", "remove")), commands.CloseAccount(ANN, BOB, "")],
    ids=["ban", "removal", "closing"],
)
def test_putting_out_the_sender_of_many_invitations_takes_steps(putting_out):
    work = []
    for size in (SMALL, LARGE):
        with closing(loaded(SMALL)) as machine:
            for user in range(1000, 1000 + size):
                for inviter in ([ANN], [BOB], [ANN, BOB], [BOB, ANN])[user % 4]:
                    run(machine, commands.Invite(inviter, TEA, f"i{user}", user))
            work.append(max(run(machine, putting_out)))
            assert not admission.sent_invitations(machine, BOB, limit=1)
    assert work[1] <= 1.1 * work[0]


def test_closing_an_account_skips_the_expired_responses_for_its_name():
    work = []
    for size in (10 * SMALL, 10 * LARGE):
        with closing(ChatStateMachine.open(":memory:")) as machine:
            old = [commands.CreateUser(f"t{number}", "ann") for number in range(size)]
            late = stamp(2 * RETENTION_MS)
            new = [commands.CreateUser(f"u{number}", "ann", late * (2 + number // 20)) for number in range(SMALL)]
            machine.apply(entries_of([*old, *quiet_day(0)]))
            machine.apply(entries_of(new, after=machine.applied_index))
            counts = run(machine, commands.CloseAccount(ANN, ANN, ""))
            assert len(counts) == 3
            work.append(max(counts))
    assert work[1] <= 1.1 * work[0]


def test_long_texts_and_mentions_make_a_step_shorter():
    for text, steps in (("x", 1), ("\N{HOT BEVERAGE}" * 2000, 5), ("@bob " * 10, 5)):
        with closing(loaded(SMALL)) as machine:
            for number in range(5):
                run(machine, commands.Send(QUIET, EMPTY, f"t{number}", text))
            assert len(run(machine, commands.ForgetTexts(QUIET, QUIET, 0))) == steps


def test_a_closed_account_with_many_direct_chats_cannot_write_to_the_last(monkeypatch):
    monkeypatch.setattr(erasure, "MAX_FORGOTTEN_MEMBERSHIPS", LIMIT)
    last = 6 + 2 * SMALL
    with closing(loaded(SMALL)) as machine:
        run(machine, commands.Send(ANN, last, "before", "the membership is cached"))
        run(machine, commands.CloseAccount(ANN, ANN, ""))
        (reply,) = machine.apply(entries_of([commands.Send(ANN, last, "after", "x")], after=machine.applied_index))
        assert reply.reason == "unknown-user"


def test_no_index_of_messages_calls_a_function():
    """Otherwise SQLite keeps a statement journal for each insert, and a send takes a fifth longer."""
    with closing(ChatStateMachine.open(":memory:")) as machine:
        program = machine.database.conn.execute("EXPLAIN INSERT OR FAIL INTO messages VALUES (1, 1, 1, '', 1, '', '')")
        assert not {opcode for _, opcode, *_ in program} & {"Function", "PureFunc"}


def test_only_names_of_users_in_unerased_texts_have_rows():
    with closing(loaded(SMALL)) as machine:
        run(machine, commands.ForgetTexts(ANN, ANN, 0))
        run(machine, commands.Send(QUIET, EMPTY, "t1", "@nobody @bob"))
        assert machine.database.conn.execute("SELECT username FROM mentions").fetchall() == [("bob",)]


@pytest.mark.parametrize(("limit", "version", "snapshot_format"), [(0, 4, 3), (SMALL + 2, 4, 3), (LIMIT, 5, 4)])
def test_earlier_releases_refuse_a_state_only_if_members_are_guests_implicitly(limit, version, snapshot_format):
    with closing(loaded(SMALL)) as machine, closing(ChatStateMachine.open(":memory:")) as copy:
        run(machine, PRIVATE, limit)
        run(machine, commands.SetProfile(ANN, "Ann", ""))
        blocks: list[bytes] = []
        machine.export_snapshot(blocks.append)
        copy.restore(blocks)
        assert decode_header(next(read_blocks(blocks))).format == snapshot_format
        for one in (machine, copy):
            assert one.database.conn.execute("PRAGMA user_version").fetchone() == (version,)


def test_the_statements_for_a_text_do_not_grow_with_its_mentions():
    """Each statement releases the GIL, and waits for it if another thread is busy."""
    counts = []
    for names in 1, SMALL:
        with closing(loaded(SMALL)) as machine:
            statements = []
            machine.database.conn.set_trace_callback(statements.append)
            run(machine, commands.Send(QUIET, EMPTY, "t", " ".join(f"@u{7 + n}" for n in range(names))))
            count = "SELECT count(*) FROM mentions WHERE chat_id = ?"
            assert machine.database.conn.execute(count, (EMPTY,)).fetchone() == (names,)
            run(machine, commands.ForgetTexts(QUIET, QUIET, 0), limit=1000)
            assert machine.database.conn.execute(count, (EMPTY,)).fetchone() == (0,)
            counts.append(len(statements))
    assert counts[0] == counts[1]

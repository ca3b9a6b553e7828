"""The chat state machine against ``spec.chat``, in lockstep, over random logs; and injected bugs that this must catch.

The pools of names, texts and transaction ids are tiny, so that collisions, repetitions and reuse happen all the time;
log time stands still, steps back, passes hour by hour around the edge of the retention, and now and then a leader's
clock is a day ahead. Commands queue up and are applied in batches of whatever length the program has come to, and the
database is reopened in between.
"""

from __future__ import annotations

import sqlite3
import tempfile
from pathlib import Path
from typing import ClassVar

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from impl.chat import commands, snowflake
from impl.chat.commands import Send
from impl.chat.rules import idempotency
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.logical_state import Progress
from impl.chat.store.snapshots import PreparedState, prepare_state
from impl.storage.disk import Disk
from impl.tests.cleanup import closed_after_test
from model_checks.conformance.chat_lockstep import NO_OP, Divergence, Lockstep, LogCommand, same, to_impl, to_spec
from spec import chat as spec
from spec.chat import user_views

NAMES = ("ann", "bob", "cid", "")
TEXTS = ("hello", "", "h\N{LATIN SMALL LETTER E WITH ACUTE}llo\x00\N{GRINNING FACE}")
TXN_IDS = ("t1", "t2", "t3")
UNKNOWN_IDS = (0, 1, -1, 2**63, 2**64 - 1)
"""Ids that are never given out: 0 is the scope of the directory, and the last two do not fit into SQLite."""
STEPS_BACK_MS = (0, 0, 0, 1, 4)
PAUSES_MS = (1, 5, spec.LOG_TIME_STEP_MS - 1, spec.LOG_TIME_STEP_MS, spec.LOG_TIME_STEP_MS + 1, spec.RETENTION_MS)
FIRST_STAMP_MS = 1_000

LINES = 6
"""Sent at once at the beginning of a program: more answers expire together than one entry deletes."""

DONE_TO_PEOPLE = (
    *((1, "remove", 0), (1, "moderator", 1), (0, "moderator", 1), (0, "moderator", 1), (1, "remove", 0)),
    *((1, "owner", 1), (0, "member", 1), (0, "member", 1), (0, "moderator", 1), (0, "owner", 1), (0, "remove", 1)),
    *((1, "moderator", 0), (1, "remove", 0), (1, "remove", 0), (0, "remove", 1), (1, "uninvite", 0)),
    *((1, "moderator", 0), (1, "owner", 0)),
)
"""In a private chat with the owner 0 and the member 1: who does what to whom."""

DESCRIBED = ((0, "name", "tea"), (1, "name", "tea"), (1, "name", "tea"), (1, "topic", ""), (1, "topic", "cake"))
"""The same afterwards, with the owner 1 and 0 outside."""

MOVES_MAX = 2
"""Snapshots moved per program: each makes a database anew."""


MEMORY_FOLDER = Path("/dev/shm")
"""Where there is one, the databases live in memory: no power is cut here, so nothing needs to wait for a disk."""

txn_ids = st.sampled_from(TXN_IDS)
slots = st.integers(0, 7)
pages = st.none() | st.tuples(slots, st.sampled_from((-1, 0, 1, 2, 2**64)))
steps_back = st.sampled_from(STEPS_BACK_MS)
low_bits = st.integers(0, 2)

QUICK = settings(
    max_examples=120,
    stateful_step_count=40,
    derandomize=True,
    database=None,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
DEEP = settings(QUICK, max_examples=3_000, stateful_step_count=80)
HUNT = settings(QUICK, max_examples=400, phases=[Phase.generate], report_multiple_bugs=False, print_blob=False)
"""For injected bugs: any failure will do, so nothing is shrunk."""


class ChatLockstep(RuleBasedStateMachine):
    """Programs of commands, batches, questions and reopenings, run on both sides."""

    machine_type: type[ChatStateMachine] = ChatStateMachine
    reached: ClassVar[set[str]] = set()
    """What the programs have come across so far: a comparison that never gets there shows nothing."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = tempfile.TemporaryDirectory(dir=MEMORY_FOLDER if MEMORY_FOLDER.is_dir() else None)
        self.path = Path(self.directory.name) / "chat.db"
        self.lockstep = Lockstep(self.machine_type.open(self.path))
        self.ahead = spec.initial()  # the specification after the queued steps
        self.queue: list[LogCommand] = []
        self.written: list[spec.Write] = []
        self.now_ms = FIRST_STAMP_MS
        self.moves = 0

    def teardown(self) -> None:
        try:
            if self.lockstep.agrees:
                self.commit()
                self.lockstep.compare_states()
        finally:
            self.lockstep.machine.close()
            self.directory.cleanup()

    # --- what a log may hold ---

    def stamp(self, back_ms: int, low: int) -> int:
        return self.now_ms - back_ms << spec.TIME_SHIFT | low

    def actor(self, slot: int) -> int:
        """Mostly somebody who exists."""
        users = self.ahead.users
        return users[slot % len(users)].user_id if slot < 7 else UNKNOWN_IDS[self.now_ms % len(UNKNOWN_IDS)]

    def chat(self, slot: int) -> int:
        """Mostly a chat that exists, the first two preferred so that they grow."""
        chats = self.ahead.chats[:2] if slot < 5 else self.ahead.chats
        return chats[slot % len(chats)].chat_id if slot < 7 else UNKNOWN_IDS[len(self.written) % len(UNKNOWN_IDS)]

    def put(self, command: spec.Write) -> None:
        self.ahead, _ = spec.apply(self.ahead, command)
        self.queue.append(command)
        self.written.append(command)

    @initialize()
    def somebody_opens_a_chat(self) -> None:
        self.put(spec.CreateUser("t0", "ann", self.stamp(0, 0)))
        self.put(spec.CreateChat(self.actor(0), "t0", "chat", self.stamp(0, 0)))
        for line in range(LINES):
            self.put(spec.Send(self.actor(0), self.chat(0), f"line {line}", "", self.stamp(0, 0)))
        # The rarest answers are not left to what Hypothesis draws.
        self.put(spec.CreateUser("t0", "bob", self.stamp(0, 0)))
        self.put(spec.Join(self.actor(1), self.chat(0), "bob", self.stamp(0, 0)))
        for kind, actor, chat, seq in (
            *(("edit", 0, 0, 2), ("edit", 1, 0, 2), ("delete", 1, 0, 2), ("react", 1, 0, 2), ("reply", 1, 0, 1)),
            *(("reply", 7, 0, 2), ("reply", 0, 7, 2), ("reply", 0, 7, 2)),
        ):
            command = spec.SendAbout(
                self.actor(actor), self.chat(chat), f"{kind} {seq}", kind, seq, "", self.stamp(0, 0)
            )
            self.put(command)
        self.put(spec.CreateChat(self.actor(0), "t1", "private", self.stamp(0, 0)))
        self.put(spec.Invite(self.actor(0), self.chat(1), "early", self.actor(1), self.stamp(0, 0)))
        for txn_id in ("one", "two"):
            self.put(spec.MakePrivate(self.actor(0), self.chat(1), txn_id, self.stamp(0, 0)))
        self.put(spec.Join(self.actor(1), self.chat(1), "one", self.stamp(0, 0)))
        for actor in (0, 1):
            self.put(spec.Invite(self.actor(actor), self.chat(1), "late", self.actor(1), self.stamp(0, 0)))
        for user in UNKNOWN_IDS[2:]:
            self.put(spec.Invite(self.actor(0), self.chat(1), f"{user}", user, self.stamp(0, 0)))
        self.put(spec.MakePrivate(self.actor(1), self.chat(1), "no member", self.stamp(0, 0)))
        self.put(spec.Join(self.actor(1), self.chat(1), "two", self.stamp(0, 0)))
        self.put(spec.MakePrivate(self.actor(1), self.chat(1), "no role", self.stamp(0, 0)))
        for number, (actor, kind, user) in enumerate(DONE_TO_PEOPLE):
            self.put(
                spec.Manage(self.actor(actor), self.chat(1), f"m{number}", kind, self.actor(user), self.stamp(0, 0))
            )
        for number, (actor, kind, text) in enumerate(DESCRIBED):
            self.put(spec.Describe(self.actor(actor), self.chat(1), f"d{number}", kind, text, self.stamp(0, 0)))
        for actor, user in ((0, 1), (0, 1), (1, 0), (1, 1), (1, 7), (7, 1)):
            self.put(
                spec.OpenDirect(self.actor(actor), f"direct {len(self.written)}", self.actor(user), self.stamp(0, 0))
            )
        direct = self.ahead.chats[2].chat_id
        self.put(spec.Invite(self.actor(0), direct, "to two", self.actor(1), self.stamp(0, 0)))
        self.put(spec.Leave(self.actor(0), direct, "for good", self.stamp(0, 0)))
        self.put(spec.Manage(self.actor(7), self.chat(1), "nobody", "remove", 0, self.stamp(0, 0)))
        self.put(spec.Manage(self.actor(0), self.chat(7), "nowhere", "remove", 0, self.stamp(0, 0)))
        for actor, chat in ((0, 7), (7, 0)):
            self.put(spec.Join(self.actor(actor), self.chat(chat), "early join", self.stamp(0, 0)))
            self.put(spec.Leave(self.actor(actor), self.chat(chat), "early leave", self.stamp(0, 0)))
            self.put(spec.Send(self.actor(actor), self.chat(chat), "early send", "", self.stamp(0, 0)))

    @rule(txn_id=txn_ids, name=st.sampled_from(NAMES), back_ms=steps_back, low=low_bits)
    def create_user(self, txn_id: str, name: str, back_ms: int, low: int) -> None:
        self.put(spec.CreateUser(txn_id, name, self.stamp(back_ms, low)))

    @rule(actor=slots, txn_id=txn_ids, name=st.sampled_from(NAMES), back_ms=steps_back, low=low_bits)
    def create_chat(self, actor: int, txn_id: str, name: str, back_ms: int, low: int) -> None:
        self.put(spec.CreateChat(self.actor(actor), txn_id, name, self.stamp(back_ms, low)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, back_ms=steps_back, low=low_bits)
    def join(self, actor: int, chat: int, txn_id: str, back_ms: int, low: int) -> None:
        self.put(spec.Join(self.actor(actor), self.chat(chat), txn_id, self.stamp(back_ms, low)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, back_ms=steps_back, low=low_bits)
    def leave(self, actor: int, chat: int, txn_id: str, back_ms: int, low: int) -> None:
        self.put(spec.Leave(self.actor(actor), self.chat(chat), txn_id, self.stamp(back_ms, low)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, text=st.sampled_from(TEXTS), back_ms=steps_back, low=low_bits)
    def send(self, actor: int, chat: int, txn_id: str, text: str, back_ms: int, low: int) -> None:
        self.put(spec.Send(self.actor(actor), self.chat(chat), txn_id, text, self.stamp(back_ms, low)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, kind=st.sampled_from(spec.ABOUT), seq=st.integers(-1, 9))
    def send_about(self, actor: int, chat: int, txn_id: str, kind: str, seq: int) -> None:
        self.put(spec.SendAbout(self.actor(actor), self.chat(chat), txn_id, kind, seq, "a remark", self.stamp(0, 0)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids)
    def make_private(self, actor: int, chat: int, txn_id: str) -> None:
        self.put(spec.MakePrivate(self.actor(actor), self.chat(chat), txn_id, self.stamp(0, 0)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, user=slots)
    def invite(self, actor: int, chat: int, txn_id: str, user: int) -> None:
        self.put(spec.Invite(self.actor(actor), self.chat(chat), txn_id, self.actor(user), self.stamp(0, 0)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, kind=st.sampled_from(spec.MANAGE), user=slots)
    def manage(self, actor: int, chat: int, txn_id: str, kind: str, user: int) -> None:
        self.put(spec.Manage(self.actor(actor), self.chat(chat), txn_id, kind, self.actor(user), self.stamp(0, 0)))

    @rule(actor=slots, chat=slots, txn_id=txn_ids, kind=st.sampled_from(spec.DESCRIBE), text=st.sampled_from(TEXTS))
    def describe(self, actor: int, chat: int, txn_id: str, kind: str, text: str) -> None:
        self.put(spec.Describe(self.actor(actor), self.chat(chat), txn_id, kind, text, self.stamp(0, 0)))

    @rule(actor=slots, txn_id=txn_ids, user=slots)
    def open_direct(self, actor: int, txn_id: str, user: int) -> None:
        self.put(spec.OpenDirect(self.actor(actor), txn_id, self.actor(user), self.stamp(0, 0)))

    @rule(which=st.integers(0, 30), back_ms=steps_back, low=low_bits)
    def repeat(self, which: int, back_ms: int, low: int) -> None:
        """A client that has seen no reply asks again; a leader stamps it anew."""
        command = self.written[-1 - which % len(self.written)]
        self.put(command._replace(proposed_id=self.stamp(back_ms, low)))

    @rule()
    def new_term(self) -> None:
        self.queue.append(NO_OP)

    @rule(pause_ms=st.sampled_from(PAUSES_MS))
    def time_passes(self, pause_ms: int) -> None:
        self.now_ms += pause_ms

    @rule(which=st.integers(0, 30), less_ms=st.sampled_from((0, 0, 0, 1, spec.LOG_TIME_STEP_MS)), is_over=st.booleans())
    def quiet_day(self, which: int, less_ms: int, is_over: bool) -> None:
        """Somebody asks for the same again once in each step of log time; what expires, expires in the next batch."""
        command = self.written[-1 - which % len(self.written)]
        *pauses_ms, last_ms = [spec.LOG_TIME_STEP_MS] * (spec.RETENTION_MS // spec.LOG_TIME_STEP_MS) + [1] * is_over
        for pause_ms in pauses_ms:
            self.now_ms += pause_ms
            self.put(command._replace(proposed_id=self.stamp(0, 0)))
        self.commit()
        self.now_ms += last_ms
        self.put(command._replace(proposed_id=self.stamp(0, 0)))
        self.now_ms -= less_ms

    # --- what both sides do with it ---

    @precondition(lambda self: self.queue)
    @rule()
    def commit(self) -> None:
        self.apply(len(self.queue))

    @precondition(lambda self: len(self.queue) > 1)
    @rule(length=st.integers(1, 8))
    def commit_some(self, length: int) -> None:
        self.apply(length)

    def apply(self, length: int) -> None:
        batch, self.queue = self.queue[:length], self.queue[length:]
        answers_before = self.lockstep.state.chat.responses
        repeated_before = self.lockstep.machine.statistics().repeated_answers
        for step, reply in zip(batch, self.lockstep.apply(batch), strict=True):
            outcome = reply.reason if isinstance(reply, spec.Rejected) else type(reply).__name__
            self.reached.add(f"{type(step).__name__}: {outcome}")
        if self.lockstep.machine.statistics().repeated_answers > repeated_before:
            self.reached.add("a first answer given again")
        answers = self.lockstep.state.chat.responses
        if answers[:1] != answers_before[:1] and answers_before:
            self.reached.add("an answer expired")
        (rows,) = self.lockstep.machine.database.conn.execute("SELECT count(*) FROM answers").fetchone()
        if rows > len(answers):
            self.reached.add("an expired answer not yet deleted")

    @rule()
    def reopen(self) -> None:
        self.lockstep.machine.close()
        self.lockstep.machine = self.machine_type.open(self.path)

    @precondition(lambda self: self.lockstep.last_index > 0 and self.moves < MOVES_MAX)
    @rule()
    def move_to_another_replica(self) -> None:
        """A node that has nothing gets a snapshot, and goes on in the place of this one."""
        with self.lockstep.machine.open_snapshot() as snapshot:
            blocks = list(snapshot.blocks())
        self.lockstep.machine.close()
        self.moves += 1
        self.path = self.path.with_name(f"moved-{self.moves}.db")
        machine = self.lockstep.machine = self.machine_type.open(self.path)
        machine.install(prepare_state(self.path, blocks, machine.origin))
        self.lockstep.compare_states()
        self.reached.add("a snapshot installed")

    @rule(actor=slots, chat=slots, after=st.integers(-1, 6), limit=st.integers(-1, 4))
    def read_messages(self, actor: int, chat: int, after: int, limit: int) -> None:
        self.lockstep.ask(spec.ReadMessages(self.actor(actor), self.chat(chat), after, limit))

    @rule(actor=slots, chat=slots)
    def read_with_huge_numbers(self, actor: int, chat: int) -> None:
        self.lockstep.ask(spec.ReadMessages(self.actor(actor), self.chat(chat), 0, 2**64 - 1))
        self.lockstep.ask(spec.ReadMessages(self.actor(actor), self.chat(chat), 2**64 - 1, 2**64 - 1))

    @rule(actor=slots, chat=slots, page=pages)
    def list_members(self, actor: int, chat: int, page: tuple[int, int] | None) -> None:
        after = None if page is None else spec.Page(self.actor(page[0]), page[1])
        self.lockstep.ask(spec.ListMembers(self.actor(actor), self.chat(chat), after))

    @rule(actor=slots, page=pages)
    def list_chats(self, actor: int, page: tuple[int, int] | None) -> None:
        after = None if page is None else spec.Page(self.chat(page[0]), page[1])
        self.lockstep.ask(spec.ListChats(self.actor(actor), after))

    @rule(actor=slots, users=st.lists(slots, max_size=4))
    def look_up_users(self, actor: int, users: list[int]) -> None:
        self.lockstep.ask(spec.LookUpUsers(self.actor(actor), tuple(self.actor(user) for user in users)))

    @rule(name=st.sampled_from((*NAMES, "nobody")))
    def find_user(self, name: str) -> None:
        self.lockstep.ask(spec.FindUser(name))

    @invariant()
    def the_specification_is_as_far_as_the_log(self) -> None:
        assert self.lockstep.last_index + len(self.queue) >= len(self.written)


REJECTIONS = {
    # The username is part of the scope, so the same transaction id there always means the same request.
    "CreateUser": ("username-taken",),
    "CreateChat": ("unknown-user", "transaction-reused"),
    "Join": ("unknown-user", "unknown-chat", "not-invited", "transaction-reused"),
    "MakePrivate": ("not-a-member", "not-allowed"),
    "OpenDirect": ("unknown-user", "no-such-user"),
    "Invite": ("not-a-member", "not-allowed"),
    "Manage": ("unknown-user", "unknown-chat", "not-a-member", "not-allowed", "no-such-member"),
    "Describe": ("not-a-member", "not-allowed"),
    "Leave": ("unknown-user", "unknown-chat", "not-allowed", "transaction-reused"),
    "Send": ("unknown-user", "unknown-chat", "not-a-member", "transaction-reused"),
    "SendAbout": ("unknown-user", "unknown-chat", "no-such-message", "not-the-author", "not-allowed"),
}
SUCCESSES = {
    "CreateUser": ("UserCreated",),
    "CreateChat": ("ChatCreated",),
    "Join": ("Posted", "Unchanged"),
    "MakePrivate": ("Posted", "Unchanged"),
    "Invite": ("Posted",),
    "OpenDirect": ("ChatCreated", "ChatFound"),
    "Manage": ("Posted", "Unchanged"),
    "Describe": ("Posted", "Unchanged"),
    "Leave": ("Posted", "Unchanged"),
    "Send": ("Posted",),
    "SendAbout": ("Posted",),
    "NoneType": ("NoneType",),
}
TO_BE_REACHED = {
    "a snapshot installed",
    "a first answer given again",
    "an answer expired",
    "an expired answer not yet deleted",
    *(f"{kind}: {outcome}" for kind, outcomes in SUCCESSES.items() for outcome in outcomes),
    *(f"{kind}: {reason}" for kind, reasons in REJECTIONS.items() for reason in reasons),
}


@pytest.mark.long
def test_the_state_machine_matches_the_specification() -> None:
    class Observed(ChatLockstep):
        reached: ClassVar[set[str]] = set()

    by_hand = Observed()  # few programs that are drawn have answers that all expire together
    by_hand.somebody_opens_a_chat()
    by_hand.quiet_day(which=0, less_ms=0, is_over=True)
    by_hand.teardown()
    run_state_machine_as_test(Observed, settings=QUICK)
    missed = sorted(TO_BE_REACHED - Observed.reached)
    assert not missed, f"the programs have not come across {missed}: widen the pools or run more of them"


@pytest.mark.slow
def test_the_state_machine_matches_the_specification_for_longer() -> None:
    run_state_machine_as_test(ChatLockstep, settings=DEEP)


def test_a_text_that_was_read_before_is_gone_with_its_deletion() -> None:
    lockstep = Lockstep(closed_after_test(ChatStateMachine.open(":memory:")))
    lockstep.apply([spec.CreateUser("t", "ann", 1), spec.CreateChat(1, "t", "tea", 2), spec.Send(1, 2, "s", "one", 3)])
    lockstep.apply([spec.SendAbout(1, 2, "e", "edit", 2, "two", 4)])
    texts = []
    for _ in range(2):
        read = lockstep.ask(spec.ReadMessages(1, 2, 0, 3))
        assert isinstance(read, spec.Messages)
        texts.append([message.text for message in read.items])
        lockstep.apply([spec.SendAbout(1, 2, "d", "delete", 2, "", 5)])
    lockstep.compare_states()
    assert texts == [["tea", "one", "2 two"], ["tea", "", "2 "]]


def test_both_sides_read_the_same_time_from_a_stamp() -> None:
    assert spec.TIME_SHIFT == snowflake.TIME_SHIFT


# --- the comparison itself ---------------------------------------------------------------------------------------


def test_equal_fields_in_another_type_are_not_the_same() -> None:
    members: object = spec.Members((), 1)
    assert members == spec.Chats((), 1)  # the trap
    assert not same(members, spec.Chats((), 1))
    assert same(members, spec.Members((), 1))


@pytest.mark.parametrize(
    "reply",
    [
        spec.UserCreated(5, 1),
        spec.ChatCreated(5, 1),
        spec.ChatFound(5, 2),
        spec.Posted(2, 7, 2),
        spec.Unchanged(3),
        spec.Messages((spec.Message(1, 5, "create", 4, "t", "name"),), 1),
        spec.Members((4, 5), 3),
        spec.Chats((spec.ChatSummary(5, "name", 3, "topic"),), 2),
        user_views.Users((user_views.User(5, "ann", "Ann", "", False),), 2),
        spec.Rejected("unknown-chat", 0),
    ],
)
def test_every_kind_of_reply_survives_the_translation(reply: spec.Reply) -> None:
    struct = getattr(commands, type(reply).__name__)
    encoded = commands.encode_reply(struct(*reply))
    assert same(to_spec(commands.decode_reply(encoded)), reply)


def test_commands_are_translated_by_position() -> None:
    assert to_impl(spec.Send(1, 2, "t", "text", 3)) == Send(1, 2, "t", "text", 3)


# --- injected bugs ---------------------------------------------------------------------------------------------


class LogTimeNotSaved(ChatStateMachine):
    def _save(self, progress: Progress) -> None:
        super()._save(progress)
        self.database.conn.execute("UPDATE progress SET time_ms = 0")


class SnapshotWithoutAnswers(ChatStateMachine):
    def install(self, prepared: PreparedState, disk: Disk | None = None) -> None:
        super().install(prepared, disk)
        self.database.conn.execute("DELETE FROM answers")
        self.database.conn.commit()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "wrong"),
    [
        ("stored_response", lambda *_: None),  # no deduplication
        ("horizon_ms", lambda progress: progress.time_ms - spec.RETENTION_MS + 1),  # expires one millisecond early
    ],
)
def test_a_bug_in_the_stored_responses_is_caught(name, wrong, monkeypatch) -> None:
    monkeypatch.setattr(idempotency, name, wrong)
    test_an_injected_bug_is_caught(ChatStateMachine)


@pytest.mark.long
@pytest.mark.parametrize("mutant", [LogTimeNotSaved, SnapshotWithoutAnswers])
def test_an_injected_bug_is_caught(mutant: type[ChatStateMachine]) -> None:
    mutated = type(f"Lockstep{mutant.__name__}", (ChatLockstep,), {"machine_type": mutant})
    # A bug may also violate a constraint of the database before it is seen.
    with pytest.raises((Divergence, sqlite3.IntegrityError)):
        run_state_machine_as_test(mutated, settings=HUNT)


def test_an_id_too_large_for_the_database_matches_no_user():
    both = Lockstep(closed_after_test(ChatStateMachine.open(":memory:")))
    ((ann, _),) = both.apply([spec.CreateUser("t1", "ann", 1)])
    ((chat, _),) = both.apply([spec.CreateChat(ann, "t2", "tea", 2)])
    both.apply([spec.MakePrivate(ann, chat, "t3", 3)])
    both.apply([spec.Invite(ann, chat, "t4", 2**63, 4)])
    both.apply([spec.Manage(ann, chat, "t5", "uninvite", 2**63, 5)])

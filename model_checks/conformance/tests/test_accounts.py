"""The state machine against ``spec.chat.accounts``, in lockstep, over random programs, and injected bugs that this
catches.

There are three users, a handful of passwords and secrets, and a clock that goes on by hours or by weeks. Who asks, and
in which session, is drawn apart, so that ended, foreign and invented sessions come up all the time.
"""

from __future__ import annotations

import sqlite3
from functools import partial

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from impl.chat.commands import DeleteChat
from impl.chat.rules import accounts as account_rules
from impl.chat.rules import dispatch, erasure
from impl.chat.state_machine import ChatStateMachine
from model_checks.conformance.chat_lockstep import Divergence
from model_checks.conformance.tests.lockstep_program import BothSides
from spec import chat as spec
from spec.chat import account_types, user_views
from spec.chat import old_rules as spec_erasure
from spec.chat import sessions as spec_sessions

pytestmark = pytest.mark.long


HOUR_MS = 60 * 60 * 1000
NAMES = ("ann", "bob", "cid")
PASSWORDS = ("", "one", "two")
STRANGER = 3

small = st.integers(0, 3)
steps = st.lists(
    st.tuples(
        st.sampled_from(
            (
                "register",
                "log in",
                "log in",
                "token",
                "use",
                "password",
                "end",
                "end others",
                "administrator",
                "registration",
                "close",
                "say",
                "delete chat",
                "forget",
                "send",
                "read",
                "ask",
                "create user",
                "time",
                "step limit",
                "replica",
            )
        ),
        small,
        small,
        small,
        st.booleans(),
    ),
    min_size=10,
    max_size=60,
)
QUICK = settings(
    max_examples=60, derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck)
)


SMALL = 4


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch):
    """Of what is forgotten at once: nothing here is longer than the real ones."""
    for module in (spec_erasure, erasure):
        for limit in ("DELETE_LIMIT", "ERASE_SCAN_LIMIT"):
            monkeypatch.setattr(module, limit, SMALL)


class Program(BothSides):
    """Both sides, and the steps of a program with symbolic arguments that are always valid."""

    def __init__(self, machine_type: type[ChatStateMachine] = ChatStateMachine, names=NAMES) -> None:
        super().__init__(machine_type)
        self.now_ms = 1_000_000
        self.opened: list[int] = []
        for name in names:
            self.write(account_types.Register("t", name, "one" if name != "cid" else "", self.stamp))
        if names:
            self.write(spec.CreateChat(self.user(0), "t", "chat", self.stamp))

    @property
    def stamp(self) -> int:
        return self.now_ms << spec.TIME_SHIFT

    def session(self, which: int) -> int:
        """One of the last that were opened, ended ones too, or one that never was."""
        return self.opened[-1 - which] if which < len(self.opened) else 99

    def write(self, command, session: int | None = None) -> None:
        (reply,) = self.lockstep.apply([command if session is None else account_types.InSession(session, command)])
        self.note(command, reply)
        if isinstance(reply, account_types.SessionOpened) and reply.session_id not in self.opened:
            self.opened.append(reply.session_id)

    def ask(self, query, session: int | None = None) -> None:
        self.note(query, self.lockstep.ask(query if session is None else account_types.InSession(session, query)))

    def step(self, what: str, one: int, two: int, three: int, in_session: bool) -> None:
        actor, other = self.user(one), self.user(two)
        session = self.session(three) if in_session else None
        if in_session and two != STRANGER:  # mostly the one whose session it is
            sessions = self.lockstep.state.sessions
            actor = next((s.user_id for s in sessions if s.session_id == session), actor)
        password = PASSWORDS[two % 3]
        match what:
            case "register":
                self.write(account_types.Register(f"t{two}", f"name {one}", password, self.stamp))
            case "create user":
                self.write(spec.CreateUser("t", f"name {one}", self.stamp), session)
            case "log in":
                now = spec_sessions.password_of(self.lockstep.state, actor) if three else password
                self.write(account_types.LogIn(actor, now, f"secret {two}{len(self.opened) * three}", "", self.stamp))
            case "token":
                only_chat = self.chat() + one if one else 0
                lasts_ms = two * HOUR_MS
                secret = f"secret {two}{len(self.opened) * three}"
                self.write(
                    account_types.MakeToken(actor, secret, "bot", three > 1, only_chat, lasts_ms, self.stamp), session
                )
            case "use":
                self.write(account_types.UseSession(self.session(three), self.stamp))
            case "password":
                before = spec_sessions.password_of(self.lockstep.state, actor) if three else password
                self.write(account_types.SetPassword(actor, before, PASSWORDS[1 + one % 2], self.stamp), session)
            case "end":
                self.write(account_types.EndSession(actor, self.session(one), self.stamp), session)
            case "end others":
                self.write(account_types.EndOtherSessions(actor, self.stamp), session)
            case "close":
                now = spec_sessions.password_of(self.lockstep.state, actor) if three else password
                self.write(account_types.CloseAccount(actor, other if one else actor, now, self.stamp), session)
            case "say":
                kind, *rest = (spec.Send,) if three else (spec.SendAbout, "reply", 1 + one)
                self.write(kind(actor, self.chat(), f"t{one}{two}", *rest, f"text {two}", self.stamp), session)
            case "delete chat":
                self.write(account_types.DeleteChat(actor, self.chat(), self.stamp), session)
                if not three:
                    self.write(spec.CreateChat(actor, f"t{one}", "chat", self.stamp), session)
            case "forget":
                after = (0, self.chat() + 1, 2**64 - 1, -1)[one]
                self.write(account_types.ForgetTexts(actor, actor if three else other, after, self.stamp), session)
            case "administrator":
                self.write(account_types.SetAdministrator(actor, other, three != 1, self.stamp), session)
            case "registration":
                self.write(account_types.SetRegistration(actor, three == 1, self.stamp), session)
            case "send":
                chat = self.chat()
                command = spec.Join if one == 1 else spec.Leave
                self.write(command(actor, chat, f"t{three}", self.stamp), session)
            case "read":
                chat = self.chat()
                self.ask(spec.ReadMessages(actor, chat, 0, 9), session)
                self.ask(spec.FindUser("ann"), session)
            case "ask":
                self.ask(account_types.FindAccount(NAMES[one] if one < len(NAMES) else "nobody"))
                self.ask(account_types.FindSession(self.session(three)))
                self.ask(account_types.ListSessions(actor), session)
                self.ask(account_types.MayOperate(actor), session)
            case "step limit":
                self.lockstep.step_limit = (0, 1, 2, 10)[one]
            case "time":
                self.pass_hours(1 + one, self.session(two))
            case _:
                self.move_to_another_replica()

    def pass_hours(self, hours: int, session: int) -> None:
        """A session is used every hour: no command moves log time by more."""
        uses = []
        for _ in range(hours):
            self.now_ms += HOUR_MS
            uses.append(account_types.UseSession(session, self.stamp))
        self.lockstep.apply(uses)


OUTCOMES = {
    "Register: UserCreated",
    "Register: username-taken",
    "LogIn: SessionOpened",
    "LogIn: password-changed",
    "CloseAccount: Done",
    "CloseAccount: last-administrator",
    "CloseAccount: not-an-administrator",
    "CloseAccount: password-changed",
    "CloseAccount: unknown-user",
    "DeleteChat: Done",
    "DeleteChat: DoneInPart",
    "DeleteChat: not-allowed",
    "DeleteChat: unknown-user",
    "ForgetTexts: Done",
    "ForgetTexts: DoneInPart",
    "ForgetTexts: not-an-administrator",
    "ForgetTexts: unknown-user",
    "MakeToken: SessionOpened",
    "MakeToken: out-of-scope",
    "MakeToken: session-needed",
    "MakeToken: unknown-user",
    "ResetPassword: Done",
    "ResetPassword: not-an-administrator",
    "ResetPassword: unknown-user",
    "SetPassword: Done",
    "SetPassword: password-changed",
    "SetPassword: unknown-user",
    "EndSession: Done",
    "EndSession: session-needed",
    "EndOtherSessions: Done",
    "SetAdministrator: Done",
    "SetAdministrator: no-password",
    "SetAdministrator: not-an-administrator",
    "SetAdministrator: last-administrator",
    "SetRegistration: Done",
    "SetRegistration: not-an-administrator",
    "Register: registration-closed",
    "CreateUser: registration-closed",
    "AskForSessions: Done",
    "AskForSessions: wrong-claim",
    "ClaimAdministration: Done",
    "ClaimAdministration: wrong-claim",
    "ClaimAdministration: session-needed",
    "Join: session-ended",
    "Join: session-needed",
    "Join: Posted",
    "Send: out-of-scope",
    "ReadMessages: out-of-scope",
    "ListSessions: out-of-scope",
    "MoveMarker: out-of-scope",
    "MoveMarker: MarkerMoved",
    "ListOwnChats: out-of-scope",
    "ListOwnChats: OwnChats",
    "CreateUser: session-needed",
    "ReadMessages: session-ended",
    "ReadMessages: session-needed",
    "ReadMessages: Messages",
    "FindUser: session-needed",
    "FindAccount: Account",
    "FindAccount: unknown-user",
    "ListSessions: Sessions",
    "MayOperate: Done",
    "MayOperate: not-an-administrator",
}


def the_rare_cases(both: Program) -> None:
    """What few programs come across that are drawn."""
    ann, bob, cid = (both.user(which) for which in range(3))
    chat = both.lockstep.state.chat.chats[0].chat_id
    for user, secret in ((ann, "a1"), (ann, "a2"), (bob, "b1"), (ann, "a3")):
        both.write(account_types.LogIn(user, "one", secret, "", both.stamp))
    first, second, of_bob, third = both.opened

    def say(user: int, session: int | None) -> None:
        both.write(spec.Send(user, chat, f"t{both.now_ms}", "text", both.stamp), session)

    for session in (first, of_bob, third):
        say(ann, session)
    both.write(account_types.EndSession(ann, third, both.stamp), first)
    say(ann, third)
    both.write(spec.Join(ann, chat, "t", both.stamp), third)
    both.pass_hours(31 * 24, first)  # the second is not used
    say(ann, second)
    say(ann, first)
    both.write(account_types.SetPassword(ann, "one", "two", both.stamp), first)
    both.write(account_types.SetPassword(ann, "one", "three", both.stamp), first)
    both.write(account_types.SetPassword(8, "", "two", both.stamp))
    both.write(account_types.CloseAccount(8, 8, "", both.stamp))
    both.write(account_types.MakeToken(8, "t1", "bot", True, 0, 0, both.stamp))
    both.write(account_types.Register("again", "ann", "one", both.stamp))
    say(bob, of_bob)
    both.write(account_types.LogIn(ann, "two", "a4", "", both.stamp))
    both.write(account_types.SetPassword(ann, "two", "one", both.stamp), first)
    say(ann, both.opened[-1])
    both.write(account_types.SetAdministrator(bob, cid, True, both.stamp))
    both.write(account_types.SetAdministrator(bob, ann, True, both.stamp))
    both.write(account_types.SetAdministrator(ann, ann, False, both.stamp), first)
    both.write(account_types.LogIn(bob, "one", "b2", "", both.stamp))
    both.write(account_types.SetAdministrator(bob, bob, True, both.stamp), both.opened[-1])
    both.ask(account_types.MayOperate(bob), both.opened[-1])
    both.write(account_types.ResetPassword(bob, ann, "three", both.stamp), both.opened[-1])
    both.write(account_types.CloseAccount(bob, ann, "", both.stamp), both.opened[-1])
    both.write(account_types.ResetPassword(ann, 8, "three", both.stamp), first)
    both.write(account_types.ResetPassword(ann, bob, "three", both.stamp), first)
    both.ask(account_types.ListSessions(bob), both.opened[-1])
    both.ask(account_types.MayOperate(ann), first)
    both.write(account_types.EndSession(ann, first, both.stamp))
    both.write(spec.CreateUser("t", "dan", both.stamp))
    both.write(spec.Join(ann, chat, "t", both.stamp))
    both.write(account_types.MakeToken(ann, "t1", "bot", True, 0, 0, both.stamp))
    both.ask(spec.FindUser("ann"))
    both.ask(spec.ReadMessages(ann, chat, 0, 9))
    both.ask(spec.ReadMessages(ann, chat, 0, 9), first)
    both.ask(spec.ReadMessages(ann, chat, 0, 9), second)
    say(ann, None)
    both.pass_hours(181 * 24, first)  # used to the end of its life
    say(ann, first)


def tokens_of_programs(both: Program) -> None:
    """Each of them asks for everything that it may, and that it may not."""
    ann, bob, _ = (both.user(which) for which in range(3))
    both.write(spec.CreateChat(ann, "t2", "another", both.stamp))
    one, two = (chat.chat_id for chat in both.lockstep.state.chat.chats)
    for number, (may_write, only_chat, lasts_ms) in enumerate(
        ((False, 0, 0), (True, 0, 0), (True, one, 0), (False, two, 31 * 24 * HOUR_MS), (True, 0, HOUR_MS))
    ):
        both.write(account_types.MakeToken(ann, f"s{number}", "bot", may_write, only_chat, lasts_ms, both.stamp))
    both.write(account_types.MakeToken(ann, "s1", "bot", False, 0, 0, both.stamp))  # a repetition
    for hours in (0, 1, 31 * 24):
        for _ in range(hours):
            both.now_ms += HOUR_MS
            both.write(account_types.UseSession(7, both.stamp))
        for session in both.opened:
            for number, chat in enumerate((one, two)):
                both.ask(spec.ReadMessages(ann, chat, 0, 9), session)
                both.write(spec.Send(ann, chat, f"t{session}-{hours}-{number}", "text", both.stamp), session)
                both.write(user_views.MoveMarker(ann, chat, 1, both.stamp), session)
            both.write(spec.CreateChat(ann, f"t{session}-{hours}", "chat", both.stamp), session)
            both.write(spec.CreateUser("t", f"user-{session}-{hours}", both.stamp), session)
            both.write(user_views.SetProfile(ann, "Ann", "", both.stamp), session)
            both.ask(spec.ListChats(ann), session)
            both.ask(user_views.ListOwnChats(ann, spec.Page(0, 9)), session)
            both.ask(spec.LookUpUsers(ann, (bob,)), session)
            both.ask(account_types.ListSessions(ann), session)
            both.ask(account_types.MayOperate(ann), session)
            both.write(account_types.SetPassword(ann, "one", "two", both.stamp), session)
            both.write(account_types.EndOtherSessions(ann, both.stamp), session)
            both.write(account_types.MakeToken(ann, "more", "bot", True, 0, 0, both.stamp), session)
    both.write(account_types.LogIn(ann, "one", "a", "", both.stamp))
    both.write(account_types.EndOtherSessions(ann, both.stamp), both.opened[-1])
    both.ask(account_types.ListSessions(ann))


def closed_accounts(both: Program) -> None:
    ann, bob, cid = (both.user(which) for which in range(3))
    one = both.lockstep.state.chat.chats[0].chat_id
    both.write(spec.CreateChat(ann, "t2", "another", both.stamp))
    both.write(spec.Join(bob, one, "t", both.stamp))
    two = both.lockstep.state.chat.chats[1].chat_id
    for user in (cid, bob):
        both.write(spec.Join(user, two, "t", both.stamp))
    both.write(spec.Manage(ann, two, "t", "moderator", cid, both.stamp))
    both.write(spec.OpenDirect(ann, "t3", bob, both.stamp))
    direct = both.lockstep.state.chat.chats[2].chat_id
    both.write(spec.Send(ann, direct, "t", "to bob", both.stamp))
    for user, secret in ((ann, "a"), (bob, "b")):
        both.write(account_types.LogIn(user, "one", secret, "", both.stamp))
        both.write(account_types.MakeToken(user, f"{secret}2", "bot", True, 0, 0, both.stamp))
    both.write(account_types.CloseAccount(ann, ann, "two", both.stamp), both.opened[0])
    both.write(user_views.SetProfile(ann, "Ann", "", both.stamp), both.opened[1])
    both.write(account_types.CloseAccount(ann, ann, "one", both.stamp), both.opened[1])
    # In one batch with a repetition of what had made the user.
    again = account_types.Register("t", "ann", "one", both.stamp)
    both.lockstep.apply([again, account_types.CloseAccount(ann, ann, "one", both.stamp), again, again])
    both.move_to_another_replica()
    for session in both.opened[:2]:
        both.write(spec.Send(ann, one, "late", "text", both.stamp), session)
    for chat in (one, direct):
        both.write(spec.Send(ann, chat, "later", "text", both.stamp))
    assert [chat.owner for chat in both.lockstep.state.chat.chats] == [bob, cid, 0]
    both.ask(spec.ReadMessages(bob, one, 0, 9))
    both.ask(spec.LookUpUsers(bob, (ann, bob)))
    both.write(spec.CreateUser("t2", "ann", both.stamp))
    both.write(account_types.SetAdministrator(bob, bob, True, both.stamp))
    both.write(account_types.CloseAccount(bob, bob, "one", both.stamp), both.opened[2])
    both.write(account_types.CloseAccount(bob, cid, "", both.stamp), both.opened[2])
    both.write(account_types.CloseAccount(bob, cid, "", both.stamp), both.opened[2])
    assert [user.username for user in both.lockstep.state.chat.users] == ["bob"]


def what_is_to_be_forgotten(both: Program) -> None:
    """Long chats, and a user who wrote in several."""
    ann, bob, cid = (both.user(which) for which in range(3))
    both.write(account_types.LogIn(bob, "one", "b", "", both.stamp))
    both.write(spec.OpenDirect(ann, "direct", bob, both.stamp))
    both.write(spec.CreateChat(bob, "t", "another", both.stamp))
    both.write(spec.Join(bob, both.chat(), "t", both.stamp))
    for number in range(3 * SMALL):
        for user, chat in ((ann, both.chat(0)), (bob, both.chat(0)), (bob, both.chat(1)), (bob, both.chat(2))):
            both.write(spec.Send(user, chat, f"t{number}", f"text, @bob {number}", both.stamp))
    both.write(spec.SendAbout(bob, both.chat(2), "reply", "reply", 2, "a reply", both.stamp))
    both.write(spec.SendAbout(bob, both.chat(2), "edit", "edit", 2, "another text", both.stamp))
    both.write(spec.SendAbout(bob, both.chat(2), "react", "react", 2, "!", both.stamp))
    both.write(user_views.MoveMarker(bob, both.chat(0), 3, both.stamp))
    both.write(account_types.ForgetTexts(cid, bob, 0, both.stamp))
    after = 0
    while after is not None:
        (reply,) = both.lockstep.apply([account_types.ForgetTexts(bob, bob, after, both.stamp)])
        after = getattr(reply, "next", None)
        both.ask(spec.ReadMessages(bob, both.chat(2), 0, 99))
    texts = {
        message.text for chat in both.lockstep.state.chat.chats for message in chat.messages if message.author == bob
    }
    assert texts == {"", "another", "2 "}

    first, direct, _ = (both.chat(which) for which in range(3))
    both.write(account_types.DeleteChat(bob, first, both.stamp))
    both.write(account_types.DeleteChat(bob, direct, both.stamp))
    both.write(account_types.DeleteChat(ann, first, both.stamp))
    for user in (ann, bob):  # everybody is out, though a part of it is still there
        both.ask(spec.ReadMessages(user, first, 0, 9))
        both.write(spec.Join(user, first, "t9", both.stamp))
        both.ask(user_views.ListOwnChats(user, spec.Page(0, 9)))
    both.move_to_another_replica()
    while both.chat() == first:
        both.write(account_types.DeleteChat(ann, first, both.stamp))
    both.write(account_types.DeleteChat(ann, first, both.stamp))
    both.write(spec.Send(ann, first, "t0", "text, @bob 0", both.stamp))
    both.write(spec.Send(ann, first, "late", "text", both.stamp))
    both.write(account_types.SetAdministrator(bob, bob, True, both.stamp))
    while both.chat() == direct:
        both.write(account_types.DeleteChat(bob, direct, both.stamp), both.opened[0])
    both.write(account_types.ForgetTexts(bob, ann, 0, both.stamp), both.opened[0])
    both.write(spec.OpenDirect(bob, "t5", ann, both.stamp), both.opened[0])
    assert len(both.lockstep.state.chat.chats) == 2


def a_new_cluster(both: Program) -> None:
    """One that others can reach: it needs sessions from the beginning."""
    both.write(account_types.AskForSessions("claim", both.stamp))
    both.write(account_types.AskForSessions("another", both.stamp))
    both.write(spec.CreateUser("t", "eve", both.stamp))
    for name in NAMES[:2]:
        both.write(account_types.Register("t", name, "one", both.stamp))
        both.write(account_types.LogIn(both.user(len(both.opened)), "one", name, "", both.stamp))
    both.write(account_types.ClaimAdministration(both.user(0), "claim", both.stamp))
    for claim in ("", "another", "claim", "claim"):
        both.ask(account_types.MayOperate(both.user(0)), both.opened[0])
        both.write(account_types.ClaimAdministration(both.user(0), claim, both.stamp), both.opened[0])
        both.move_to_another_replica()
    both.write(account_types.SetAdministrator(both.user(1), both.user(1), True, both.stamp), both.opened[1])
    both.write(account_types.SetAdministrator(both.user(0), both.user(1), True, both.stamp), both.opened[0])


def closed_registration(both: Program) -> None:
    """Only administrators register others; a repetition gets its stored response."""
    ann, bob, _ = (both.user(which) for which in range(3))
    both.write(account_types.SetRegistration(ann, False, both.stamp))
    both.write(account_types.SetAdministrator(ann, ann, True, both.stamp))
    for user in (ann, bob):
        both.write(account_types.LogIn(user, "one", f"s{user}", "", both.stamp))
    anns, bobs = both.opened
    both.write(account_types.SetRegistration(bob, False, both.stamp), bobs)
    for is_open in (False, False, True, True, False):
        both.write(account_types.SetRegistration(ann, is_open, both.stamp), anns)
        both.move_to_another_replica()
        for session in (None, bobs, anns):
            both.write(account_types.Register("t", f"new-{is_open}-{session}", "one", both.stamp), session)
            both.write(spec.CreateUser("t", f"plain-{is_open}-{session}", both.stamp), session)
        both.write(account_types.Register("t", "ann", "one", both.stamp))
        both.write(account_types.Register("t2", "ann", "one", both.stamp))
    names = {user.username for user in both.lockstep.state.chat.users}
    assert {f"new-False-{anns}", "new-True-None"} < names
    assert "new-False-None" not in names


def run_rare_cases(machine_type):
    stories = (the_rare_cases, tokens_of_programs, closed_accounts, what_is_to_be_forgotten, closed_registration)
    for story in (*stories, a_new_cluster):
        both = Program(machine_type, () if story is a_new_cluster else NAMES)
        try:
            story(both)
        finally:
            both.end()


def test_the_state_machine_matches_the_specification():
    Program.reached.clear()
    run_rare_cases(ChatStateMachine)

    @QUICK
    @given(steps)
    def agrees(program):
        Program.run(program)

    agrees()
    missed = sorted(OUTCOMES - Program.reached)
    assert not missed, missed


def test_beyond_the_greatest_number_of_sessions_the_least_recently_used_ends():
    both = Program()
    for number in range(spec_sessions.MAX_SESSIONS + 1):
        both.write(account_types.LogIn(both.user(0), "one", f"secret {number}", "", both.stamp))
        if number == 1:
            both.pass_hours(2, both.opened[0])
    living = {session.session_id for session in both.lockstep.state.sessions}
    assert len(living) == spec_sessions.MAX_SESSIONS
    assert both.opened[0] in living
    assert both.opened[1] not in living
    both.end()


def test_one_token_too_many_is_rejected_and_ends_no_other():
    both = Program()
    for number in range(spec_sessions.MAX_TOKENS + 1):
        both.write(account_types.MakeToken(both.user(0), f"secret {number}", "", True, 0, HOUR_MS, both.stamp))
    both.write(account_types.LogIn(both.user(0), "one", "secret", "", both.stamp))
    assert len(both.lockstep.state.sessions) == spec_sessions.MAX_TOKENS + 1
    both.pass_hours(1, 7)
    both.write(
        account_types.MakeToken(both.user(0), "another", "", True, 0, 0, both.stamp)
    )  # those before have expired
    assert len(both.lockstep.state.sessions) == 2
    both.end()


class TakesEachBatchBack(ChatStateMachine):
    """The disk is full when a batch ends, and has room a moment later."""

    has_room = True

    def apply(self, entries, *, commit=True):
        self.has_room = False
        with pytest.raises(sqlite3.OperationalError):
            super().apply(entries)
        replies = super().apply(entries, commit=False)
        with pytest.raises(sqlite3.OperationalError):
            self.commit()
        self.has_room = True
        self.commit()
        return replies

    def _end_transaction(self, progress, entries):
        if not self.has_room:
            raise sqlite3.OperationalError("database or disk is full")
        super()._end_transaction(progress, entries)


def test_a_rolled_back_batch_gives_the_same_result_when_reapplied():
    run_rare_cases(TakesEachBatchBack)


# --- injected bugs ---------------------------------------------------------------------------------------------


def keeps_ended_sessions_cached(right, state, condition, *values):
    kept = dict(state.cache.sessions)
    right(state, condition, *values)
    state.cache.sessions.update(kept)


def ignores_expiry(right, state, now_ms, session_id, asked):
    return right(state, 0, session_id, asked)


def keeps_other_sessions(right, state, user_id, session_id):
    pass


def keeps_names_in_stored_responses(right, state, *arguments):
    answers = state.database.conn.execute("SELECT * FROM answers").fetchall()
    is_done = right(state, *arguments)
    state.database.conn.executemany("INSERT OR IGNORE INTO answers VALUES (?, ?, ?, ?, ?)", answers)
    return is_done


def ignores_scopes(right, state, now_ms, session_id, asked):
    refusal = right(state, now_ms, session_id, asked)
    return None if refusal is not None and refusal.reason == "out-of-scope" else refusal


def accepts_any_users_session(right, state, now_ms, session_id, asked):
    session = account_rules.load_session(state, session_id) if session_id else None
    return None if session is not None else right(state, now_ms, session_id, asked)


def ignores_closed_registration(right, state, session_id):
    return False


@pytest.mark.parametrize(
    ("module", "name", "wrong"),
    [
        (account_rules, "delete_sessions", keeps_ended_sessions_cached),
        (account_rules, "check_caller", ignores_expiry),
        (account_rules, "end_sessions_except", keeps_other_sessions),
        (erasure, "delete_user", keeps_names_in_stored_responses),
        (account_rules, "check_caller", ignores_scopes),
        (account_rules, "check_caller", accepts_any_users_session),
        (account_rules, "is_registration_closed", ignores_closed_registration),
    ],
)
def test_an_injected_bug_is_caught(module, name, wrong, monkeypatch):
    monkeypatch.setattr(module, name, partial(wrong, getattr(module, name)))
    with pytest.raises(Divergence):
        run_rare_cases(ChatStateMachine)


def test_members_that_stay_in_a_partly_deleted_chat_are_caught(monkeypatch):
    def keeps_members(state, *arguments):
        members = state.database.conn.execute("SELECT * FROM members").fetchall()
        reply = erasure.delete_chat(state, *arguments)
        state.database.conn.executemany("INSERT OR IGNORE INTO members VALUES (?, ?, ?)", members)
        return reply

    monkeypatch.setitem(dispatch.HANDLERS, DeleteChat, keeps_members)
    with pytest.raises(Divergence):
        run_rare_cases(ChatStateMachine)

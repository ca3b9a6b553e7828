"""Directories, muting, own texts and password reset codes in lockstep with the specification, and their format."""

from __future__ import annotations

from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.chat.store import database, snapshots
from model_checks.conformance.tests import user_programs
from model_checks.conformance.tests.user_programs import QUICK
from spec import chat as spec
from spec.chat import account_types as accounts
from spec.chat import directory, sessions, user_views

pytestmark = pytest.mark.long


ALL = spec.Page(0, 99)
NAMES = ("an", "ann-b", "anna", "b", "bo\U0010ffff")


class Program(user_programs.Program):
    """Ann, Bob and Cid, and Ann's two chats, the first of which the others have joined."""

    def __init__(self) -> None:
        super().__init__()
        self.ann, self.bob, self.cid, self.tea = self.user(0), self.user(1), self.user(2), self.chat(0)
        for user in (self.bob, self.cid):
            self.write(spec.Join(user, self.tea, self.txn_id()))
        self.lockstep.step_limit = 1

    def close(self) -> None:
        self.end()

    def step(self, what: str, one: int, two: int, three: int) -> None:
        actor, chat, other = self.user(one), self.chat(two), self.user(three)
        match what:
            case "mute":
                self.write(user_views.SetMuted(actor, chat, three > 0))
            case "remove" | "ban":
                self.write(spec.Manage(self.user(0), chat, self.txn_id(), what, other))
            case "private":
                self.write(spec.MakePrivate(actor, chat, self.txn_id()))
            case "create":
                self.write(spec.CreateChat(actor, self.txn_id(), "new", private=three > 1))
            case "direct":
                self.write(spec.OpenDirect(actor, self.txn_id(), other))
            case "topic":
                self.write(spec.Describe(actor, chat, self.txn_id(), "topic", "x" * three))
            case "delete chat":
                self.write(accounts.DeleteChat(actor, chat))
            case "close":
                self.write(accounts.CloseAccount(actor, actor, ""))
            case "name":
                self.write(spec.CreateUser(self.txn_id(), NAMES[two + three - 1]))
            case _:
                super().step(what, one, two, three)
        page = spec.Page(chat * (three == 0), three + 1)
        self.ask(user_views.FindOwnChat(actor, chat))
        self.ask(user_views.ListOwnTexts(actor, page))
        self.ask(directory.ListOpenChats(actor, page))
        self.ask(directory.ListUsers(actor, ("", "an", "ann", "bo")[three], ("", "ann", "b")[two], 1 + one))


WHAT = ["mute"] * 4 + ["remove", "ban", "private", "create", "direct", "topic", "delete chat", "close", "name"]
WHAT += ["text", "text", "react", "edit", "delete", "join", "leave", "replica"]
small = st.integers(0, 3)


def test_random_programs_match_the_specification():
    @QUICK
    @given(st.lists(st.tuples(st.sampled_from(WHAT), small, st.integers(0, 2), small), min_size=15, max_size=40))
    def run(steps):
        Program.run(steps)

    run()
    outcomes = ("unknown-user", "unknown-chat", "not-a-member")
    assert Program.reached >= {f"{kind}: {outcome}" for kind in ("SetMuted", "FindOwnChat") for outcome in outcomes}
    assert Program.reached >= {"SetMuted: Granted", "ListOpenChats: OpenChats", "ListUsers: unknown-user"}


@pytest.mark.parametrize("what", ["leave", "remove"])
def test_muting_is_personal_and_ends_with_the_membership(what):
    with closing(Program()) as both:

        def muted():
            return [both.lockstep.ask(user_views.FindOwnChat(user, both.tea)).muted for user in (both.ann, both.bob)]

        both.step("mute", 1, 0, 1)
        both.move_to_another_replica()
        assert muted() == [False, True]
        both.step(what, 1, 0, 1)
        both.step("join", 1, 0, 0)
        assert muted() == [False, False]


def test_the_directories_omit_private_direct_and_deleted_chats_and_closed_accounts():
    with closing(Program()) as both:
        for step in (("create", 0, 0, 2), ("direct", 0, 0, 1), ("create", 0, 0, 0), ("private", 0, 1, 0)):
            both.step(*step)
        both.write(accounts.DeleteChat(both.ann, both.tea))  # only its first step
        for _ in range(2):
            both.step("close", 2, 0, 0)
        for _ in range(2):
            chats = both.lockstep.ask(directory.ListOpenChats(both.bob, ALL)).items
            assert chats == ((both.chat(4), "new", "", False),)
            users = both.lockstep.ask(directory.ListUsers(both.bob, "", "", 9)).items
            assert [user.username for user in users] == ["ann", "bob"]
            both.move_to_another_replica()


class Resets(Program):
    """Ann is the administrator, and Bob has a password and a session."""

    def __init__(self) -> None:
        super().__init__()
        for user in (self.ann, self.bob):
            self.write(accounts.SetPassword(user, "", "old"))
            self.write(accounts.LogIn(user, "old", str(user), ""))
        self.write(accounts.SetAdministrator(self.ann, self.ann, True))
        self.sessions = {session.user_id: session.session_id for session in self.lockstep.state.sessions}

    def send(self, command):
        (reply,) = self.lockstep.apply([accounts.InSession(self.sessions[command.actor], command)])
        return getattr(reply, "reason", "done")

    def issue(self, secret: str) -> None:
        assert self.send(accounts.IssueResetCode(self.ann, self.bob, secret)) == "done"

    def redeems(self, secret: str, password: str = "new", username: str = "bob") -> bool:
        (reply,) = self.lockstep.apply([accounts.RedeemResetCode(username, secret, password)])
        assert reply in (accounts.Done(), spec.Rejected("wrong-reset-code", 0))
        return isinstance(reply, accounts.Done)


def test_a_reset_code_works_once_for_one_user_however_commands_are_repeated():
    with closing(Resets()) as both:
        assert both.send(accounts.IssueResetCode(both.bob, both.ann, "code")) == "not-an-administrator"
        assert both.send(accounts.IssueResetCode(both.ann, 2**64 - 1, "code")) == "no-such-user"
        both.issue("replaced")
        both.issue("code")
        both.move_to_another_replica()
        assert not any(both.redeems(secret, "old") for secret in ("replaced", ""))
        assert not any(both.redeems("code", username=name) for name in ("ann", "cid", "nobody"))
        assert both.send(user_views.SetMuted(both.bob, both.tea, True)) == "done"
        assert both.redeems("code")
        assert both.send(user_views.SetMuted(both.bob, both.tea, True)) == "session-ended"
        both.issue("code")  # a delayed copy
        assert both.redeems("code")  # a retry, which has the same salt
        assert not both.redeems("code", "another")
        assert sessions.password_of(both.lockstep.state, both.bob) == "new"


@pytest.mark.parametrize("end", ["change", "reset", "close"])
def test_a_reset_code_ends_with_the_password_or_the_account(end):
    with closing(Resets()) as both:
        both.lockstep.step_limit = 0
        both.issue("code")
        commands = {
            "change": accounts.SetPassword(both.bob, "old", "other"),
            "reset": accounts.ResetPassword(both.ann, both.bob, "other"),
            "close": accounts.CloseAccount(both.ann, both.bob, ""),
        }
        assert both.send(commands[end]) == "done"
        assert not both.redeems("code")
        assert len(both.lockstep.state.reset_codes) == (end != "close")


@pytest.mark.parametrize("early_ms", [0, 1])
def test_a_reset_code_expires(early_ms):
    with closing(Resets()) as both:
        both.issue("code")
        for time_ms in range(0, sessions.RESET_CODE_MS + 1, spec.LOG_TIME_STEP_MS):
            both.write(accounts.UseSession(0, max(time_ms - early_ms, 0) << spec.TIME_SHIFT))
        assert both.redeems("code") == bool(early_ms)


@pytest.mark.parametrize("table", ["", "bans", "invitations", "mutes", "reset_codes"])
def test_only_a_state_that_needs_format_5_is_refused_by_earlier_releases(table):
    with closing(Resets()) as both:
        both.lockstep.rules_version = spec.RULES_V6
        commands = {
            "": spec.Send(both.ann, both.tea, "t", "hello"),
            "bans": spec.Manage(both.ann, both.tea, "t", "ban", both.cid),
            "invitations": spec.Invite(both.ann, both.chat(1), "t", both.cid),
            "mutes": user_views.SetMuted(both.ann, both.tea, True),
            "reset_codes": accounts.IssueResetCode(both.ann, both.bob, "code"),
        }
        assert both.send(commands[table]) == "done"
        for _ in range(2):
            machine = both.lockstep.machine
            with machine.open_snapshot() as snapshot:
                header = snapshots.decode_header(next(snapshots.read_blocks([*snapshot.blocks()])))
            versions = database.read_pragma(machine.database.conn, "user_version"), header.format
            assert versions == ((7, 6) if table else (database.FORMAT_2_USER_VERSION, 3))
            both.move_to_another_replica()


@pytest.mark.parametrize("demoted_under", [spec.RULES_V6, spec.RULES_V7])
def test_code_without_an_issuer_ends_with_any_demotion_under_the_current_rules(demoted_under):
    with closing(Resets()) as both:
        both.lockstep.rules_version = spec.RULES_V6
        both.issue("code")
        both.lockstep.rules_version = demoted_under
        for is_one in (True, False):
            assert both.send(accounts.SetAdministrator(both.ann, both.bob, is_one)) == "done"
        both.lockstep.rules_version = spec.RULES_V7

        is_earlier = demoted_under == spec.RULES_V6
        assert both.redeems("code") == is_earlier
        version = database.read_pragma(both.lockstep.machine.database.conn, "user_version")
        assert version == (database.FORMAT_5_USER_VERSION if is_earlier else database.LATEST_VERSION)

"""Directories, muting and password reset codes in lockstep with the specification, and their format."""

from contextlib import closing

import pytest

from telegraft.impl.chat.store import database, snapshots
from telegraft.impl.runtime.formats import CHAT_VERSIONS
from telegraft.model_checks.conformance.tests.lockstep_program import ThreeUsers
from telegraft.spec import chat as spec
from telegraft.spec.chat import account_types as accounts
from telegraft.spec.chat import directory, user_views
from telegraft.spec.chat.account_rules import sessions

pytestmark = pytest.mark.long


ALL = spec.Page(0, 99)


@pytest.mark.parametrize("what", ["leave", "remove"])
def test_muting_is_personal_and_ends_with_the_membership(what):
    with closing(ThreeUsers()) as both:

        def muted():
            return [both.lockstep.ask(user_views.FindOwnChat(user, both.tea)).muted for user in (both.ann, both.bob)]

        both.write(user_views.SetMuted(both.bob, both.tea, True))
        both.move_to_another_replica()
        assert muted() == [False, True]
        if what == "leave":
            both.write(spec.Leave(both.bob, both.tea, both.txn_id()))
        else:
            both.write(spec.Manage(both.ann, both.tea, both.txn_id(), what, both.bob))
        both.write(spec.Join(both.bob, both.tea, both.txn_id()))
        assert muted() == [False, False]


def test_the_directories_omit_private_direct_and_deleted_chats_and_closed_accounts():
    with closing(ThreeUsers()) as both:
        both.lockstep.step_limit = 1
        both.write(spec.CreateChat(both.ann, both.txn_id(), "secret", private=True))
        both.write(spec.OpenDirect(both.ann, both.txn_id(), both.bob))
        both.write(spec.CreateChat(both.ann, both.txn_id(), "new"))
        both.write(spec.MakePrivate(both.ann, both.chat(1), both.txn_id()))
        both.write(accounts.DeleteChat(both.ann, both.tea))  # only its first step
        for _ in range(2):
            both.write(accounts.CloseAccount(both.cid, both.cid, ""))
        for _ in range(2):
            chats = both.lockstep.ask(directory.ListOpenChats(both.bob, ALL)).items
            assert chats == ((both.chat(4), "new", "", False),)
            users = both.lockstep.ask(directory.ListUsers(both.bob, "", "", 9)).items
            assert [user.username for user in users] == ["ann", "bob"]
            both.move_to_another_replica()


class Resets(ThreeUsers):
    """Ann is the administrator, and Bob has a password and a session."""

    def __init__(self, rules_version=spec.RULES_V11) -> None:
        super().__init__(rules_version)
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
    with closing(Resets(spec.RULES_V6)) as both:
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
    with closing(Resets(spec.RULES_V6)) as both:
        both.issue("code")
        both.lockstep.rules_version = demoted_under
        for is_one in (True, False):
            assert both.send(accounts.SetAdministrator(both.ann, both.bob, is_one)) == "done"
        both.lockstep.rules_version = spec.RULES_V7

        is_earlier = demoted_under == spec.RULES_V6
        assert both.redeems("code") == is_earlier
        version = database.read_pragma(both.lockstep.machine.database.conn, "user_version")
        assert version == CHAT_VERSIONS[5 if is_earlier else 6].database

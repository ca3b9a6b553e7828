"""The actions of ``spec/chat/permissions.py`` in lockstep, under both versions of the rules, with their queries."""

import pytest

from telegraft.model_checks.conformance.tests.lockstep_program import BothSides
from telegraft.spec import chat as spec
from telegraft.spec.chat import permissions, user_views
from telegraft.spec.chat.account_types import DeleteChat, DoneInPart
from telegraft.spec.chat.permissions import Action

pytestmark = pytest.mark.long


USERS, CHAT = (1, 2, 3, 4), 5
ALL = spec.Page(0, 9)


class Team(BothSides):
    """Four users, the first of whom has created a chat."""

    def __init__(self):
        super().__init__()
        self.lockstep.apply([spec.CreateUser("t", f"u{user}") for user in USERS])
        self.lockstep.apply([spec.CreateChat(1, "t", "tea")])

    @property
    def txn(self):
        return f"t{self.lockstep.last_index}"

    def do(self, command):
        (reply,) = self.lockstep.apply([command])
        self.lockstep.compare_states()
        return reply

    def act(self, *action):
        return self.do(permissions.command_of(Action(*action), CHAT, self.txn))

    def look(self, user):
        for query in (user_views.ListRoles(user, CHAT), user_views.ListBans(user, CHAT, ALL)):
            self.lockstep.ask(query)
        self.lockstep.ask(user_views.ListInvitations(user, ALL))
        self.lockstep.ask(user_views.ListInvited(user, CHAT, ALL))


@pytest.fixture
def team():
    both = Team()
    yield both
    both.end()


@pytest.mark.parametrize("closed_under", [0, spec.RULES_V6])
def test_the_moderator_succeeds_an_absent_owner_and_stays_the_owner(team, closed_under):
    team.lockstep.rules_version = closed_under
    for action in (("Join", 3), ("Join", 4), ("Promote", 1, 4), ("Leave", 1), ("CloseAccount", 1)):
        team.act(*action)
    assert team.lockstep.ask(user_views.ListRoles(3, CHAT))[:2] == (4, ())
    team.lockstep.rules_version = 0
    assert team.act("Promote", 4, 3).reason == "not-allowed"  # as it was for old entries
    team.lockstep.rules_version = spec.RULES_V6
    for action in (("Leave", 4), ("Join", 2), ("Join", 4), ("Promote", 4, 3)):
        assert type(team.act(*action)) is spec.Posted


def test_deleting_a_chat_ends_its_invitations_and_bans_in_steps(team):
    team.lockstep.step_limit = 1
    for action in (("Invite", 1, 2), ("Ban", 1, 3), ("Invite", 1, 4)):
        team.act(*action)
    team.lockstep.machine.changes.is_enabled = True
    while isinstance(team.do(DeleteChat(1, CHAT)), DoneInPart):
        team.look(4)
    assert [change.invited for change in team.lockstep.machine.changes.take() if change.invited] == [[2], [4]]
    for table in ("bans", "invitations"):
        assert not team.lockstep.machine.database.conn.execute(f"SELECT * FROM {table}").fetchall()


def test_closing_an_account_ends_its_invitations_and_mutes_in_steps(team):
    team.lockstep.step_limit = 1
    for chat_id in (CHAT, team.do(spec.CreateChat(1, team.txn, "coffee")).chat_id):
        for user in (2, 3):
            team.do(spec.Invite(1, chat_id, team.txn, user))
    for user in (1, 3):
        team.do(user_views.SetMuted(2, team.do(spec.OpenDirect(2, team.txn, user)).chat_id, True))
    steps = 1
    while isinstance(team.act("CloseAccount", 2), DoneInPart):
        steps += 1
    assert team.lockstep.ask(user_views.ListInvited(1, CHAT, ALL)).user_ids == (3,)
    for table in ("invitations", "mutes"):
        assert not team.lockstep.machine.database.conn.execute(f"SELECT * FROM {table} WHERE user_id = 2").fetchall()
    assert steps == 3


def test_a_user_who_declined_does_not_learn_how_the_chat_grows(team):
    team.act("Invite", 1, 2)
    declined = team.act("Decline", 2)
    team.do(spec.Send(1, CHAT, team.txn, "later"))
    assert team.lockstep.ask(spec.ReadMessages(2, CHAT, 0, 9)) == spec.Rejected("not-a-member", declined.seq)

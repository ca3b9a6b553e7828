"""The properties of ``telegraft.spec.chat.permissions`` fail on the rules of earlier releases, and with injected bugs.

``telegraft verify`` checks that they hold on the current rules.
"""

import pytest

from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.result import Verdict
from telegraft.spec.chat import chats as chat
from telegraft.spec.chat import permissions
from telegraft.spec.chat.account_rules import sessions
from telegraft.spec.chat.permissions import Action, Constants
from telegraft.spec.language import Always, EachStep

OLD, CURRENT = Constants(upgrade=False), Constants()
PROPERTIES = {one.name: one for one in permissions.properties(CURRENT) if isinstance(one, Always | EachStep)}


def counterexample(constants, name):
    result = explore(permissions, constants, properties=[PROPERTIES[name]])
    assert (result.verdict, result.violated) == (Verdict.INVALID, name)
    return ", ".join(action_text(action) for action in result.path.actions)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "shortest"),
    [
        ("RemovedStaysOut", "MakePrivate(1), Invite(1, 3), Remove(1, 3)"),
        ("InvitationCanBeAccepted", "Invite(1, 3), MakePrivate(1)"),
        ("InvitationIsListed", "Invite(1, 3)"),
        ("ChatCanBeAdministered", "CloseOther(2, 1), Join(2)"),
    ],
)
def test_the_old_rules_violate_a_property(name, shortest):
    assert counterexample(OLD, name) == shortest


LEFT_BEFORE_REMOVAL = (("Join", 2), ("MakePrivate", 1), ("Leave", 2), ("Remove", 1, 2))
OWNER_LEFT_THEN_CLOSED = (("Join", 2), ("Join", 3), ("Promote", 1, 3), ("Leave", 1), ("CloseAccount", 1))


def holds_after(constants, name, *steps):
    (state,) = permissions.initial(constants)
    for step in steps:
        state = permissions.step(constants, state, Action(*step))
    return PROPERTIES[name].holds(constants, state)


@pytest.mark.parametrize(
    ("name", "steps"), [("RemovedStaysOut", LEFT_BEFORE_REMOVAL), ("ChatCanBeAdministered", OWNER_LEFT_THEN_CLOSED)]
)
def test_a_race_violates_only_the_old_rules(name, steps):
    assert not holds_after(OLD, name, *steps)
    assert holds_after(CURRENT, name, ("Upgrade",), *steps)


def test_the_upgrade_repairs_what_old_entries_left():
    assert holds_after(CURRENT, "ChatCanBeAdministered", *OWNER_LEFT_THEN_CLOSED, ("Upgrade",))
    assert holds_after(CURRENT, "RemovedStaysOut", *LEFT_BEFORE_REMOVAL, ("Upgrade",), ("Remove", 1, 2))


def posting(kind, change):
    """Return a ``chat.post`` that changes the chat and its members when it appends a message of this kind."""
    post = chat.post

    def wrong(state, subject, new_id, posted, command, text="", members=None):
        subject = change(subject, command) if posted == kind else subject
        return post(state, subject, new_id, posted, command, text, members)

    return wrong


BUGS = {
    "BannedStaysOut": ("ban", lambda subject, _: subject._replace(banned=frozenset())),
    "FormerMemberStaysOut": ("leave", lambda subject, command: chat.without_departure(subject, command.actor)),
    "OwnerIsStable": ("join", lambda subject, command: subject._replace(owner=command.actor)),
    "JoiningIsVoluntary": ("invite", lambda subject, command: subject._replace(members=frozenset({command.user_id}))),
}


@pytest.mark.parametrize("name", BUGS)
def test_an_injected_bug_violates_a_property(name, monkeypatch, request):
    monkeypatch.setattr(chat, "post", posting(*BUGS[name]))
    permissions.clear_caches()
    request.addfinalizer(permissions.clear_caches)
    assert counterexample(Constants(users=2), name)


def test_old_rules_let_a_moderator_delete_the_owners_message():
    steps = ("Join", 2), ("Promote", 1, 2)
    assert not holds_after(OLD, "DeletionFollowsRoles", *steps)
    assert holds_after(CURRENT, "DeletionFollowsRoles", *steps, ("Upgrade",))


PRIVATE_WITH_TWO = ("Join", 2), ("MakePrivate", 1)
INVITER_BANNED = ("Invite", 2, 3), ("Ban", 1, 2)
KEEPS_INVITATIONS = chat, "invitees_of", lambda *_: []
FORGETS_REPLACED = chat, "remember_admission", lambda subject, _: subject
FORGETS_LEAVING = chat, "may_join", lambda subject, user: subject.guests is None or chat.is_admitted(subject, user)
ALLOWS_ALL_WRITES = sessions, "allows_write", lambda *_: True


@pytest.mark.parametrize(
    ("name", "bug", "steps"),
    [
        ("RemovedStaysOut", KEEPS_INVITATIONS, (*PRIVATE_WITH_TWO, *INVITER_BANNED)),
        ("RemovedStaysOut", KEEPS_INVITATIONS, (*PRIVATE_WITH_TWO, ("Invite", 2, 3), ("Leave", 2), ("Remove", 1, 2))),
        ("RemovedStaysOut", KEEPS_INVITATIONS, (*PRIVATE_WITH_TWO, ("Invite", 2, 3), ("CloseOther", 1, 2))),
        ("InvitationIsListed", KEEPS_INVITATIONS, (("Join", 2), *INVITER_BANNED)),
        ("InvitationCanBeAccepted", FORGETS_REPLACED, (*PRIVATE_WITH_TWO, ("Invite", 1, 3), *INVITER_BANNED)),
        ("RemovedStaysOut", FORGETS_LEAVING, (("Join", 3), *PRIVATE_WITH_TWO, ("Leave", 3), *INVITER_BANNED)),
        ("NarrowTokenOnlyPosts", ALLOWS_ALL_WRITES, (("Join", 2), ("Join", 3))),
    ],
)
def test_wrong_end_of_a_grant_violates_a_property(name, bug, steps, monkeypatch, request):
    assert holds_after(CURRENT, name, ("Upgrade",), *steps)
    monkeypatch.setattr(*bug)
    permissions.clear_caches()
    request.addfinalizer(permissions.clear_caches)
    assert not holds_after(CURRENT, name, ("Upgrade",), *steps)

"""What users rely on in a chat's membership rules, as properties, and a model of one chat on which to check them.

The actions are the commands of ``telegraft.spec.chat`` that decide who may read, join and administer a chat. A state
leaves out the messages, on which these decisions do not depend. The model is therefore finite without any bounds, and a
search covers every order of these commands, of any length.

A property does not inspect the rules' own bookkeeping. It compares what users were *told* by earlier responses with the
responses that they would get now.

A behavior may begin under the rules of earlier releases and then upgrade, so the properties also cover every state that
old log entries can leave behind.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, lru_cache
from itertools import permutations, product
from typing import NamedTuple

from telegraft.spec import chat
from telegraft.spec.chat import RULES_V11, old_rules, user_views, without_accounts
from telegraft.spec.chat.account_types import NARROW_SCOPES, CloseAccount, Command, InSession, Reply, Session
from telegraft.spec.chat.account_types import State as Service
from telegraft.spec.chat.service import apply
from telegraft.spec.language import Always, Disabled, EachStep, Property, Sometimes, Terminal

CHAT_ID = 100
CACHED_STEPS = 4096

# What a user who is not a member was last told. For anything else, a user's entry in ``State.told`` is empty.
INVITED = "invited"
LEFT = "left"  # a private chat that it does not own
REMOVED = "removed"  # also after an invitation was revoked, declined or withdrawn, or a ban lifted
BANNED = "banned"

OWN_ACTIONS: dict[str, Callable[[int, int, str], chat.WriteOnChat]] = {
    "Join": chat.Join,
    "Leave": chat.Leave,
    "Decline": chat.Decline,
    "MakePrivate": chat.MakePrivate,
}
MANAGE_ACTIONS = {
    "Uninvite": "uninvite",
    "Remove": "remove",
    "Ban": "ban",
    "Unban": "unban",
    "Promote": "moderator",
    "Demote": "member",
    "Transfer": "owner",
}
PUTTING_OUT = ("Remove", "Ban", "CloseOther")
"""The actions that withdraw the invitations of their user. In ``CloseOther``, the actor stands for an administrator."""

NEW_IN_V6 = ("Decline", "Ban", "Unban")


class Constants(NamedTuple):
    users: int = 3
    upgrade: bool = True  # False: the rules of earlier releases apply throughout, and the properties apply to them


class State(NamedTuple):
    rules_version: int
    accounts: frozenset[int]  # the open ones
    told: tuple[str, ...]  # of user 1 first
    members: frozenset[int] = frozenset({1})
    guests: frozenset[int] | None = None
    owner: int = 1
    moderators: frozenset[int] = frozenset()
    banned: frozenset[int] = frozenset()
    invitations: frozenset[tuple[int, int]] = frozenset()
    replaced: frozenset[tuple[int, int]] = frozenset()
    told_by: frozenset[tuple[int, int]] = frozenset()  # (invited user, inviter); the user too, if admitted anyway
    departed: frozenset[int] = frozenset()

    @property
    def invited(self) -> frozenset[int]:
        return frozenset(user for user, _ in self.invitations)


class Action(NamedTuple):
    name: str
    actor: int = 0
    user: int = 0


def initial(c: Constants) -> Iterator[State]:
    """User 1 has created an open chat. Creating a private one is the same as making it private at once."""
    yield State(0, frozenset(range(1, c.users + 1)), ("",) * c.users)


def actions(c: Constants, state: State) -> Iterator[Action]:
    return iter(_enabled(c, state))


@lru_cache(CACHED_STEPS)  # called twice per state: to find the next states, and to check step properties
def _enabled(c: Constants, state: State) -> Sequence[Action]:
    """Return the actions that are allowed in this state and would change it."""
    enabled = []
    for action in _possible(c):
        try:
            if step(c, state, action) != state:
                enabled.append(action)
        except Disabled:
            continue
    return enabled


def clear_caches() -> None:
    """Forget the results of the rules, after a test has changed them."""
    for function in (_enabled, _execute, _shown_owner):
        function.cache_clear()


@cache
def _possible(c: Constants) -> Sequence[Action]:
    """Return every action for every choice of users, whether or not it is enabled."""
    possible = [Action("Upgrade")]
    possible += [Action("CloseOther", actor, user) for actor, user in permutations(_users(c), 2)]
    for actor in _users(c):
        possible += [Action(name, actor) for name in (*OWN_ACTIONS, "CloseAccount")]
    for name in ("Invite", *MANAGE_ACTIONS):
        possible += [Action(name, actor, user) for actor, user in product(_users(c), repeat=2)]
    return tuple(possible)


def step(c: Constants, state: State, action: Action) -> State:
    """Return the state after an action, or raise ``Disabled`` if the action is not possible.

    The new state also records what the response told each user, which the properties compare with the user's rights.
    """
    if action.name == "Upgrade":
        if not c.upgrade or state.rules_version:
            raise Disabled("the cluster is upgraded at most once")
        return state._replace(rules_version=RULES_V11)

    if action.name in NEW_IN_V6 and not state.rules_version:
        raise Disabled("earlier releases lack this command")
    if action.actor not in state.accounts:
        raise Disabled("the actor's account is closed")

    after, reply = _execute(state, action)
    if isinstance(reply, chat.Rejected):
        if after == state:
            raise Disabled(f"the command is rejected with {reply.reason}")
        return after  # even a rejected command replaces an owner whose account is closed
    if not _is_checked(c, state):
        return after

    # An invited user's status depends on the remaining inviters, so update those first.
    after = after._replace(told_by=_told_by(state, action))
    told = tuple(_told(state, action, reply, after, user) for user in _users(c))
    told_by = frozenset((user, inviter) for user, inviter in after.told_by if told[user - 1] == INVITED)
    return after._replace(told=told, told_by=told_by)


def _told_by(before: State, action: Action) -> frozenset[tuple[int, int]]:
    """Return who has been invited by whom after an accepted action, as (invitee, inviter) pairs.

    An invitation adds a pair, and putting a user out drops the pairs in which that user is the inviter.
    """
    name, actor, user = action
    if action.name in PUTTING_OUT:
        return frozenset((invitee, inviter) for invitee, inviter in before.told_by if inviter != user)
    if name != "Invite":
        return before.told_by

    was_told = bool(before.told[user - 1])
    is_private = before.guests is not None
    if is_private and not was_told and _can_read(before, user):
        # The user could already join. Record that right as a self-invitation, which outlasts that of the actor.
        return before.told_by | {(user, actor), (user, user)}
    return before.told_by | {(user, actor)}


def _told_after_withdrawal(after: State, invitee: int) -> str:
    """Return the status of an invited user after another user, who may have been the inviter, was put out."""
    inviters = {inviter for user, inviter in after.told_by if user == invitee}
    if inviters - {invitee}:
        return INVITED
    if inviters:  # only the self-invitation remains, which stands for an earlier right to join
        return ""
    return _told_without_invitation(after, invitee)


def _told_without_invitation(state: State, user: int) -> str:
    """Return what a user may rely on after the end of its last invitation."""
    if user == state.owner:  # the owner may always rejoin
        return ""
    return REMOVED


def _told(before: State, action: Action, reply: Reply, after: State, user: int) -> str:
    """Return the status that a user may rely on after an accepted action, such as ``INVITED``, or "" for none."""
    if user not in after.accounts:
        return ""
    subject = action.user or action.actor  # an action that names no user, such as a join, is about its actor
    if user == subject:
        return _told_to_subject(before, action, reply, after, user)

    told = before.told[user - 1]
    if action.name in PUTTING_OUT and told == INVITED:
        return _told_after_withdrawal(after, user)
    return told


def _told_to_subject(before: State, action: Action, reply: Reply, after: State, user: int) -> str:
    """Return the new status, such as ``INVITED``, of the user whom an accepted action is about, or "" for none."""
    told = before.told[user - 1]
    if told == BANNED:
        return REMOVED if action.name == "Unban" else BANNED

    match action.name:
        case "Ban":
            return BANNED
        case "Invite" if user not in before.members:
            return INVITED
        case "Remove":
            return REMOVED
        case "Uninvite" if user not in before.members:
            return REMOVED
        case "Decline" if told == INVITED:
            return _told_without_invitation(after, user)
        case "Leave" if isinstance(reply, chat.Posted) and before.guests is not None:
            return "" if user == _shown_owner(before) else LEFT
        case "Join":
            return ""
    return told


@lru_cache(CACHED_STEPS)
def _execute(state: State, action: Action) -> tuple[State, Reply]:
    """Run an action's command on the chat specification, and return the new model state and the response.

    ``told`` and ``told_by`` are copied unchanged; ``step`` updates them.
    """
    service = _service(state)
    command = command_of(action)
    reply: Reply
    if isinstance(command, CloseAccount):
        closed, reply = old_rules.apply(service, command, 0, state.rules_version)
        after = closed.chat
    else:
        after, reply = without_accounts.write(service.chat, command, CHAT_ID + 1, state.rules_version)
    if after is service.chat:
        return state, reply

    (subject,) = after.chats
    users = frozenset(user.user_id for user in after.users)
    # A closed account cannot join, so its inviters are irrelevant. Forgetting them keeps the state space small.
    invitations = frozenset((user, inviter if user in users else user) for user, inviter in subject.invitations)
    replaced = frozenset((user, inviter) for user, inviter in subject.replaced if user in users)
    changed = State(
        rules_version=state.rules_version,
        accounts=users,
        told=state.told,
        members=subject.members,
        guests=subject.guests,
        owner=subject.owner,
        moderators=subject.moderators,
        banned=subject.banned,
        invitations=invitations,
        replaced=replaced,
        told_by=state.told_by,
        departed=subject.departed & users & (subject.guests or frozenset()),  # it matters only for a guest
    )
    return changed, reply


@lru_cache(CACHED_STEPS)
def command_of(action: Action, chat_id: int = CHAT_ID, txn_id: str = "") -> chat.WriteOnChat | CloseAccount:
    """Return the command of any action but ``Upgrade``."""
    name, actor, user = action
    if name == "CloseAccount":
        return CloseAccount(actor, actor, "")
    if name == "CloseOther":
        return CloseAccount(actor, user, "")
    if name == "Invite":
        return chat.Invite(actor, chat_id, txn_id, user)
    if name in MANAGE_ACTIONS:
        return chat.Manage(actor, chat_id, txn_id, MANAGE_ACTIONS[name], user)
    return OWN_ACTIONS[name](actor, chat_id, txn_id)


@lru_cache(CACHED_STEPS)
def _service(state: State) -> Service:
    """Expand a model state into a state of the whole service: the open accounts, and one chat with one message."""
    subject = chat.Chat(
        chat_id=CHAT_ID,
        name="",
        messages=(chat.Message(1, CHAT_ID, "create", 1, "", ""),),
        members=state.members,
        guests=state.guests,
        owner=state.owner,
        moderators=state.moderators,
        banned=state.banned,
        invitations=state.invitations,
        replaced=state.replaced,
        departed=state.departed,
    )
    users = tuple(chat.User(user, f"user{user}") for user in sorted(state.accounts))
    return Service(chat.State(users, (subject,), last_id=CHAT_ID))


def within(c: Constants, state: State) -> str | None:
    return None


def action_names(c: Constants) -> Sequence[str]:
    return ("Upgrade", *OWN_ACTIONS, "CloseAccount", "CloseOther", "Invite", *MANAGE_ACTIONS)


# --- what users can observe ------------------------------------------------------------------------------------


def _users(c: Constants) -> range:
    return range(1, c.users + 1)


def _is_checked(c: Constants, state: State) -> bool:
    """Return whether the properties apply to this state. In a model with an upgrade, they apply only after it."""
    return bool(state.rules_version) or not c.upgrade


def _users_told(state: State, *statuses: str) -> list[int]:
    return [user for user, told in enumerate(state.told, 1) if told in statuses]


def _ask(state: State, query: Command) -> Reply:
    _, reply = apply(_service(state), query)
    return reply


def _succeeds(state: State, action: Action) -> bool:
    _, reply = _execute(state, action)
    return not isinstance(reply, chat.Rejected)


def _joined(state: State, user: int) -> State:
    after, _ = _execute(state, Action("Join", user))
    return after


def _can_read(state: State, user: int) -> bool:
    """Return whether the user can read the chat, after joining it if that is necessary."""
    reply = _ask(_joined(state, user), chat.ReadMessages(user, CHAT_ID, after=0, limit=1))
    return isinstance(reply, chat.Messages)


def _can_delete(state: State, actor: int, author: int) -> bool:
    """Return whether the actor can delete a message that a member sends now."""
    service, sent = without_accounts.apply(
        _service(state).chat, chat.Send(author, CHAT_ID, "", "hello"), state.rules_version
    )
    deletion = chat.SendAbout(actor, CHAT_ID, "", "delete", sent.as_of, "")
    _, reply = without_accounts.apply(service, deletion, state.rules_version)
    return isinstance(reply, chat.Posted)


@lru_cache(CACHED_STEPS)
def _shown_owner(state: State) -> int:
    """Return the owner that members see; without members, the stored owner."""
    if not state.members:
        return state.owner
    roles = _ask(state, user_views.ListRoles(min(state.members), CHAT_ID))
    assert isinstance(roles, user_views.Roles)
    return roles.owner


# --- properties ------------------------------------------------------------------------------------------------


def removed_users_stay_out(c: Constants, state: State) -> bool:
    return state.guests is None or not any(_can_read(state, user) for user in _users_told(state, REMOVED))


def banned_users_stay_out(c: Constants, state: State) -> bool:
    for user in _users_told(state, BANNED):
        if _can_read(state, user):
            return False
        if any(_succeeds(state, Action("Invite", member, user)) for member in state.members):
            return False
    return True


def invitations_can_be_accepted(c: Constants, state: State) -> bool:
    return all(_can_read(state, user) for user in _users_told(state, INVITED))


def invitations_are_listed(c: Constants, state: State) -> bool:
    # Holds if the users who see a pending invitation are exactly those who were told that they are invited.
    listed = []
    for user in sorted(state.accounts):
        reply = _ask(state, user_views.ListInvitations(user, chat.Page(0, 1)))
        if isinstance(reply, user_views.Invitations) and reply.items:
            listed.append(user)
    return listed == _users_told(state, INVITED)


def former_members_stay_out(c: Constants, state: State) -> bool:
    return not any(_can_read(state, user) for user in _users_told(state, LEFT))


def chat_can_be_administered(c: Constants, state: State) -> bool:
    # Holds if the owner can make the chat private, and can promote and remove every other member.
    if not state.members or not _is_checked(c, state):
        return True

    owner = _shown_owner(state)
    privileged = [Action("MakePrivate", owner)]
    for user in state.members - {owner}:
        privileged += [Action("Promote", owner, user), Action("Remove", owner, user)]

    present = _joined(state, owner)  # the owner may have left
    return all(_succeeds(present, action) for action in privileged)


def deletion_follows_roles(c: Constants, state: State) -> bool:
    if not _is_checked(c, state):
        return True
    pairs = permutations(sorted(state.members), 2)
    return all(_can_delete(state, *pair) == _succeeds(state, Action("Remove", *pair)) for pair in pairs)


def narrow_tokens_change_no_rights(c: Constants, state: State) -> bool:
    # Holds if every action leaves the service unchanged when it is sent with a token of a narrow scope.
    # It is enough to check the states in which every user is a member, because they cover every role.
    if len(state.members) < c.users:
        return True

    for scope, action in product(NARROW_SCOPES, _possible(c)):
        if action.name != "Upgrade":
            token = Session(1, action.actor, "", "", opened_ms=0, used_ms=0, scope=scope, only_chat=CHAT_ID)
            service = _service(state)._replace(sessions=(token,))
            after, _ = apply(service, InSession(token.session_id, command_of(action)))
            if after != service:
                return False
    return True


def only_the_owner_gives_up_the_chat(c: Constants, before: State, action: Action, after: State) -> bool:
    # Holds if a step keeps the owner, unless the owner transfers the chat or the owner's account is closed.
    if not _is_checked(c, before):
        return True

    owner = _shown_owner(before)
    if action.name in ("Transfer", "CloseAccount") and action.actor == owner:
        return True
    if action.name == "CloseOther" and action.user == owner:
        return True
    return owner not in before.accounts or owner == _shown_owner(after)


def only_joining_makes_a_member(c: Constants, before: State, action: Action, after: State) -> bool:
    new_members = after.members - before.members
    if action.name == "Join":
        return new_members <= {action.actor}
    return not new_members


def properties(c: Constants) -> Sequence[Property]:
    return (
        Always("RemovedStaysOut", "a removed user cannot read a private chat until invited", removed_users_stay_out),
        Always("BannedStaysOut", "a banned user can neither read, join nor be invited", banned_users_stay_out),
        Always("InvitationCanBeAccepted", "an invitation is valid until it is ended", invitations_can_be_accepted),
        Always("InvitationIsListed", "users see exactly their pending invitations", invitations_are_listed),
        Always("FormerMemberStaysOut", "who left a private chat needs a new invitation", former_members_stay_out),
        Always("ChatCanBeAdministered", "a chat with members has an owner who can act", chat_can_be_administered),
        Always("DeletionFollowsRoles", "only who can remove a member deletes its messages", deletion_follows_roles),
        Always("NarrowTokenOnlyPosts", "a narrow token changes no rights", narrow_tokens_change_no_rights),
        EachStep("OwnerIsStable", "only the owner's own command changes the owner", only_the_owner_gives_up_the_chat),
        EachStep("JoiningIsVoluntary", "nobody is made a member by someone else", only_joining_makes_a_member),
        Terminal("NoDeadlock", "somebody can act until all accounts are closed", lambda c, state: not state.accounts),
        *(Sometimes(f"told {told}", "coverage", _is_told(told)) for told in (INVITED, LEFT, REMOVED, BANNED)),
        Sometimes("old entries leave members without an owner", "coverage", _is_orphaned_by_old_rules),
    )


def _is_told(status: str) -> Callable[[Constants, State], bool]:
    return lambda c, state: state.guests is not None and status in state.told


def _is_orphaned_by_old_rules(c: Constants, state: State) -> bool:
    return not state.rules_version and bool(state.members) and state.owner not in state.accounts

"""Tries every command for every pair of roles in the states of the permissions model, and for every kind of caller.

The model's states are enumerated breadth first, so the state machine reaches each by a shortest path. Most differ only
in who is who, so by default one state stands for all that have the same roles. A pair of roles gets every command in
the first state that has it, and the commands that depend on rights again for each role of the other users.
"""

import math
from collections import Counter, deque
from collections.abc import Hashable, Iterator, Sequence
from functools import partial
from itertools import product
from random import Random
from typing import Any, NamedTuple

from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import REQUESTS, UNKNOWN_ID, Values, all_requests
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver, Scenario
from telegraft.spec import chat
from telegraft.spec.chat import account_types, file_types, permissions, user_views
from telegraft.spec.chat.permissions import Action

USERS = (1, 2, 3)
NAMES = ("ann", "bob", "cat")

ABOUT_ANOTHER = tuple(kind for kind in REQUESTS if kind is chat.SendAbout or {"actor", "user_id"} <= {*kind._fields})
"""The commands that involve a second user, or that user's message."""

RIGHTS_OVER_ANOTHER = (chat.Invite, chat.Manage, chat.SendAbout)
RIGHTS_OF_OUTSIDERS = (chat.Join, chat.Decline, account_types.DeleteChat)
RIGHTS_OF_MEMBERS = (
    chat.Leave,
    chat.MakePrivate,
    chat.Describe,
    account_types.DeleteChat,
    account_types.CloseAccount,
    user_views.ListRoles,
)

ONE_PER_RIGHT: Values = {"SendAbout.kind": ["delete"], "Describe.kind": ["name"], "Describe.text": ["coffee"]}


class Pair(NamedTuple):
    """Two users, or one user twice, and the commands to try for them."""

    actor: int
    user: int
    kinds: Sequence[Any]
    values: Values


class Role(NamedTuple):
    """All that the permissions model knows about one user."""

    has_account: bool
    is_member: bool
    is_owner: bool
    is_moderator: bool
    is_successor: bool  # of an owner whose account is closed
    is_guest: bool
    has_left: bool
    is_invited: bool
    is_banned: bool


def role_of(state: permissions.State, user: int) -> Role:
    successor = min(state.moderators or state.members, default=0)
    return Role(
        has_account=user in state.accounts,
        is_member=user in state.members,
        is_owner=user == state.owner,
        is_moderator=user in state.moderators,
        is_successor=user == successor and state.owner not in state.accounts,
        is_guest=user in (state.guests or ()),
        has_left=user in state.departed,
        is_invited=user in state.invited,
        is_banned=user in state.banned,
    )


def without_names(state: permissions.State) -> Hashable:
    """Return what all states have in common that differ only in who has which role."""
    return (state.rules_version, state.guests is None, *sorted(role_of(state, user) for user in USERS))


def model_states(*, per_combination: float = 1) -> Iterator[tuple[permissions.State, tuple[Action, ...]]]:
    """Yield the states of the permissions model, each with a shortest path to it. What users were told is ignored.

    Of the states with one combination of roles, only the first ``per_combination`` are yielded and followed.
    """
    constants = permissions.Constants(users=len(USERS))
    paths: dict[permissions.State, tuple[Action, ...]] = dict.fromkeys(permissions.initial(constants), ())
    queue = deque(paths)
    seen: Counter[Hashable] = Counter()
    while queue:
        state = queue.popleft()
        combination = without_names(state)
        if seen[combination] >= per_combination:
            continue
        seen[combination] += 1
        yield state, paths[state]

        for action in permissions.actions(constants, state):
            following = permissions.step(constants, state, action)._replace(told=state.told, told_by=state.told_by)
            if following not in paths:
                paths[following] = (*paths[state], action)
                queue.append(following)


def role_scenarios(*, in_every_state: bool) -> Iterator[Scenario]:
    """Yield a scenario for each combination of roles, or for each state."""
    last_tried_in: dict[Hashable, permissions.State] = {}
    for state, path in model_states(per_combination=math.inf if in_every_state else 1):
        is_private = state.guests is not None
        pairs = []
        for actor, user in product(USERS, repeat=2):
            situation = (state.rules_version, is_private, role_of(state, actor), role_of(state, user), actor == user)
            if in_every_state or situation not in last_tried_in:
                pairs.append(Pair(actor, user, REQUESTS if actor == user else ABOUT_ANOTHER, {}))
            elif last_tried_in[situation] != state and (kinds := _rights_of(state, actor, user)):
                pairs.append(Pair(actor, user, kinds, ONE_PER_RIGHT))
            last_tried_in[situation] = state
        if pairs:
            yield partial(_try_pairs, path=path, pairs=pairs)


def random_roles(driver: Driver, random: Random) -> None:
    """Take a random path through the permissions model, and try the commands that depend on the roles at its end."""
    constants = permissions.Constants(users=len(USERS))
    (state,) = permissions.initial(constants)
    path = []
    for _ in range(random.randint(4, 16)):
        following = {
            action: permissions.step(constants, state, action) for action in permissions.actions(constants, state)
        }
        # Most paths would otherwise soon end without users or members.
        choices = [action for action, after in following.items() if after.members and len(after.accounts) > 1]
        if not choices:
            break
        weights = [len(following[action].accounts) ** 3 * len(following[action].members) for action in choices]
        path += random.choices(choices, weights)
        state = following[path[-1]]

    pairs = [Pair(actor, user, _rights_of(state, actor, user), ONE_PER_RIGHT) for actor, user in product(USERS, USERS)]
    _try_pairs(driver, path, pairs)


def _rights_of(state: permissions.State, actor: int, user: int) -> Sequence[Any]:
    """Return the commands that pass the checks of the actor's account and membership, and then depend on roles."""
    if actor in state.members:
        return RIGHTS_OF_MEMBERS if actor == user else RIGHTS_OVER_ANOTHER
    if actor == user and actor in state.accounts:
        return RIGHTS_OF_OUTSIDERS
    return ()


def _try_pairs(driver: Driver, path: Sequence[Action], pairs: Sequence[Pair]) -> None:
    driver.rules_version = 0
    driver.create_users(*NAMES)
    chat_id = driver.create_chat(USERS[0])
    written = {USERS[0]: _write_and_react(driver, USERS[0], chat_id)}
    for action in path:
        if action.name == "Upgrade":
            driver.rules_version = chat.RULES_V11
            continue
        reply = driver.do(permissions.command_of(action, chat_id, driver.unique()))
        if action.name == "Join" and isinstance(reply, chat.Posted):
            written[action.actor] = _write_and_react(driver, action.actor, chat_id)

    requests: list[account_types.Request] = []
    for actor, user, kinds, values in pairs:
        subjects = {"actor": [actor], "user_id": [user], "chat_id": [chat_id], "seq": written.get(user, [2])}
        requests += all_requests(driver, {**subjects, **values, "password": [""]}, kinds)
    driver.try_each(requests)
    for actor in sorted({pair.actor for pair in pairs}):
        driver.take(steps.CatchUp(actor, position=0, limit=100, only_chat=chat_id))

    if new_roles := [pair.actor for pair in pairs if pair.kinds is REQUESTS]:
        _try_downloads(driver, chat_id, new_roles)


def _try_downloads(driver: Driver, chat_id: int, readers: Sequence[int]) -> None:
    """Let a member share a file, and these users ask for it."""
    if members := chat.chat_of(driver.state.chat, chat_id).members:
        file_id = driver.share(min(members), chat_id)
        for reader in readers:
            driver.do(file_types.ReadChunk(reader, chat_id, file_id, 0))


def _write_and_react(driver: Driver, member: int, chat_id: int) -> list[int]:
    """Give a member messages that others can try to edit or delete. Return their numbers."""
    seq = driver.send(member, chat_id)
    return [seq, driver.do(chat.SendAbout(member, chat_id, driver.unique(), "react", seq, "+")).seq]


# --- callers that the permissions model does not have ----------------------------------------------------------


def caller_scenarios() -> Iterator[Scenario]:
    yield _try_neighboring_chats
    yield _try_direct_chats
    yield _try_unclaimed_cluster
    yield _try_offered_claims
    for administrators in (1, 0, 2):
        yield partial(_try_sessions, administrators=administrators)


def _try_neighboring_chats(driver: Driver) -> None:
    """Give the same users roles in several chats, so that a rule which reads or changes the wrong chat shows."""
    users = driver.create_users(*NAMES, "dan", "eve", "fay")
    chats = []
    for order, step_limit in ((users, 0), (users, 1), (users[::-1], 0)):
        driver.step_limit = step_limit  # a chat with more members than this stores its guests differently
        chats.append(_create_chat_with_all_roles(driver, order))
    chats.append(driver.create_chat(*users[:3]))
    for chat_id in (chats[0], chats[-1]):
        on_chat = [kind for kind in REQUESTS if "chat_id" in kind._fields and "user_id" not in kind._fields]
        driver.try_each(all_requests(driver, {"actor": users, "chat_id": [chat_id]}, on_chat))
        driver.try_each(all_requests(driver, {"actor": users[:2], "user_id": users, "chat_id": [chat_id]}))

    driver.step_limit = 1
    for chat_id in (chats[-1], chats[0]):
        driver.finish(account_types.DeleteChat(users[0], chat_id))


def _create_chat_with_all_roles(driver: Driver, users: Sequence[int]) -> int:
    owner, moderator, member, guest, invited, banned = users
    chat_id = driver.create_chat(member)
    seq = driver.send(member, chat_id, "@ann @fay")
    writes: list[chat.WriteOnChat] = [
        chat.SendAbout(member, chat_id, "", "edit", seq, f"edited in {chat_id}"),
        *(chat.Join(user, chat_id, "") for user in (owner, moderator, guest)),
        chat.Manage(member, chat_id, "", "owner", owner),
        chat.Manage(owner, chat_id, "", "moderator", moderator),
        chat.Manage(owner, chat_id, "", "ban", banned),
        chat.Manage(owner, chat_id, "", "ban", UNKNOWN_ID),
        chat.Describe(owner, chat_id, "", "topic", f"topic of {chat_id}"),
        chat.MakePrivate(owner, chat_id, ""),
        chat.Invite(member, chat_id, "", invited),
        chat.Leave(guest, chat_id, ""),
    ]
    for write in writes:
        driver.do(write._replace(txn_id=driver.unique()))
    for user in (moderator, member):
        driver.do(user_views.SetNotificationLevel(user, chat_id, "all"))
        driver.do(user_views.SetMuted(user, chat_id, True))
        driver.do(user_views.MoveMarker(user, chat_id, user))
    return chat_id


def _try_direct_chats(driver: Driver) -> None:
    ann, bob, cat = driver.create_users(*NAMES)
    driver.try_each(all_requests(driver, {"actor": [ann, UNKNOWN_ID], "user_id": [bob, UNKNOWN_ID]}))

    chats = [driver.do(chat.OpenDirect(bob, driver.unique(), other)).chat_id for other in (ann, bob)]
    driver.send(bob, chats[0])
    values = {"actor": [ann, bob, cat], "user_id": [ann, bob], "chat_id": chats}
    driver.try_each(all_requests(driver, values))
    for user in (ann, bob, cat):
        driver.take(steps.CatchUp(user, position=0, limit=100))
    driver.do(account_types.CloseAccount(bob, bob, ""))
    driver.try_each(all_requests(driver, values))


def _try_unclaimed_cluster(driver: Driver) -> None:
    driver.try_each(all_requests(driver, {}))
    for claim in ("claim", "claim", "other claim"):
        driver.do(account_types.AskForSessions(claim))
    (ann,) = driver.register("ann")
    session = driver.log_in(ann)

    values: Values = {"actor": [ann], "user_id": [ann], "claim": ["claim", "other claim", ""]}
    for _ in ("before the claim", "after it"):
        driver.try_each(all_requests(driver, values))
        driver.try_each(account_types.InSession(session, request) for request in all_requests(driver, values))
        for request in (account_types.MayOperate(ann), account_types.ClaimAdministration(ann, "claim")) * 2:
            driver.do(account_types.InSession(session, request))


def _try_offered_claims(driver: Driver) -> None:
    driver.do(account_types.AskForSessions("first"))
    ann, bob = driver.register("ann", "bob")
    sessions = {user: driver.log_in(user) for user in (ann, bob)}
    secrets = ["first", "second", "third", "fourth", "fifth", ""]
    kinds = [account_types.OfferClaim, account_types.ClaimAdministration, account_types.RedeemResetCode]

    history: list[account_types.Command] = [
        account_types.OfferClaim("second", is_requested=False),
        account_types.OfferClaim("third", is_requested=True),
        account_types.InSession(sessions[ann], account_types.ClaimAdministration(ann, "third")),
        account_types.OfferClaim("fourth", is_requested=True),
        account_types.OfferClaim("fifth", is_requested=True),
        account_types.RedeemResetCode("ann", "fifth", "other hash"),
    ]
    for command in history:
        driver.do(command)
        for name, user in (("ann", ann), ("bob", bob), ("zoe", bob)):
            values: Values = {"actor": [user], "username": [name], "claim": secrets, "secret": secrets}
            requests = all_requests(driver, values, kinds)
            driver.try_each(account_types.InSession(sessions[user], request) for request in requests)


def _try_sessions(driver: Driver, administrators: int) -> None:
    ann, bob, cat, closed = driver.register(*NAMES, "dan")
    driver.do(account_types.CloseAccount(closed, closed, PASSWORD))
    chat_id = driver.create_chat(bob, ann)
    seq = driver.send(bob, chat_id)
    login = driver.log_in(ann)
    callers = [
        (ann, 0),
        (ann, login),
        (bob, driver.log_in(bob)),
        (cat, driver.log_in(cat)),
        (bob, login),
        (ann, UNKNOWN_ID),
        (ann, driver.make_token(ann)),
        (ann, driver.make_token(ann, may_write=False)),
        (ann, driver.make_token(ann, only_chat=chat_id)),
        (ann, driver.make_token(ann, only_chat=driver.create_chat(ann))),
    ]
    for user in (ann, cat)[:administrators]:
        driver.do(account_types.InSession(login, account_types.SetAdministrator(ann, user, True)))
    driver.do(account_types.InSession(login, account_types.SetRegistration(ann, is_open=administrators == 1)))

    values = {"user_id": [ann, bob, UNKNOWN_ID], "chat_id": [chat_id], "session_id": [login], "seq": [seq]}
    for actor, session in callers:
        requests = all_requests(driver, {**values, "actor": [actor]})
        driver.try_each(account_types.InSession(session, request) if session else request for request in requests)
        for only_chat in (0, chat_id):
            driver.take(steps.CatchUp(actor, position=0, limit=100, only_chat=only_chat, session_id=session))
        for txn_id in (driver.unique(), ""):
            driver.take(steps.CallPlugin(actor, txn_id, (("increment", "a"),), session))

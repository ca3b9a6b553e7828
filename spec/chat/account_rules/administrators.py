"""The rules for becoming an administrator, and for the reset codes that administrators issue.

The state trusts the user id in a command until it has an administrator, and never again, since the last one cannot be
removed. Until then, a node may require logins by itself (``telegraft.spec.chat.logins``). Its first administrator is
the user who presents a claim. Releases before 0.11.0 began such a cluster with ``AskForSessions``, which ends the trust
at once.

*Claims* are secrets on the nodes' disks. While there is no administrator, each node that requires logins offers its
own. Later, a node offers one only at the request of an operator with access to its disk, which revokes all others.
A claim makes a user an administrator, registers a new one even if registration is closed, or serves as the reset code
of an existing administrator. Each use ends all claims.
"""

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_rules.sessions import (
    may_administer,
    password_of,
    with_reset_code,
    without_claims,
    without_issued,
)
from telegraft.spec.chat.account_types import (
    AskForSessions,
    ClaimAdministration,
    Done,
    IssueResetCode,
    MayBackUp,
    MayOperate,
    OfferClaim,
    Reply,
    SetAdministrator,
    State,
)
from telegraft.spec.chat.types import Rejected


def ask_for_sessions(state: State, command: AskForSessions) -> tuple[State, Reply]:
    """Make login mandatory, but only in a cluster where nothing has happened yet."""
    if not state.chat.last_id and not state.needs_sessions:
        state = state._replace(claim=command.claim)
    if state.claim != command.claim:
        return state, Rejected("wrong-claim", 0)
    return state, Done()


def offer_claim(state: State, command: OfferClaim) -> tuple[State, Reply]:
    """Add a claim: a secret with which a user can become an administrator.

    A claim that an operator requested replaces all others. No claim changes whether login is mandatory.
    """
    if not command.claim or (state.administrators and not command.is_requested):
        return state, Rejected("wrong-claim", 0)

    remaining = without_claims(state) if command.is_requested else state
    if state.needs_sessions:
        return remaining._replace(offered_claims=remaining.offered_claims | {command.claim}), Done()
    return remaining._replace(standby_claims=remaining.standby_claims | {command.claim}), Done()


def claim_administration(state: State, command: ClaimAdministration) -> tuple[State, Reply]:
    """Make the actor an administrator, which uses up all claims."""
    if command.claim not in state.claims:
        return state, Rejected("wrong-claim", 0)
    return without_claims(state)._replace(administrators=state.administrators | {command.actor}), Done()


def may_operate(state: State, command: MayOperate | MayBackUp) -> Done | Rejected:
    if not may_administer(state, command.actor):
        return Rejected("not-an-administrator", 0)
    return Done()


def set_administrator(state: State, command: SetAdministrator) -> tuple[State, Reply]:
    """Grant or revoke the administrator role. Only a user with a password, who can log in, may receive it."""
    if not may_administer(state, command.actor):
        return state, Rejected("not-an-administrator", 0)

    if command.is_one:  # the user is to become an administrator
        if not password_of(state, command.user_id):
            return state, Rejected("no-password", 0)
        administrators = state.administrators | {command.user_id}
        return state._replace(administrators=administrators, standby_claims=frozenset()), Done()

    if state.administrators == {command.user_id}:
        return state, Rejected("last-administrator", 0)
    return demote(state, command.user_id), Done()


def demote(state: State, user_id: int) -> State:
    """Revoke a user's administrator role, and end the reset codes, join links and backup tokens that it issued."""
    if user_id not in state.administrators:
        return state

    state = without_issued(state, user_id)
    sessions = tuple(session for session in state.sessions if session.user_id != user_id or session.scope != "backup")
    administrators = state.administrators - {user_id}
    return state._replace(administrators=administrators, sessions=sessions)


def issue_reset_code(state: State, command: IssueResetCode) -> tuple[State, Reply]:
    """Store a user's reset code. A retry neither extends it nor revives it after its use."""
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if not chat.user_exists(state.chat, command.user_id):
        return state, Rejected("no-such-user", 0)

    return with_reset_code(state, command.user_id, command.secret, command.actor), Done()

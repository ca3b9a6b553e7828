"""The rules for becoming an administrator, and for the reset codes that administrators issue.

Development clusters, and clusters that predate accounts, trust the user id in a command. This ends
permanently with the first administrator, since the last one cannot be removed. Any other new cluster begins with
``AskForSessions`` and requires sessions from then on. Its first administrator is the user who presents a claim.

*Claims* are secrets on the nodes' disks. The node that bootstraps the cluster has the first, and while that is pending,
each other node offers its own. Later, a node offers one only at the request of an operator with access to its disk,
which revokes all others. A claim makes a user an administrator or, if nobody can log in, serves as the reset code of an
existing administrator. Either use ends all claims.
"""

from __future__ import annotations

from spec.chat import chats as chat
from spec.chat.account_types import (
    UNKNOWN_ISSUER,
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
from spec.chat.sessions import (
    may_administer,
    password_of,
    with_reset_code,
    without_claims,
)
from spec.chat.types import Rejected


def ask_for_sessions(state: State, command: AskForSessions) -> tuple[State, Reply]:
    """Make login mandatory, but only in a cluster where nothing has happened yet."""
    if not state.chat.last_id and not state.needs_sessions:
        state = state._replace(claim=command.claim)
    if state.claim != command.claim:
        return state, Rejected("wrong-claim", 0)
    return state, Done()


def offer_claim(state: State, command: OfferClaim) -> tuple[State, Reply]:
    """Add a claim: a secret with which a user can become an administrator.

    A claim that an operator requested replaces all others. A cluster that does not require login accepts no claims,
    because having one would make login mandatory.
    """
    if not command.claim or not state.needs_sessions:
        return state, Rejected("wrong-claim", 0)

    if command.is_requested:
        state = without_claims(state)
    elif not state.claim:  # an unrequested claim is accepted only while the cluster's initial claim is pending
        return state, Rejected("wrong-claim", 0)
    return state._replace(offered_claims=state.offered_claims | {command.claim}), Done()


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
        return state._replace(administrators=state.administrators | {command.user_id}), Done()

    if state.administrators == {command.user_id}:
        return state, Rejected("last-administrator", 0)
    return demote(state, command.user_id), Done()


def demote(state: State, user_id: int) -> State:
    """Revoke a user's administrator role, and end the reset codes, join links and backup tokens that it issued."""
    if user_id not in state.administrators:
        return state

    issuers = {user_id, UNKNOWN_ISSUER}  # a code without a recorded issuer may be this user's
    codes = tuple(code._replace(ends_ms=0) if code.issuer in issuers else code for code in state.reset_codes)
    links = tuple(link for link in state.join_links if link.issuer != user_id)
    sessions = tuple(session for session in state.sessions if session.user_id != user_id or session.scope != "backup")
    administrators = state.administrators - {user_id}
    return state._replace(administrators=administrators, reset_codes=codes, join_links=links, sessions=sessions)


def issue_reset_code(state: State, command: IssueResetCode) -> tuple[State, Reply]:
    """Store a user's reset code. A retry neither extends it nor revives it after its use."""
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if not chat.user_exists(state.chat, command.user_id):
        return state, Rejected("no-such-user", 0)

    return with_reset_code(state, command.user_id, command.secret, command.actor), Done()

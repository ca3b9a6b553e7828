"""Maps the chat service's rejections and exceptions to HTTP problems.

A state-machine rejection keeps its ``reason`` and ``as_of``. ``NotDone`` becomes 503, ``OutcomeUnknown`` 504, and any
other exception 500.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

import structlog

from impl.chat.commands import CUSTOM_REASONS, Command, Rejected, Reply
from impl.http.problems import (
    CHANGE_REFUSED,
    INTERNAL,
    LAST_ADMINISTRATOR,
    NO_PASSWORD,
    NO_STATE_MACHINE,
    NO_SUCH_MEMBER,
    NO_SUCH_MESSAGE,
    NO_SUCH_USER,
    NOT_A_MEMBER,
    NOT_ALLOWED,
    NOT_AN_ADMINISTRATOR,
    NOT_DONE,
    NOT_INVITED,
    NOT_THE_AUTHOR,
    OUT_OF_SCOPE,
    OUTCOME_UNKNOWN,
    PASSWORD_CHANGED,
    REGISTRATION_CLOSED,
    TOO_MANY_TOKENS,
    TRANSACTION_REUSED,
    UNAUTHENTICATED,
    UNKNOWN_CHAT,
    UNKNOWN_USER,
    USERNAME_TAKEN,
    WRONG_CLAIM,
    Kind,
    Problem,
)
from impl.node.service import NotDone, OutcomeUnknown

log = structlog.get_logger("telegraft.http")

Refusal: TypeAlias = Problem | NotDone | OutcomeUnknown
"""The exceptions that an operation may raise; any other is a bug."""

REJECTIONS: Mapping[str, tuple[Kind, str]] = {
    "unknown-user": (
        UNKNOWN_USER,
        "No user has this id: GET /v1/users?username=... finds the id of a name, POST /v1/users creates a user.",
    ),
    "session-needed": (
        UNAUTHENTICATED,
        "Log in first: POST /v1/sessions makes a token. Send it in the header 'Authorization: Bearer <token>'.",
    ),
    "session-ended": (
        UNAUTHENTICATED,
        "The session has ended, or the token was never valid: log in with POST /v1/sessions.",
    ),
    "out-of-scope": (
        OUT_OF_SCOPE,
        "This API token's scope does not allow the request. GET /v1/sessions lists scopes, and POST /v1/tokens "
        "creates another token.",
    ),
    "too-many-tokens": (
        TOO_MANY_TOKENS,
        "The account has reached its token limit. List tokens with GET /v1/sessions, and revoke one with DELETE "
        "/v1/sessions/<id>.",
    ),
    "password-changed": (PASSWORD_CHANGED, "The password was changed meanwhile: log in again."),
    "no-password": (NO_PASSWORD, "The user has no password, or does not exist."),
    "not-an-administrator": (NOT_AN_ADMINISTRATOR, "Only an administrator may do this."),
    "wrong-claim": (
        WRONG_CLAIM,
        "The claim secret is wrong or has already been used. The log of the node that bootstrapped the cluster "
        "gives its location.",
    ),
    "registration-closed": (
        REGISTRATION_CLOSED,
        "Registration is closed here. Ask an administrator of this service to register you.",
    ),
    "last-administrator": (
        LAST_ADMINISTRATOR,
        "The cluster has no other administrator. Make another user an administrator first.",
    ),
    "unknown-chat": (UNKNOWN_CHAT, "No chat has the id {chat}: GET /v1/users/me/chats lists the caller's chats."),
    "username-taken": (
        USERNAME_TAKEN,
        "This username is taken: choose another, or find its id with GET /v1/users?username=...",
    ),
    "not-a-member": (NOT_A_MEMBER, "Join the chat first: PUT /v1/chats/{chat}/members/me."),
    "no-such-message": (
        NO_SUCH_MESSAGE,
        "The chat has no such message. Replies, edits, deletions and reactions must refer to a message of kind "
        "text or reply.",
    ),
    "not-the-author": (NOT_THE_AUTHOR, "Only its author may change a message. Reply to it instead."),
    "not-allowed": (
        NOT_ALLOWED,
        "This requires the chat's owner, or a moderator if the other user has no role: see GET "
        "/v1/chats/<chat>/roles. It is not allowed in a direct chat.",
    ),
    "no-such-user": (NO_SUCH_USER, "No user has this id: GET /v1/users?username=... finds the id of a name."),
    "no-such-member": (NO_SUCH_MEMBER, "Only a member can have a role: GET /v1/chats/{chat}/members lists them."),
    "not-invited": (
        NOT_INVITED,
        "The chat is private: ask one of its members for PUT /v1/chats/{chat}/invitations/<your user id>. "
        "Nobody can join a chat of two people.",
    ),
    "no-state-machine": (NO_STATE_MACHINE, "Name a program in the option state_machine of all nodes."),
    "transaction-reused": (
        TRANSACTION_REUSED,
        "This transaction id was already used with another body: choose a new id for a new request.",
    ),
}
"""Rejection reason -> problem type and detail message."""


def rejection(reply: Rejected, chat: int | None) -> Problem:
    """Convert a rejection to a problem, from whose ``reason`` and ``as_of`` a client can rebuild the reply."""
    kind, detail = REJECTIONS[reply.reason]
    return Problem(kind, detail.format(chat=chat), members={"reason": reply.reason, "as_of": reply.as_of})


def accepted(command: Command, reply: Reply) -> Reply:
    """Return the reply, or raise ``Problem`` if it is a rejection."""
    if isinstance(reply, Rejected):
        raise rejection(reply, getattr(command, "chat_id", None))
    return reply


REFUSED_CHANGES = frozenset(
    {
        "configuration-changed",
        "change-in-progress",
        "bad-change",
        "not-caught-up",
        "no-quorum",
        "unknown-member",
        "transfer-failed",
        "no-place",
    }
)
"""Reasons for rejecting a membership or leadership change that a retry would not resolve."""


def not_done(reason: NotDone) -> Problem:
    """Convert ``NotDone`` to a 503 problem, or to another status if retrying cannot help."""
    if reason.reason in CUSTOM_REASONS:
        kind, _ = REJECTIONS[reason.reason]
        return Problem(kind, _sentence(reason.detail), members={"reason": reason.reason, "as_of": 0})
    if reason.reason in REFUSED_CHANGES:
        return Problem(CHANGE_REFUSED, _sentence(f"Not done: {reason.detail}"), members={"reason": reason.reason})
    return Problem(NOT_DONE, _sentence(reason.detail), members={"reason": reason.reason})


def outcome_unknown(reason: OutcomeUnknown) -> Problem:
    """Return the 504 problem for a write."""
    advice = "Send it again with the same transaction id to learn the outcome."
    return Problem(OUTCOME_UNKNOWN, f"{_sentence(reason.detail)} {advice}")


def change_unknown(reason: OutcomeUnknown) -> Problem:
    """Return the 504 problem for a membership or leadership change, which has no transaction id to retry with."""
    advice = "Check the outcome with GET /v1/cluster."
    return Problem(OUTCOME_UNKNOWN, f"{_sentence(reason.detail)} {advice}")


def problem_of(refusal: Refusal, *, is_cluster_change: bool = False) -> Problem:
    """Convert an operation's exception to a problem."""
    if isinstance(refusal, NotDone):
        return not_done(refusal)
    if isinstance(refusal, OutcomeUnknown):
        return change_unknown(refusal) if is_cluster_change else outcome_unknown(refusal)
    return refusal


def unexpected(request_id: bytes, method: str, path: str) -> Problem:
    """Log the exception being handled and return a 500 problem."""
    named = request_id.decode("ascii")
    log.exception("request failed", request_id=named, method=method, path=path)
    detail = f"This is a bug of the node; its log says more under the request id {named}."
    return Problem(INTERNAL, detail)


def _sentence(words: str) -> str:
    """Capitalize the text and end it with exactly one period."""
    return words[:1].upper() + words[1:].removesuffix(".") + "."

"""Turns the refusals and failures of the chat service into problems.

A rejection by the state machine becomes a problem that carries the rejection whole (``reason`` and ``as_of``),
``NotDone`` becomes 503, ``OutcomeUnknown`` 504, and an unexpected exception 500.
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
"""The exceptions that an operation may raise; any other is a bug of the node."""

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
        "The token does not serve for this. It is the token of a program: GET /v1/sessions tells its user what for. "
        "POST /v1/tokens makes another.",
    ),
    "too-many-tokens": (
        TOO_MANY_TOKENS,
        "The account has as many tokens as it may. End one that is not used any more: GET /v1/sessions lists them, "
        "DELETE /v1/sessions/<id> ends one.",
    ),
    "password-changed": (PASSWORD_CHANGED, "The password was changed meanwhile: log in again."),
    "no-password": (NO_PASSWORD, "The user has no password, or does not exist."),
    "not-an-administrator": (NOT_AN_ADMINISTRATOR, "Only an administrator may do this: ask one of the group."),
    "wrong-claim": (
        WRONG_CLAIM,
        "This is not the secret that makes the group's first administrator, or it was used before: it serves once. "
        "The log of the node that founded the group says where it is.",
    ),
    "registration-closed": (
        REGISTRATION_CLOSED,
        "Registration is closed here. Ask an administrator of this service to register you.",
    ),
    "last-administrator": (
        LAST_ADMINISTRATOR,
        "The group has no other administrator. Make another user an administrator first.",
    ),
    "unknown-chat": (UNKNOWN_CHAT, "No chat has the id {chat}: GET /v1/users/me/chats lists the caller's chats."),
    "username-taken": (
        USERNAME_TAKEN,
        "There is a user with this name: choose another, or find its id with GET /v1/users?username=...",
    ),
    "not-a-member": (NOT_A_MEMBER, "Join the chat first: PUT /v1/chats/{chat}/members/me."),
    "no-such-message": (
        NO_SUCH_MESSAGE,
        "The chat has no message with this number. A reply, an edit, a deletion or a reaction is about one of the kind "
        "text or reply.",
    ),
    "not-the-author": (NOT_THE_AUTHOR, "Only its author may change a message. Reply to it instead."),
    "not-allowed": (
        NOT_ALLOWED,
        "This takes the owner of the chat, or a moderator where the other user has no role: "
        "GET /v1/chats/<chat>/roles names them. Nobody may do it in a chat of two people.",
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
        "This transaction id was first sent with another body, and keeps its first answer: "
        "choose a new id for a new request.",
    ),
}
"""The problem for each reason for which the state machine refuses, and what to do next."""


def rejection(reply: Rejected, chat: int | None) -> Problem:
    """The state machine's refusal, whole: a client rebuilds the reply from ``reason`` and ``as_of``."""
    kind, detail = REJECTIONS[reply.reason]
    return Problem(kind, detail.format(chat=chat), members={"reason": reply.reason, "as_of": reply.as_of})


def accepted(command: Command, reply: Reply) -> Reply:
    """The reply to the command. Raises ``Problem`` for a rejection."""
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
"""Reasons for which a change of the group, or of its leadership, is refused: the same request would be refused
again."""


def not_done(reason: NotDone) -> Problem:
    """503, or another status where repeating the request cannot help."""
    if reason.reason in CUSTOM_REASONS:
        kind, _ = REJECTIONS[reason.reason]
        return Problem(kind, _sentence(reason.detail), members={"reason": reason.reason, "as_of": 0})
    if reason.reason in REFUSED_CHANGES:
        return Problem(CHANGE_REFUSED, _sentence(f"Not done: {reason.detail}"), members={"reason": reason.reason})
    return Problem(NOT_DONE, _sentence(reason.detail), members={"reason": reason.reason})


def outcome_unknown(reason: OutcomeUnknown) -> Problem:
    """504 for a write of the chat service."""
    advice = "Send it again with the same transaction id to learn the outcome."
    return Problem(OUTCOME_UNKNOWN, f"{_sentence(reason.detail)} {advice}")


def change_unknown(reason: OutcomeUnknown) -> Problem:
    """504 for a change of the group or of its leadership: there is no transaction id, but the group shows the
    outcome."""
    advice = "Look at the group to see how it ended: GET /v1/cluster."
    return Problem(OUTCOME_UNKNOWN, f"{_sentence(reason.detail)} {advice}")


def problem_of(refusal: Refusal, *, about_the_group: bool = False) -> Problem:
    """The problem that answers an exception of an operation."""
    if isinstance(refusal, NotDone):
        return not_done(refusal)
    if isinstance(refusal, OutcomeUnknown):
        return change_unknown(refusal) if about_the_group else outcome_unknown(refusal)
    return refusal


def unexpected(request_id: bytes, method: str, path: str) -> Problem:
    """500 for the exception that is being handled, which is logged."""
    named = request_id.decode("ascii")
    log.exception("request failed", request_id=named, method=method, path=path)
    detail = f"This is a bug of the node; its log says more under the request id {named}."
    return Problem(INTERNAL, detail)


def _sentence(words: str) -> str:
    """The service's words, with a capital letter and one full stop."""
    return words[:1].upper() + words[1:].removesuffix(".") + "."

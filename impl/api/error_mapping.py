"""Maps the chat service's rejections and exceptions to HTTP problems.

A state-machine rejection keeps its ``reason`` and ``as_of``. ``NotDone`` becomes 503, ``OutcomeUnknown`` 504, and any
other exception 500.
"""

from collections.abc import Mapping
from typing import TypeAlias

import structlog

from telegraft.impl.chat.commands import (
    CHUNK_BYTES,
    CUSTOM_REASONS,
    MAX_JOIN_LINKS,
    MAX_UPLOADS,
    STALE_UPLOAD_MS,
    CancelUpload,
    Command,
    CreateJoinLink,
    MayBackUp,
    ReadChunk,
    Rejected,
    Reply,
)
from telegraft.impl.http import header_formats, problems
from telegraft.impl.http.problems import Problem
from telegraft.impl.http.redaction import redacted_target
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone, OutcomeUnknown

log = structlog.get_logger("telegraft.http")

ApiError: TypeAlias = Problem | NotDone | OutcomeUnknown
"""The exceptions that an operation may raise; any other is a bug."""

REJECTIONS: Mapping[str, str] = {
    "unknown-user": "No user has this id. Find an id with GET /v1/users?username=..., or create a user with POST "
    "/v1/users.",
    "session-needed": "Log in first: POST /v1/sessions creates a token. Send it in the header 'Authorization: Bearer "
    "<token>'.",
    "session-ended": "The session has ended, or the token was never valid: log in with POST /v1/sessions.",
    "out-of-scope": "This API token's scope does not allow the request. Joining, editing and deleting need the scope "
    "write. A token for one chat must name it to subscribe: ?chat=<id>, or events(chat_id=...) in Python. After "
    "logging in, GET /v1/sessions lists scopes, and POST /v1/tokens creates another token.",
    "too-many-tokens": "The account has reached its token limit. List tokens with GET /v1/sessions, and revoke one "
    "with DELETE /v1/sessions/<id>.",
    "password-changed": "The password was changed concurrently: log in again.",
    "no-password": "The user has no password, or does not exist.",
    "not-an-administrator": "Only an administrator may do this. The first one needs a node's claim secret "
    "(`telegraft manual operations/authentication`).",
    "wrong-claim": "The claim secret is wrong or has already been used. On a node's machine, `telegraft auth "
    "new-claim DATA_DIR` creates another.",
    "wrong-reset-code": "The username or the reset code is wrong, or the code has expired, was revoked or was used. "
    "If you used it, log in with the new password; otherwise ask an administrator for a new code.",
    "registration-closed": "Registration is closed. Ask an administrator for a join link. Until the cluster has "
    "an administrator, a node's claim secret serves as the link: `telegraft auth register NAME --link "
    "DATA_DIR/first-administrator`.",
    "invalid-join-link": "This join link is wrong, has expired or was revoked. Ask an administrator for a new one.",
    "too-many-links": f"The cluster has {MAX_JOIN_LINKS} join links. List them with GET /v1/join-links, and revoke one "
    "with DELETE /v1/join-links/<id>.",
    "last-administrator": "The cluster has no other administrator. Make another user an administrator first.",
    "unknown-chat": "No chat has the id {chat}: GET /v1/users/me/chats lists the caller's chats.",
    "username-taken": "This username is taken or reserved: choose another, or find its id with "
    "GET /v1/users?username=...",
    "not-a-member": "Join the chat first: PUT /v1/chats/{chat}/members/me.",
    "no-such-message": "The chat has no such message. Replies, edits, deletions and reactions must refer to a message "
    "of kind text or reply; a reaction can only be deleted.",
    "not-the-author": "Only its author may change a message. Reply to it instead.",
    "not-allowed": "This requires the chat's owner, or a moderator if the other user has no role: see GET "
    "/v1/chats/<chat>/roles. It is not allowed in a direct chat.",
    "no-such-user": "No user has this id. Find an id with GET /v1/users?username=...",
    "no-such-member": "Only a member can have a role: GET /v1/chats/{chat}/members lists them.",
    "not-invited": "The chat is private: ask one of its members for PUT /v1/chats/{chat}/invitations/<your user id>. "
    "Direct chats cannot be joined.",
    "banned": "The user is banned from this chat. Its owner or a moderator can lift the ban.",
    "cluster-restored": "The cluster was restored from a backup that does not include this position. Discard cached "
    "messages, and subscribe again without a position, or from position 0.",
    "no-state-machine": "Set the option state_machine on all nodes.",
    "transaction-reused": "This transaction id was already used with another body: choose a new id for a new request.",
    "file-quota-full": "The cluster's quota for files is used up or 0 (see GET /v1/files/usage), or its disk is low. "
    "Delete messages with files, or ask an administrator to free space or raise the option file_quota_mib.",
    "too-many-uploads": f"The caller has {MAX_UPLOADS} unsent uploads. Send some, cancel some with DELETE "
    f"/v1/chats/<chat>/files/<file>, or wait {STALE_UPLOAD_MS // 60_000} minutes.",
    "no-such-file": "The caller has no such upload in this chat: it has expired, or was canceled or already sent. "
    "Upload the file again with a new transaction id, and list it once, in one message.",
    "wrong-chunk": f"Number the chunks from 0. Send {CHUNK_BYTES:,} bytes in each, and the rest of the announced size "
    "in the last. An empty file has no chunks.",
    "chunk-differs": "This upload already has other bytes. If the file has changed, begin another upload with a new "
    "transaction id.",
    "incomplete-file": "A file lacks a chunk. Put all chunks, then send the message with a new transaction id.",
    "file-removed": "An administrator has removed this file. Ask its author to send it again.",
}
"""Rejection reason -> detail message. Each reason is also the name of its problem type, except those about sessions."""

COMMAND_REJECTIONS: Mapping[tuple[type, str], str] = {
    (CancelUpload, "not-allowed"): "The file was already sent. Delete its message instead: DELETE "
    "/v1/chats/{chat}/messages-by-seq/<seq>.",
    (CreateJoinLink, "not-a-member"): "A join link leads only to chats of which its issuer is a member. Check the "
    "ids, or join the chats first.",
    (CreateJoinLink, "not-allowed"): "A join link cannot lead to a direct chat, or list a chat twice.",
    (MayBackUp, "out-of-scope"): "This API token cannot take a backup. An administrator creates one with the scope "
    "backup: `telegraft auth token LABEL --backup`.",
    (ReadChunk, "no-such-file"): "No message of this chat has this file: it was deleted, or is not sent yet. GET "
    "/v1/chats/{chat}/timeline lists the messages with their files.",
}
"""The details for the commands to which a reason's usual advice does not apply."""

WEBHOOK_REJECTIONS: Mapping[str, str] = {
    "session-ended": "This webhook URL is wrong, has expired or was revoked, or its creator has left the chat. Create "
    "another in the web UI's settings, or with `telegraft auth token --webhook`.",
    "not-a-member": "The account that created this webhook is not a member of its chat, and must join it.",
    "unknown-chat": "This webhook's chat does not exist. Create a webhook for another chat.",
}
"""The details for a webhook's sender, which has only a URL and cannot follow the usual advice."""

_KINDS = {kind.type.removeprefix(header_formats.PROBLEM_PREFIX): kind for kind in problems.KINDS}
_KINDS |= dict.fromkeys(("session-needed", "session-ended"), problems.UNAUTHENTICATED)


def rejection(reply: Rejected, chat: int | None, command_type: type = object) -> Problem:
    """Convert a state-machine rejection to an HTTP error whose ``reason`` and ``as_of`` let a client rebuild it."""
    detail = COMMAND_REJECTIONS.get((command_type, reply.reason), REJECTIONS[reply.reason]).format(chat=chat)
    return Problem(_KINDS[reply.reason], detail, members={"reason": reply.reason, "as_of": reply.as_of})


def accepted(command: Command, reply: Reply) -> Reply:
    """Return the reply, or raise ``Problem`` if it is a rejection."""
    if isinstance(reply, Rejected):
        raise rejection(reply, getattr(command, "chat_id", None), type(command))
    return reply


REFUSED_CHANGES = frozenset(
    {
        reasons.CONFIGURATION_CHANGED,
        reasons.CHANGE_IN_PROGRESS,
        reasons.BAD_CHANGE,
        reasons.NOT_CAUGHT_UP,
        reasons.NO_QUORUM,
        reasons.UNKNOWN_MEMBER,
        reasons.TRANSFER_FAILED,
        reasons.NO_PLACE,
    }
)
"""Reasons for rejecting a membership or leadership change that a retry would not resolve."""


def problem_of(error: ApiError, *, is_cluster_change: bool = False) -> Problem:
    """Convert an endpoint's exception to an HTTP error. A request that was not executed but may be retried gets 503."""
    if isinstance(error, Problem):
        return error
    detail = _sentence(error.detail)
    if isinstance(error, OutcomeUnknown):
        if is_cluster_change:  # it has no transaction id to retry with
            return Problem(problems.OUTCOME_UNKNOWN, f"{detail} Check the outcome with GET /v1/cluster.")
        advice = "Send it again with the same transaction id to learn the outcome."
        return Problem(problems.OUTCOME_UNKNOWN, f"{detail} {advice}")

    members = {"reason": error.reason}
    if error.reason in CUSTOM_REASONS:
        return Problem(_KINDS[error.reason], detail, members={**members, "as_of": 0})
    if error.reason in REFUSED_CHANGES:
        return Problem(problems.CHANGE_REFUSED, _sentence(f"Not done: {error.detail}"), members=members)
    return Problem(problems.NOT_DONE, detail, members=members)


def for_webhook(problem: Problem) -> Problem:
    detail = WEBHOOK_REJECTIONS.get(problem.members.get("reason", ""), problem.detail)
    return Problem(problem.kind, detail, members=problem.members, headers=problem.headers)


def unexpected(request_id: bytes, method: str, path: str) -> Problem:
    """Log the exception being handled and return a 500 problem."""
    id_text = request_id.decode("ascii")
    log.exception("request failed", request_id=id_text, method=method, path=redacted_target(path))
    detail = f"This is a bug in the node; see its log for the request id {id_text}."
    return Problem(problems.INTERNAL, detail)


def _sentence(text: str) -> str:
    """Capitalize the text and end it with exactly one period."""
    return text[:1].upper() + text[1:].removesuffix(".") + "."

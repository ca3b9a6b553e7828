"""Authenticates bearer tokens and executes commands within their sessions.

A token (``telegraft.impl.http.header_formats``) holds a session id and a secret, whose digest is in the replicated
state. A node looks up a new token with a linearizable read, so that a lagging node accepts a token that was just
issued. A session's user never changes, so the node caches it for ``token_cache_ttl_s``, then repeats the lookup and
records the use.

Every command names its session (``SessionService``), and the state machine rejects it if the session has ended. Stale
reads could miss the end of a session, so they are upgraded to linearizable reads. Only a download or an export that
began with one goes on from the local state (``read_locally``).
"""

import re
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from hmac import compare_digest
from typing import Any, cast

import msgspec

from telegraft.impl.api.error_mapping import rejection
from telegraft.impl.api.quotas import quota_key
from telegraft.impl.chat.commands import (
    Command,
    FindSession,
    FoundMessages,
    MayBackUp,
    MayOperate,
    QueryInSession,
    Rejected,
    Reply,
    Send,
    SendAsBot,
    Sessions,
    UseSession,
    Write,
    WriteInSession,
    is_write,
)
from telegraft.impl.chat.rules.accounts import USE_STEP_MS
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.service import ChatService, Outcome, execute_many, search
from telegraft.impl.http.header_formats import read_token
from telegraft.impl.http.problems import Problem, unauthenticated
from telegraft.impl.node import reasons
from telegraft.impl.node.service import Consistency, NodeStatus, NotDone, OutcomeUnknown
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

_BEARER = re.compile(rb"[Bb][Ee][Aa][Rr][Ee][Rr] +([\x21-\x7e]{1,200})")


class Caller(msgspec.Struct, frozen=True):
    """An authenticated user: the user id, and a chat service that runs commands in that user's login session."""

    user_id: int
    service: SessionService
    quota_key: int
    scope: str = ""  # of an API token; empty for a login
    only_chat: int = 0  # the chat to which an API token is restricted, if any


class Authenticator:
    """Authenticates bearer tokens on one node, and caches the results."""

    def __init__(self, service: ChatService, *, request_timeout_s: float, limits: Limits = DEFAULT_LIMITS) -> None:
        self._limits = limits
        self._service = service
        self._request_timeout_s = request_timeout_s
        self._cache: dict[bytes, tuple[Caller, float]] = {}  # header value -> caller, expiry on trio's clock

    async def authenticate(self, authorization: Sequence[bytes]) -> Caller:
        """Return the caller that the ``Authorization`` header identifies. Raises ``Problem`` (401) and ``NotDone``."""
        bearer = _BEARER.fullmatch(authorization[0]) if len(authorization) == 1 else None
        if bearer is None:
            raise unauthenticated("Send one header 'Authorization: Bearer <token>'; POST /v1/sessions creates a token.")

        value = authorization[0]
        caller = self.cached(authorization)
        if caller is not None:
            return caller

        caller = await self._authenticate(bearer[1].decode("ascii"))
        self._cache.pop(value, None)  # so that it becomes the newest entry
        self._cache[value] = caller, current_time() + self._limits.token_cache_ttl_s
        if len(self._cache) > self._limits.token_cache_size:
            oldest = next(iter(self._cache))
            del self._cache[oldest]
        assert len(self._cache) <= self._limits.token_cache_size, "the token cache is bounded"
        return caller

    async def authenticate_webhook(self, token: str) -> Caller:
        """Return the caller for the token in a webhook URL. URLs leak easily, so other kinds of token are rejected."""
        authorization = f"Bearer {token}".encode(errors="replace")
        if not _BEARER.fullmatch(authorization):
            raise _session_ended()
        caller = await self.authenticate([authorization])
        if caller.scope != "webhook":
            raise unauthenticated("This token is not a webhook's: create one with the scope webhook (POST /v1/tokens).")
        return caller

    def cached(self, authorization: Sequence[bytes]) -> Caller | None:
        """Return the cached caller for the values of ``Authorization``, or None if it is missing or expired."""
        caller, until = self._cache.get(authorization[0], (None, 0.0))
        return caller if until > current_time() and len(authorization) == 1 else None

    async def check_operator(
        self, caller: Caller | None, permission: type[MayOperate | MayBackUp], *, changes: bool
    ) -> None:
        """Raise ``Problem`` (401 or 403) unless the caller has the permission to view, change or copy the cluster.

        Anyone may while no administrator exists. This node may not know of the first administrator yet, and the leader
        accepts every forwarded change, so a change requires a linearizable check. A stale read suffices for viewing, as
        it does for other requests without a token.
        """
        status = self._service.status()
        if caller is None and status.membership == "waiting":
            if changes:  # reject at once, because the node may be a member by the time the body has arrived
                raise NotDone(
                    reasons.NO_PLACE, f"node {status.node_id} is waiting, not a member: ask a member of the cluster"
                )
            return  # a node that is waiting to join has no state to protect

        timeout_s = self._request_timeout_s
        if caller is not None:
            reply = await caller.service.execute(permission(caller.user_id), timeout_s=timeout_s)
        else:
            is_member = status.membership in ("voter", "learner")  # other nodes reject changes anyway
            must_be_current = status.needs_sessions or (changes and is_member)
            consistency: Consistency = "linearizable" if must_be_current else "stale"
            reply = await self._service.execute(permission(0), timeout_s=timeout_s, consistency=consistency)
        if isinstance(reply, Rejected):
            raise rejection(reply, None, permission)

    async def _authenticate(self, token: str) -> Caller:
        """Look up a token in the replicated state and return its caller. Raises ``Problem`` (401) if it is invalid."""
        try:
            session_id, secret = read_token(token)
        except ValueError:
            raise _session_ended() from None

        reply = await self._service.execute(FindSession(session_id), timeout_s=self._request_timeout_s)
        assert isinstance(reply, Sessions)
        session = reply.items[0] if reply.items else None
        if session is None or not compare_digest(session.secret, digest_of(secret)):
            raise _session_ended()

        if reply.time_ms - session.used_ms > USE_STEP_MS:
            # Record the use, so that the session does not expire as idle. A failure must not be reported as the outcome
            # of the caller's request, and the next lookup tries again.
            with suppress(NotDone, OutcomeUnknown):
                await self._service.execute(UseSession(session_id), timeout_s=self._request_timeout_s)

        service_type = WebhookService if session.scope == "webhook" else SessionService
        return Caller(
            user_id=session.user_id,
            service=service_type(self._service, session.session_id),
            quota_key=quota_key(session.user_id, has_token=True),
            scope=session.scope,
            only_chat=session.only_chat,
        )


def _session_ended() -> Problem:
    """Return the 401 problem, which is the same for an invalid token and an ended session."""
    return rejection(Rejected("session-ended", 0), None)


class SessionService:
    """Wraps the chat service to tag every command with a login session, so that it fails once the session ends."""

    def __init__(self, service: ChatService, session_id: int) -> None:
        self.session_id = session_id
        self._service = service

    def execute(
        self, command: Command, *, timeout_s: float, consistency: Consistency = "linearizable"
    ) -> Coroutine[Any, Any, Reply]:
        if consistency == "stale":  # an older state may not know that the session has ended
            consistency = "linearizable"
        return self._service.execute(self._wrap(command), timeout_s=timeout_s, consistency=consistency)

    async def execute_many(self, commands: Sequence[Write], *, timeout_s: float) -> Sequence[Outcome]:
        wrapped = cast("list[Write]", list(map(self._wrap, commands)))
        return await execute_many(self._service, wrapped, timeout_s=timeout_s)

    async def search(self, question: SearchQuery, *, timeout_s: float) -> FoundMessages:
        return await search(self._service, question, timeout_s=timeout_s)

    def status(self) -> NodeStatus:
        return self._service.status()

    def _wrap(self, command: Any) -> Command:
        """Put a command that has no session into this one."""
        wrapper = WriteInSession if is_write(command) else QueryInSession
        return wrapper(self.session_id, command)


class WebhookService(SessionService):
    """Posts the texts of a webhook's token as a bot, by whichever route they arrive."""

    def _wrap(self, command: Any) -> Command:
        if isinstance(command, Send):
            command = SendAsBot(command.actor, command.chat_id, command.txn_id, command.text)
        return super()._wrap(command)


async def read_locally(service: ChatService, query: Command, *, timeout_s: float) -> Reply:
    """Answer a query, and check its session, from this node's state. The request must have confirmed that state."""
    if isinstance(service, SessionService):
        query = service._wrap(query)
        service = service._service
    return await service.execute(query, timeout_s=timeout_s, consistency="stale")


def session_id_of(service: ChatService) -> int:
    """Return the id of the session that a service is bound to, or 0 for none."""
    return service.session_id if isinstance(service, SessionService) else 0

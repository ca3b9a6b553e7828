"""Account endpoints: registration, login, tokens, passwords and administrators.

Passwords and secrets are hashed here; the replicated state sees only hashes. A wrong username and a wrong password get
the same response after the same delay. Each node rate-limits attempts per account and per address.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from impl.api import error_mapping, schemas
from impl.api.auth.common_passwords import pieces_of
from impl.api.auth.passwords import Passwords
from impl.api.auth.sessions import SessionService
from impl.api.pagination import cut
from impl.api.parameters import Caller, ChatId, ClientAddress, HeaderTxnId, PageOfList, SessionId, UserId
from impl.api.rate_limiter import RateLimiter
from impl.api.routing import operation
from impl.chat import commands
from impl.chat.secrets import digest_of, new_secret
from impl.chat.service import ChatService
from impl.http import problems
from impl.http.limits import ATTEMPTS_OF_ACCOUNT, ATTEMPTS_OF_ADDRESS
from impl.http.problems import Problem
from impl.http.wire import token_of
from impl.node.service import Consistency


class Guards(NamedTuple):
    """A node's password hasher and login rate limiters."""

    passwords: Passwords
    of_account: RateLimiter
    of_address: RateLimiter

    @classmethod
    def new(cls) -> Guards:
        return cls(Passwords(), RateLimiter(*ATTEMPTS_OF_ACCOUNT), RateLimiter(*ATTEMPTS_OF_ADDRESS))


class AccountEndpoints:
    """The account endpoints, bound to a chat service."""

    def __init__(
        self, service: ChatService, guards: Guards, *, request_timeout_s: float, make_id: Callable[[], str]
    ) -> None:
        self._service = service
        self._guards = guards
        self._request_timeout_s = request_timeout_s
        self._make_id = make_id

    @operation(
        "POST",
        "/v1/users",
        status=201,
        problems=(problems.USERNAME_TAKEN, problems.REGISTRATION_CLOSED, problems.TOO_MANY_ATTEMPTS),
    )
    async def create_user(self, address: ClientAddress, txn_id: HeaderTxnId, body: schemas.NewUser) -> schemas.User:
        """Create a user."""
        txn_id = txn_id or self._make_id()
        command: commands.CreateUser | commands.Register = commands.CreateUser(txn_id, body.username)
        if body.password is not None:
            self._guards.of_address.count(address)
            refuse_common(body.password, "password", body.username)
            hashed = await self._guards.passwords.hashed(body.password)
            command = commands.Register(txn_id, body.username, hashed)
        try:
            reply = await self._execute(command)
        except Problem as refusal:
            if body.password is None and refusal.kind == problems.UNAUTHENTICATED:
                refusal.detail = "This cluster requires login. Log in first, or send a password to create an account."
            raise
        assert isinstance(reply, commands.UserCreated)
        return schemas.User(user_id=str(reply.user_id), username=body.username, as_of=reply.as_of)

    @operation(
        "POST",
        "/v1/sessions",
        status=201,
        problems=(problems.WRONG_CREDENTIALS, problems.TOO_MANY_ATTEMPTS, problems.NOT_DONE),
        is_public=True,  # a client may still send the token of an ended session
    )
    async def log_in(self, address: ClientAddress, body: schemas.NewSession) -> schemas.SessionOpened:
        """Log in: open a session and return its token."""
        self._guards.of_address.count(address)
        self._guards.of_account.count(body.username)
        found = await self._service.execute(commands.FindAccount(body.username), timeout_s=self._request_timeout_s)
        account = found if isinstance(found, commands.Account) else commands.Account(0, "")
        if not await self._guards.passwords.is_right(body.password, account.password):
            raise wrong("The name or the password is wrong.")
        secret = new_secret()
        opened = await self._execute(commands.LogIn(account.user_id, account.password, digest_of(secret), body.label))
        assert isinstance(opened, commands.SessionOpened)
        self._guards.of_account.forgive(body.username)
        return _shown(opened, secret, account.user_id)

    @operation("POST", "/v1/tokens", status=201, problems=(problems.TOO_MANY_TOKENS, problems.UNKNOWN_CHAT))
    async def make_token(self, actor: Caller, body: schemas.NewToken) -> schemas.SessionOpened:
        """Create an API token with a subset of the caller's permissions."""
        only_chat = 0 if body.chat_id is None else schemas.parse_id(body.chat_id)
        if only_chat is None:
            raise problems.unknown_chat(str(body.chat_id))
        secret = new_secret()
        command = commands.MakeToken(
            actor,
            digest_of(secret),
            body.label,
            may_write=body.scope == "write",
            only_chat=only_chat,
            lasts_ms=(body.lasts_s or 0) * 1000,
        )
        opened = await self._execute(command)
        assert isinstance(opened, commands.SessionOpened)
        return _shown(opened, secret, actor)

    @operation("GET", "/v1/sessions", problems=(problems.NOT_DONE,))
    async def sessions(self, actor: Caller, page: PageOfList) -> schemas.SessionList | schemas.SessionPage:
        """List the caller's sessions and API tokens."""
        reply = await self._execute(commands.ListSessions(actor))
        assert isinstance(reply, commands.Sessions)
        shown, following = cut(reply.items, page, lambda session: session.session_id)
        this = self._service.session_id if isinstance(self._service, SessionService) else 0
        items = tuple(
            schemas.SessionItem(
                session_id=str(session.session_id),
                label=session.label,
                is_this=session.session_id == this,
                idle_s=(reply.time_ms - session.used_ms) // 1000,
                scope=session.scope or "all",
                chat_id=str(session.only_chat) if session.only_chat else None,
                ends_in_s=(session.ends_ms - reply.time_ms) // 1000 if session.ends_ms else None,
            )
            for session in shown
        )
        if page is None:
            return schemas.SessionList(items=items)
        return schemas.SessionPage(items=items, next=str(following) if following else None)

    @operation("DELETE", "/v1/sessions/{session}")
    async def end_session(self, actor: Caller, session_id: SessionId) -> schemas.Done:
        """End one of the caller's sessions, or revoke an API token."""
        await self._execute(commands.EndSession(actor, session_id))
        return schemas.Done()

    @operation("DELETE", "/v1/sessions")
    async def end_other_sessions(self, actor: Caller) -> schemas.Done:
        """End all of the caller's other sessions and revoke the caller's API tokens."""
        await self._execute(commands.EndOtherSessions(actor))
        return schemas.Done()

    @operation(
        "PUT",
        "/v1/users/me/password",
        problems=(problems.WRONG_CREDENTIALS, problems.PASSWORD_CHANGED, problems.TOO_MANY_ATTEMPTS),
    )
    async def set_password(self, actor: Caller, body: schemas.NewPassword) -> schemas.Done:
        """Set or change the caller's password."""
        username, before = await self._check_again(actor, body.old)
        refuse_common(body.new, "new", username)
        hashed = await self._guards.passwords.hashed(body.new)
        await self._execute(commands.SetPassword(actor, before, hashed))
        return schemas.Done()

    async def _check_again(self, actor: int, password: str) -> tuple[str, str]:
        """Verify the caller's password and return the username and hash (empty if none is set). Raises ``Problem``."""
        self._guards.of_account.count(str(actor))
        reply = await self._execute(commands.LookUpUsers(actor, (actor,)))
        assert isinstance(reply, commands.Users)
        if not reply.items:
            raise problems.no_such_user(str(actor))
        username = reply.items[0].username
        account = await self._execute(commands.FindAccount(username))
        assert isinstance(account, commands.Account)
        if account.password and not await self._guards.passwords.is_right(password, account.password):
            raise wrong("The current password is wrong.")
        return username, account.password

    @operation(
        "PUT",
        "/v1/users/me/closed",
        problems=(
            problems.WRONG_CREDENTIALS,
            problems.PASSWORD_CHANGED,
            problems.LAST_ADMINISTRATOR,
            problems.TOO_MANY_ATTEMPTS,
        ),
    )
    async def close_own_account(self, actor: Caller, body: schemas.ClosedAccount) -> schemas.Done:
        """Permanently close the caller's account. Messages are kept, and the username cannot be reused."""
        _, checked = await self._check_again(actor, body.password)
        await self._execute(commands.CloseAccount(actor, actor, checked))
        return schemas.Done()

    @operation(
        "PUT",
        "/v1/users/{user}/closed",
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.LAST_ADMINISTRATOR, problems.PASSWORD_CHANGED),
    )
    async def close_account(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Close another user's account. Administrators only."""
        await self._execute(commands.CloseAccount(actor, user_id, ""))
        return schemas.Done()

    @operation("DELETE", "/v1/users/me/messages")
    async def forget_own_messages(self, actor: Caller) -> schemas.Done:
        """Erase the text of all of the caller's messages, in all chats."""
        await self._in_parts(lambda after: commands.ForgetTexts(actor, actor, after))
        return schemas.Done()

    @operation("DELETE", "/v1/users/{user}/messages", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def forget_messages(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Erase the text of all of a user's messages, even if the account is closed. Administrators only."""
        await self._in_parts(lambda after: commands.ForgetTexts(actor, user_id, after))
        return schemas.Done()

    @operation("DELETE", "/v1/chats/{chat}", problems=(problems.NOT_ALLOWED,))
    async def delete_chat(self, actor: Caller, chat: ChatId) -> schemas.Done:
        """Delete a chat and its messages. Owner and administrators only."""
        await self._in_parts(lambda _: commands.DeleteChat(actor, chat))
        return schemas.Done()

    async def _in_parts(self, part: Callable[[int], commands.Command]) -> None:
        """Execute an incremental command repeatedly until it completes."""
        reply = await self._execute(part(0))
        while isinstance(reply, commands.DoneInPart):
            reply = await self._execute(part(reply.next))

    @operation("PUT", "/v1/users/{user}/password", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def reset_password(self, actor: Caller, user_id: UserId, body: schemas.AnotherPassword) -> schemas.Done:
        """Reset a user's password. Administrators only."""
        refuse_common(body.new, "new")
        hashed = await self._guards.passwords.hashed(body.new)
        await self._execute(commands.ResetPassword(actor, user_id, hashed))
        return schemas.Done()

    @operation("PUT", "/v1/administrators/{user}", problems=(problems.NOT_AN_ADMINISTRATOR, problems.NO_PASSWORD))
    async def add_administrator(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Make a user an administrator. Once an administrator exists, all users must log in."""
        await self._execute(commands.SetAdministrator(actor, user_id, True))
        return schemas.Done()

    @operation(
        "DELETE",
        "/v1/administrators/{user}",
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.LAST_ADMINISTRATOR),
    )
    async def remove_administrator(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Revoke a user's administrator role."""
        await self._execute(commands.SetAdministrator(actor, user_id, False))
        return schemas.Done()

    @operation("PUT", "/v1/registration/closed", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def close_registration(self, actor: Caller) -> schemas.Done:
        """Close registration, so that only administrators can create users. Administrators only."""
        await self._execute(commands.SetRegistration(actor, False))
        return schemas.Done()

    @operation("DELETE", "/v1/registration/closed", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def open_registration(self, actor: Caller) -> schemas.Done:
        """Reopen registration to everyone. Administrators only."""
        await self._execute(commands.SetRegistration(actor, True))
        return schemas.Done()

    @operation("POST", "/v1/administrators", problems=(problems.WRONG_CLAIM, problems.TOO_MANY_ATTEMPTS))
    async def claim_administration(self, actor: Caller, body: schemas.Claim) -> schemas.Done:
        """Become the first administrator of a new cluster."""
        self._guards.of_account.count(str(actor))
        await self._execute(commands.ClaimAdministration(actor, digest_of(body.claim)))
        return schemas.Done()

    async def _execute(self, command: commands.Command, consistency: Consistency = "linearizable") -> commands.Reply:
        """Execute a command and return the reply. Raises ``Problem`` for a rejection."""
        reply = await self._service.execute(command, timeout_s=self._request_timeout_s, consistency=consistency)
        return error_mapping.accepted(command, reply)


def _shown(opened: commands.SessionOpened, secret: str, user_id: int) -> schemas.SessionOpened:
    """Build the response that contains a new token. The token cannot be retrieved later."""
    session_id = opened.session_id
    return schemas.SessionOpened(token=token_of(session_id, secret), session_id=str(session_id), user_id=str(user_id))


def refuse_common(password: str, field: str, *names: str) -> None:
    """Raise ``Problem`` (422) if the password is easy to guess."""
    pieces = pieces_of(password, "telegraft", *names)
    if pieces:
        made_of = " and ".join(repr(piece) for piece in dict.fromkeys(pieces))
        raise problems.invalid([(field, f"this password is easy to guess: it is made of {made_of}")])


def wrong(detail: str) -> Problem:
    return Problem(problems.WRONG_CREDENTIALS, detail)

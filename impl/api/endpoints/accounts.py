"""The operations of accounts: registering, logging in and out, passwords, administrators.

Theory of operation
-------------------
Passwords are hashed and checked here, and secrets are made here; the replicated state gets only hashes. A log-in does
not reveal whether a user exists: a wrong name and a wrong password get the same answer, after the same time. Each node
limits the number of attempts for each account and each address.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from impl.api import error_mapping, schemas
from impl.api.auth.common_passwords import pieces_of
from impl.api.auth.passwords import Passwords
from impl.api.auth.sessions import WithinSession
from impl.api.pagination import cut
from impl.api.parameters import Caller, ChatId, ClientAddress, HeaderTxnId, PageOfList, SessionId, UserId
from impl.api.rate_limiter import Attempts
from impl.api.routing import operation
from impl.chat import commands
from impl.chat.secrets import digest_of, new_secret
from impl.chat.service import ChatService
from impl.http import problems
from impl.http.limits import ATTEMPTS_OF_ACCOUNT, ATTEMPTS_OF_ADDRESS
from impl.http.problems import Problem
from impl.http.tokens import token_of
from impl.node.service import Consistency


class Guards(NamedTuple):
    """The hashing of passwords and the limits on attempts, shared by all clients of one node."""

    passwords: Passwords
    of_account: Attempts
    of_address: Attempts

    @classmethod
    def new(cls) -> Guards:
        return cls(Passwords(), Attempts(*ATTEMPTS_OF_ACCOUNT), Attempts(*ATTEMPTS_OF_ADDRESS))


class AccountEndpoints:
    """The operations, bound to one chat service."""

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
                refusal.detail = "Log in first, or send a password, too, to create an account: everybody logs in here."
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
        """Log in: open a session, and get its token."""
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
        """Make a token for a program, which may do a part of what the caller may."""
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
        """List the caller's sessions, and its tokens for programs."""
        reply = await self._execute(commands.ListSessions(actor))
        assert isinstance(reply, commands.Sessions)
        shown, following = cut(reply.items, page, lambda session: session.session_id)
        this = self._service.session_id if isinstance(self._service, WithinSession) else 0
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
        """Log out, here or elsewhere: end one of the caller's sessions."""
        await self._execute(commands.EndSession(actor, session_id))
        return schemas.Done()

    @operation("DELETE", "/v1/sessions")
    async def end_other_sessions(self, actor: Caller) -> schemas.Done:
        """End all of the caller's sessions but the one of this request, and its tokens for programs."""
        await self._execute(commands.EndOtherSessions(actor))
        return schemas.Done()

    @operation(
        "PUT",
        "/v1/users/me/password",
        problems=(problems.WRONG_CREDENTIALS, problems.PASSWORD_CHANGED, problems.TOO_MANY_ATTEMPTS),
    )
    async def set_password(self, actor: Caller, body: schemas.NewPassword) -> schemas.Done:
        """Change the caller's password, or set the first."""
        username, before = await self._check_again(actor, body.old)
        refuse_common(body.new, "new", username)
        hashed = await self._guards.passwords.hashed(body.new)
        await self._execute(commands.SetPassword(actor, before, hashed))
        return schemas.Done()

    async def _check_again(self, actor: int, password: str) -> tuple[str, str]:
        """Check the caller's password. Returns its name and the hash, which is empty for a user without a password.
        Raises ``Problem``."""
        self._guards.of_account.count(str(actor))
        reply = await self._execute(commands.LookUpUsers(actor, (actor,)))
        assert isinstance(reply, commands.Users)
        if not reply.items:
            raise problems.no_such_user(str(actor))
        username = reply.items[0].username
        account = await self._execute(commands.FindAccount(username))
        assert isinstance(account, commands.Account)
        if account.password and not await self._guards.passwords.is_right(password, account.password):
            raise wrong("The caller's password is another one.")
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
        """Close the caller's account, for good. Its messages stay, and nobody gets its name again."""
        _, checked = await self._check_again(actor, body.password)
        await self._execute(commands.CloseAccount(actor, actor, checked))
        return schemas.Done()

    @operation(
        "PUT",
        "/v1/users/{user}/closed",
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.LAST_ADMINISTRATOR, problems.PASSWORD_CHANGED),
    )
    async def close_account(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Close the account of another user. For administrators."""
        await self._execute(commands.CloseAccount(actor, user_id, ""))
        return schemas.Done()

    @operation("DELETE", "/v1/users/me/messages")
    async def forget_own_messages(self, actor: Caller) -> schemas.Done:
        """Delete the texts of all messages that the caller has written, in all chats."""
        await self._in_parts(lambda after: commands.ForgetTexts(actor, actor, after))
        return schemas.Done()

    @operation("DELETE", "/v1/users/{user}/messages", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def forget_messages(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Delete the texts of all messages that a user has written, whose account may be closed. For administrators."""
        await self._in_parts(lambda after: commands.ForgetTexts(actor, user_id, after))
        return schemas.Done()

    @operation("DELETE", "/v1/chats/{chat}", problems=(problems.NOT_ALLOWED,))
    async def delete_chat(self, actor: Caller, chat: ChatId) -> schemas.Done:
        """Delete a chat, with all that was said there. For its owner, and for administrators."""
        await self._in_parts(lambda _: commands.DeleteChat(actor, chat))
        return schemas.Done()

    async def _in_parts(self, part: Callable[[int], commands.Command]) -> None:
        """Execute one part after the other, until nothing is left."""
        reply = await self._execute(part(0))
        while isinstance(reply, commands.DoneInPart):
            reply = await self._execute(part(reply.next))

    @operation("PUT", "/v1/users/{user}/password", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def reset_password(self, actor: Caller, user_id: UserId, body: schemas.AnotherPassword) -> schemas.Done:
        """Set a new password for a user who has forgotten the old one. For administrators."""
        refuse_common(body.new, "new")
        hashed = await self._guards.passwords.hashed(body.new)
        await self._execute(commands.ResetPassword(actor, user_id, hashed))
        return schemas.Done()

    @operation("PUT", "/v1/administrators/{user}", problems=(problems.NOT_AN_ADMINISTRATOR, problems.NO_PASSWORD))
    async def add_administrator(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Make a user an administrator. From the first one on, everybody has to log in."""
        await self._execute(commands.SetAdministrator(actor, user_id, True))
        return schemas.Done()

    @operation(
        "DELETE",
        "/v1/administrators/{user}",
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.LAST_ADMINISTRATOR),
    )
    async def remove_administrator(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Let a user be an administrator no more."""
        await self._execute(commands.SetAdministrator(actor, user_id, False))
        return schemas.Done()

    @operation("PUT", "/v1/registration/closed", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def close_registration(self, actor: Caller) -> schemas.Done:
        """Let only administrators register users from now on. For administrators."""
        await self._execute(commands.SetRegistration(actor, False))
        return schemas.Done()

    @operation("DELETE", "/v1/registration/closed", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def open_registration(self, actor: Caller) -> schemas.Done:
        """Let everybody register again. For administrators."""
        await self._execute(commands.SetRegistration(actor, True))
        return schemas.Done()

    @operation("POST", "/v1/administrators", problems=(problems.WRONG_CLAIM, problems.TOO_MANY_ATTEMPTS))
    async def claim_administration(self, actor: Caller, body: schemas.Claim) -> schemas.Done:
        """Become the first administrator of a new group."""
        self._guards.of_account.count(str(actor))
        await self._execute(commands.ClaimAdministration(actor, digest_of(body.claim)))
        return schemas.Done()

    async def _execute(self, command: commands.Command, consistency: Consistency = "linearizable") -> commands.Reply:
        """The reply. Raises ``Problem`` for a rejection."""
        reply = await self._service.execute(command, timeout_s=self._request_timeout_s, consistency=consistency)
        return error_mapping.accepted(command, reply)


def _shown(opened: commands.SessionOpened, secret: str, user_id: int) -> schemas.SessionOpened:
    """The answer with a new token, which is shown only once."""
    session_id = opened.session_id
    return schemas.SessionOpened(token=token_of(session_id, secret), session_id=str(session_id), user_id=str(user_id))


def refuse_common(password: str, field: str, *names: str) -> None:
    """Raises ``Problem`` (422) for a password that is easy to guess."""
    pieces = pieces_of(password, "telegraft", *names)
    if pieces:
        made_of = " and ".join(repr(piece) for piece in dict.fromkeys(pieces))
        raise problems.invalid([(field, f"this password is easy to guess: it is made of {made_of}")])


def wrong(detail: str) -> Problem:
    return Problem(problems.WRONG_CREDENTIALS, detail)

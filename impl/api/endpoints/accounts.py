"""Account endpoints: registration, login, tokens, passwords and administrators.

Passwords and secrets are hashed here; the replicated state sees only hashes. A wrong username and a wrong password get
the same response after the same delay. Each node rate-limits attempts per account and per address.
"""

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.auth.password_strength import guessable_pieces
from telegraft.impl.api.auth.sessions import session_id_of
from telegraft.impl.api.endpoints.base import EndpointGroup, cut
from telegraft.impl.api.parameters import Caller, ChatId, ClientAddress, HeaderTxnId, ListPage, SessionId, UserId
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.chat.rules.accounts import RESET_CODE_MS
from telegraft.impl.chat.secrets import digest_of, new_secret
from telegraft.impl.http import problems
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.http.problems import Problem


class AccountEndpoints(EndpointGroup):
    @Operation(
        "POST",
        "/v1/users",
        status=201,
        problems=(
            problems.USERNAME_TAKEN,
            problems.REGISTRATION_CLOSED,
            problems.INVALID_JOIN_LINK,
            problems.TOO_MANY_ATTEMPTS,
        ),
    )
    async def create_user(self, address: ClientAddress, txn_id: HeaderTxnId, body: schemas.NewUser) -> schemas.User:
        """Create a user."""
        if body.join_secret is not None and body.password is None:
            raise problems.invalid([("password", "is required with join_secret")])

        command: commands.Write = commands.CreateUser(txn_id, body.username)
        # A request with neither a password nor a session is not counted, because it can succeed only in a cluster that
        # trusts every caller.
        if body.password is not None or session_id_of(self._service):
            self._context.address_logins.count(address)
        if body.password is not None:
            reject_weak_password(body.password, "password", body.username)
            command = await self._registration(txn_id, body.username, body.password, body.join_secret)

        try:
            reply = await self._execute(command, commands.UserCreated)
        except Problem as problem:
            if body.password is None and problem.kind == problems.UNAUTHENTICATED:
                problem.detail = "This cluster requires login. Log in first, or send a password to create an account."
            raise
        return schemas.User(user_id=str(reply.user_id), username=body.username, as_of=reply.as_of)

    async def _registration(
        self, txn_id: str, username: str, password: str, join_secret: str | None
    ) -> commands.Register | commands.RegisterByLink:
        """Hash the password, and return the command that registers the user."""
        if join_secret is None:
            return commands.Register(txn_id, username, await self._context.passwords.hashed(password))

        digest = digest_of(join_secret)
        try:
            await self._run(commands.FindJoinLink(digest))
        except Problem as problem:
            if problem.kind != problems.INVALID_JOIN_LINK:
                raise
            # An invalid link stays invalid, so the command can only fetch the stored response to an earlier attempt.
            # That needs no hash.
            return commands.RegisterByLink(txn_id, username, "", digest)
        return commands.RegisterByLink(txn_id, username, await self._context.passwords.hashed(password), digest)

    @Operation(
        "POST",
        "/v1/sessions",
        status=201,
        problems=(problems.WRONG_CREDENTIALS, problems.PASSWORD_CHANGED, problems.TOO_MANY_ATTEMPTS, problems.NOT_DONE),
        is_public=True,  # a client may still send the token of an ended session
    )
    async def log_in(self, address: ClientAddress, body: schemas.NewSession) -> schemas.SessionOpened:
        """Log in: open a session and return its token."""
        self._context.address_logins.count(address)
        self._context.account_logins.count(body.username)

        account = await self._service.execute(commands.FindAccount(body.username), timeout_s=self._request_timeout_s)
        if not isinstance(account, commands.Account):
            account = commands.Account(0, "")  # verify anyway, so that the delay does not reveal an unknown name
        if not await self._context.passwords.is_right(body.password, account.password):
            raise Problem(problems.WRONG_CREDENTIALS, "The username or password is wrong.")

        secret = new_secret(self._context.environment.entropy)
        command = commands.LogIn(account.user_id, account.password, digest_of(secret), body.label)
        opened = await self._execute(command, commands.SessionOpened)
        self._context.account_logins.reset(body.username)
        return _token_response(opened, secret, account.user_id)

    @Operation(
        "POST",
        "/v1/tokens",
        status=201,
        problems=(problems.TOO_MANY_TOKENS, problems.UNKNOWN_CHAT, problems.NOT_AN_ADMINISTRATOR),
    )
    async def make_token(self, actor: Caller, body: schemas.NewToken) -> schemas.SessionOpened:
        """Create an API token with a subset of the caller's permissions, or the token of an incoming webhook."""
        if body.scope == "webhook" and body.chat_id is None:
            raise problems.invalid([("chat_id", "a webhook needs the id of the chat to which it posts")])
        if body.scope == "backup" and body.chat_id is not None:
            raise problems.invalid([("chat_id", "a backup holds all chats, so its token cannot be restricted to one")])
        only_chat = 0 if body.chat_id is None else schemas.parse_id(body.chat_id)
        if only_chat is None:
            raise problems.unknown_chat(str(body.chat_id))

        secret = new_secret(self._context.environment.entropy)
        command = commands.MakeToken(
            actor,
            digest_of(secret),
            body.label,
            may_write=body.scope == "write",
            only_chat=only_chat,
            lasts_ms=(body.lasts_s or 0) * 1000,
            scope=body.scope if body.scope in commands.NARROW_SCOPES else "",
        )
        opened = await self._execute(command, commands.SessionOpened)
        return _token_response(opened, secret, actor)

    @Operation("GET", "/v1/sessions", problems=(problems.NOT_DONE,))
    async def sessions(self, actor: Caller, page: ListPage) -> schemas.SessionList | schemas.SessionPage:
        """List the caller's sessions and API tokens."""
        reply = await self._execute(commands.ListSessions(actor), commands.Sessions)
        sessions, cursor = cut(reply.items, page, lambda session: session.session_id)
        current_id = session_id_of(self._service)
        items = tuple(schemas.session_item(session, reply.time_ms, current_id) for session in sessions)
        if page is None:
            return schemas.SessionList(items=items)
        return schemas.SessionPage(items=items, next=str(cursor) if cursor else None)

    @Operation("DELETE", "/v1/sessions/{session}", cost=costs.REVOCATION)
    async def end_session(self, actor: Caller, session_id: SessionId) -> schemas.Done:
        """End one of the caller's sessions, or revoke an API token."""
        return await self._done(commands.EndSession(actor, session_id))

    @Operation("DELETE", "/v1/sessions", cost=costs.REVOCATION)
    async def end_other_sessions(self, actor: Caller) -> schemas.Done:
        """End the caller's other sessions and API tokens, and the reset codes and join links that the caller issued."""
        return await self._done(commands.EndOtherSessions(actor))

    @Operation(
        "PUT",
        "/v1/users/me/password",
        problems=(problems.WRONG_CREDENTIALS, problems.PASSWORD_CHANGED, problems.TOO_MANY_ATTEMPTS),
        cost=costs.REVOCATION,
    )
    async def set_password(self, actor: Caller, body: schemas.NewPassword) -> schemas.Done:
        """Set or change the caller's password. This ends all that `DELETE /v1/sessions` ends."""
        username, old_hash = await self._reauthenticate(actor, body.old)
        reject_weak_password(body.new, "new", username)
        hashed = await self._context.passwords.hashed(body.new)
        return await self._done(commands.SetPassword(actor, old_hash, hashed))

    async def _reauthenticate(self, actor: int, password: str) -> tuple[str, str]:
        """Verify the caller's password and return the username and hash (empty if none is set). Raises ``Problem``."""
        reply = await self._execute(commands.LookUpUsers(actor, (actor,)), commands.Users)
        if not reply.items:
            raise problems.no_such_user(str(actor))

        username = reply.items[0].username
        account = await self._execute(commands.FindAccount(username), commands.Account)

        # The attempt is counted after the lookups, which reject API tokens and ended sessions, so that those cannot use
        # up the owner's attempts. It is counted before the verification, so that concurrent guesses are limited too.
        self._context.account_logins.count(actor)  # as a string, the id could be another account's name
        if account.password and not await self._context.passwords.is_right(password, account.password):
            raise Problem(problems.WRONG_CREDENTIALS, "The current password is wrong.")
        return username, account.password

    @Operation(
        "PUT",
        "/v1/users/me/closed",
        problems=(
            problems.WRONG_CREDENTIALS,
            problems.PASSWORD_CHANGED,
            problems.LAST_ADMINISTRATOR,
            problems.TOO_MANY_ATTEMPTS,
        ),
        cost=costs.JOB,
    )
    async def close_own_account(self, actor: Caller, body: schemas.ClosedAccount) -> schemas.Done:
        """Permanently close the caller's account. Messages are kept, and the username cannot be reused."""
        _, password_hash = await self._reauthenticate(actor, body.password)
        return await self._done(commands.CloseAccount(actor, actor, password_hash))

    @Operation(
        "PUT",
        "/v1/users/{user}/closed",
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.LAST_ADMINISTRATOR, problems.PASSWORD_CHANGED),
        cost=costs.JOB,
    )
    async def close_account(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Close another user's account, with the effects of a removal from each of its chats. Administrators only."""
        return await self._done(commands.CloseAccount(actor, user_id, ""))

    @Operation("DELETE", "/v1/users/me/messages", cost=costs.JOB)
    async def forget_own_messages(self, actor: Caller) -> schemas.Done:
        """Erase the text of all of the caller's messages, in all chats."""
        return await self._done(commands.ForgetTexts(actor, actor, 0))

    @Operation("DELETE", "/v1/users/{user}/messages", problems=(problems.NOT_AN_ADMINISTRATOR,), cost=costs.JOB)
    async def forget_messages(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Erase the text of all of a user's messages, even if the account is closed. Administrators only."""
        return await self._done(commands.ForgetTexts(actor, user_id, 0))

    @Operation("DELETE", "/v1/chats/{chat}", problems=(problems.NOT_ALLOWED,), cost=costs.JOB)
    async def delete_chat(self, actor: Caller, chat: ChatId) -> schemas.Done:
        """Delete a chat and its messages. Owner and administrators only."""
        return await self._done(commands.DeleteChat(actor, chat))

    @Operation("PUT", "/v1/users/{user}/password", problems=(problems.NOT_AN_ADMINISTRATOR, problems.TOO_MANY_ATTEMPTS))
    async def reset_password(
        self, actor: Caller, address: ClientAddress, user_id: UserId, body: schemas.AnotherPassword
    ) -> schemas.Done:
        """Reset a user's password, and end the user's sessions, tokens, issued codes and links. Administrators only."""
        self._context.address_logins.count(address)  # the hash is computed before the caller is authorized
        # If the lookup is rejected, so is the command below, which gives the reason.
        lookup = commands.LookUpUsers(actor, (user_id,))
        reply = await self._service.execute(lookup, timeout_s=self._request_timeout_s)
        users = reply.items if isinstance(reply, commands.Users) else ()
        reject_weak_password(body.new, "new", *(user.username for user in users))
        hashed = await self._context.passwords.hashed(body.new)
        return await self._done(commands.ResetPassword(actor, user_id, hashed))

    @Operation("POST", "/v1/users/{user}/password-reset", status=201, problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def issue_reset_code(self, actor: Caller, user_id: UserId) -> schemas.ResetCode:
        """Issue a one-time code with which a user sets a new password. Administrators only."""
        code = new_secret(self._context.environment.entropy)
        expires_at = schemas.timestamp(self._context.now_ms() + RESET_CODE_MS)
        await self._run(commands.IssueResetCode(actor, user_id, digest_of(code)))
        return schemas.ResetCode(code=code, expires_at=expires_at)

    @Operation(
        "POST",
        "/v1/password-resets",
        problems=(problems.WRONG_RESET_CODE, problems.TOO_MANY_ATTEMPTS),
        is_public=True,
    )
    async def redeem_reset_code(self, address: ClientAddress, body: schemas.PasswordReset) -> schemas.Done:
        """Set a new password with a reset code, and end the user's sessions, tokens, issued codes and links."""
        self._context.address_logins.count(address)
        self._context.account_logins.count(body.username)
        reject_weak_password(body.password, "password", body.username)
        hashed = await self._context.passwords.hashed(body.password)
        await self._run(commands.RedeemResetCode(body.username, digest_of(body.code.strip()), hashed))
        self._context.account_logins.reset(body.username)
        return schemas.Done()

    @Operation("PUT", "/v1/administrators/{user}", problems=(problems.NOT_AN_ADMINISTRATOR, problems.NO_PASSWORD))
    async def add_administrator(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Make a user an administrator. Once an administrator exists, all users must log in."""
        return await self._done(commands.SetAdministrator(actor, user_id, True))

    @Operation(
        "DELETE",
        "/v1/administrators/{user}",
        problems=(problems.NOT_AN_ADMINISTRATOR, problems.LAST_ADMINISTRATOR),
    )
    async def remove_administrator(self, actor: Caller, user_id: UserId) -> schemas.Done:
        """Revoke a user's administrator role."""
        return await self._done(commands.SetAdministrator(actor, user_id, False))

    @Operation("GET", "/v1/registration", problems=(problems.NOT_DONE,), is_public=True)
    async def registration(self) -> schemas.Registration:
        """Get whether anyone may register."""
        reply = await self._execute(commands.FindRegistration(), commands.Registration)
        return schemas.Registration(open=reply.open)

    @Operation("PUT", "/v1/registration/closed", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def close_registration(self, actor: Caller) -> schemas.Done:
        """Close registration, so that a new user needs a join link or an administrator. Administrators only."""
        return await self._done(commands.SetRegistration(actor, False))

    @Operation("DELETE", "/v1/registration/closed", problems=(problems.NOT_AN_ADMINISTRATOR,))
    async def open_registration(self, actor: Caller) -> schemas.Done:
        """Open registration to everyone. Administrators only."""
        return await self._done(commands.SetRegistration(actor, True))

    @Operation("POST", "/v1/administrators", problems=(problems.WRONG_CLAIM, problems.TOO_MANY_ATTEMPTS))
    async def claim_administration(self, actor: Caller, body: schemas.Claim) -> schemas.Done:
        """Become an administrator with the contents of a node's claim file."""
        # One command both authorizes the caller and compares the secret. So the attempt is counted in advance, which
        # limits concurrent guesses too, and is refunded if the caller was rejected before the comparison.
        attempts = self._context.claim_attempts
        attempts.count(actor)
        try:
            return await self._done(commands.ClaimAdministration(actor, digest_of(body.claim)))
        except Problem as problem:
            if problem.kind in (problems.OUT_OF_SCOPE, problems.UNAUTHENTICATED):
                attempts.take(actor, -1, on_credit=True)
            raise


def _token_response(opened: commands.SessionOpened, secret: str, user_id: int) -> schemas.SessionOpened:
    """Build the response that contains a new token. The token cannot be retrieved later."""
    session_id = opened.session_id
    return schemas.SessionOpened(token=token_of(session_id, secret), session_id=str(session_id), user_id=str(user_id))


def reject_weak_password(password: str, field: str, *names: str) -> None:
    """Raise ``Problem`` (422) if the password is easy to guess."""
    pieces = guessable_pieces(password, "telegraft", *names)
    if pieces:
        made_of = " and ".join(repr(piece) for piece in dict.fromkeys(pieces))
        raise problems.invalid([(field, f"this password is easy to guess: it is made of {made_of}")])

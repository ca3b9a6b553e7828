"""Declares the commands for accounts, sessions, administrators and erasure."""

from typing import TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Route, Values, declare
from telegraft.impl.chat.commands.traits import Access, Reads


@declare(2, replies.UserCreated, Route("POST /v1/users"), access=Access.ANYONE, rules=(10,))
class Register(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Create a user with a password. A retry does not change the password."""

    txn_id: str
    username: str
    password: str
    proposed_id: int = 0


@declare(2, replies.SessionOpened, Route("POST /v1/sessions"), access=Access.ANYONE)
class LogIn(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Open a session for a user whose password has been verified."""

    user_id: int
    password: str  # the hash that it was checked against
    secret: str  # a digest of the token's secret
    label: str
    proposed_id: int = 0


NARROW_SCOPES = ("post", "webhook", "backup")
"""The scopes of API tokens that allow only some requests."""


@declare(
    2,
    replies.SessionOpened,
    Route("POST /v1/tokens"),
    scope=Values({"": 2, "post": 7, "webhook": 7, "backup": 9}),
    access=Access.USER,
)
class MakeToken(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag=30):
    """Create an API token: a session with a limited scope, for a program."""

    actor: int
    secret: str  # a digest of the token's secret
    label: str
    may_write: bool
    only_chat: int  # 0: all chats of the actor
    lasts_ms: int  # 0: no expiry
    proposed_id: int = 0
    scope: str = ""  # one of NARROW_SCOPES; empty: ``may_write`` decides


@declare(2, replies.Done, internal=True, access=Access.ANYONE, rules=(10, 11))
class UseSession(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Mark a session as recently used, so that it does not expire while it sends only queries.

    Without a session, it is the entry with which a leader advances log time.
    """

    session_id: int
    proposed_id: int = 0


@declare(7, replies.Done, internal=True, access=Access.ANYONE, rules=())
class CorrectClock(msgspec.Struct, frozen=True, array_like=True, tag=90):
    """Record how far the time in stamps is ahead of the true time from now on (``impl/chat/node/id_clock.py``)."""

    ahead_ms: int
    skip_to_ms: int = 0  # the time from the stamp to this one does not count as log time
    proposed_id: int = 0


@declare(2, replies.Done, Route("PUT /v1/users/me/password"), access=Access.USER, rules=(11,))
class SetPassword(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Change the calling user's password and end that user's other login sessions."""

    actor: int
    before: str  # the hash that the old password was checked against; empty if there is none
    password: str
    proposed_id: int = 0


@declare(2, replies.Done, Route("PUT /v1/users/{user_id}/password"), access=Access.SESSION, rules=(11,))
class ResetPassword(msgspec.Struct, frozen=True, array_like=True, tag=29):
    """Set a user's password and end all of that user's sessions. Administrators only."""

    actor: int
    user_id: int
    password: str
    proposed_id: int = 0


@declare(6, replies.Done, Route("POST /v1/users/{user_id}/password-reset"), access=Access.SESSION, rules=(7,))
class IssueResetCode(msgspec.Struct, frozen=True, array_like=True, tag=80):
    """Give a user a one-time code for setting a new password, in place of any earlier one. Administrators only."""

    actor: int
    user_id: int
    secret: str  # a digest of the code
    proposed_id: int = 0


@declare(6, replies.Done, Route("POST /v1/password-resets"), access=Access.ANYONE, rules=(11,))
class RedeemResetCode(msgspec.Struct, frozen=True, array_like=True, tag=81):
    """Set a user's password with a reset code, and end all of that user's sessions."""

    username: str
    secret: str  # a digest of the code
    password: str
    proposed_id: int = 0


@declare(2, replies.Done, Route("PUT /v1/users/{user_id}/closed"), access=Access.USER, rules=(5, 7, 11))
class CloseAccount(msgspec.Struct, frozen=True, array_like=True, tag=36):
    """Close a user account. Users may close their own; administrators may close any."""

    actor: int
    user_id: int
    password: str  # the hash that the actor's password was checked against; ignored for the account of another user
    proposed_id: int = 0


@declare(2, replies.Done | replies.DoneInPart, Route("DELETE /v1/chats/{chat_id}"), access=Access.USER, rules=(5, 6))
class DeleteChat(msgspec.Struct, frozen=True, array_like=True, tag=37):
    """Delete a chat; repeat while the reply is ``DoneInPart``. Only the chat's owner and administrators may do so."""

    actor: int
    chat_id: int
    proposed_id: int = 0


@declare(
    2,
    replies.Done | replies.DoneInPart,
    Route("DELETE /v1/users/me/messages", when=("user_id", 0)),
    Route("DELETE /v1/users/{user_id}/messages"),
    access=Access.USER,
    rules=(5, 6),
)
class ForgetTexts(msgspec.Struct, frozen=True, array_like=True, tag=38):
    """Erase the texts of a user's messages after the message id ``after``; repeat while the reply is ``DoneInPart``.
    Only that user and administrators may do so."""

    actor: int
    user_id: int
    after: int  # 0: from the beginning
    proposed_id: int = 0


@declare(2, replies.Done, Route("DELETE /v1/sessions/{session_id}"), access=Access.USER)
class EndSession(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """End one of the calling user's own login sessions."""

    actor: int
    session_id: int
    proposed_id: int = 0


@declare(2, replies.Done, Route("DELETE /v1/sessions"), access=Access.USER, rules=(11,))
class EndOtherSessions(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """End all of the calling user's login sessions except the session that sends this command."""

    actor: int
    proposed_id: int = 0


@declare(
    2,
    replies.Done,
    Route("DELETE /v1/administrators/{user_id}", when=("is_one", False)),
    Route("PUT /v1/administrators/{user_id}"),
    access=Access.SESSION,
    rules=(7,),
)
class SetAdministrator(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """Grant or revoke the administrator role."""

    actor: int  # an administrator, or any user while login is not required
    user_id: int
    is_one: bool
    proposed_id: int = 0


@declare(
    4,
    replies.Done,
    Route("PUT /v1/registration/closed", when=("is_open", False)),
    Route("DELETE /v1/registration/closed"),
    access=Access.SESSION,
    rules=(10,),
)
class SetRegistration(msgspec.Struct, frozen=True, array_like=True, tag=39):
    """Close or open registration. Administrators only; they can always register users."""

    actor: int
    is_open: bool
    proposed_id: int = 0


@declare(2, replies.Done, internal=True, access=Access.ANYONE)
class AskForSessions(msgspec.Struct, frozen=True, array_like=True, tag=24):
    """Make login mandatory. Releases before 0.11.0 began a cluster that other hosts could reach with this."""

    claim: str  # a digest of the secret that makes the first administrator
    proposed_id: int = 0


@declare(7, replies.Done, internal=True, access=Access.ANYONE, rules=(10,))
class OfferClaim(msgspec.Struct, frozen=True, array_like=True, tag=95):
    """Add a claim whose secret a node keeps on its disk."""

    claim: str  # a digest of the secret
    is_requested: bool  # by an operator: it revokes all other claims. Otherwise there must be no administrator
    proposed_id: int = 0


@declare(2, replies.Done, Route("POST /v1/administrators"), access=Access.USER)
class ClaimAdministration(msgspec.Struct, frozen=True, array_like=True, tag=25):
    """Make the calling user an administrator, if ``claim`` is the digest of a node's claim secret."""

    actor: int
    claim: str
    proposed_id: int = 0


@declare(2, replies.Account, internal=True, access=Access.ANYONE, reads=Reads.LOOKUP)
class FindAccount(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """Look up an account and its password hash by username."""

    username: str


@declare(2, replies.Sessions, internal=True, access=Access.ANYONE, reads=Reads.LOOKUP)
class FindSession(msgspec.Struct, frozen=True, array_like=True, tag=19):
    """Look up a session and the digest of its token."""

    session_id: int


@declare(2, replies.Sessions, Route("GET /v1/sessions{page}"), access=Access.SESSION, reads=Reads.LOOKUP)
class ListSessions(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """List the calling user's login sessions."""

    actor: int


@declare(6, replies.Registration, Route("GET /v1/registration"), access=Access.ANYONE, reads=Reads.LOOKUP)
class FindRegistration(msgspec.Struct, frozen=True, array_like=True, tag=82):
    """Look up whether anyone may register."""


@declare(2, replies.Done, internal=True, access=Access.SESSION, reads=Reads.LOOKUP)
class MayOperate(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """Check that the calling user may inspect the cluster and change its membership."""

    actor: int


@declare(9, replies.Done, internal=True, access=Access.SESSION, reads=Reads.LOOKUP)
class MayBackUp(msgspec.Struct, frozen=True, array_like=True, tag=145):
    """Check that the calling user may take backups. Of the API tokens, only one with the scope ``backup`` may ask."""

    actor: int


AccountWrite: TypeAlias = (
    Register
    | LogIn
    | MakeToken
    | UseSession
    | CorrectClock
    | SetPassword
    | ResetPassword
    | IssueResetCode
    | RedeemResetCode
    | CloseAccount
    | DeleteChat
    | ForgetTexts
    | EndSession
    | EndOtherSessions
    | SetAdministrator
    | SetRegistration
    | AskForSessions
    | OfferClaim
    | ClaimAdministration
)
AccountQuery: TypeAlias = FindAccount | FindSession | ListSessions | FindRegistration | MayOperate | MayBackUp

"""The commands and queries about accounts, sessions and administrators, and those that delete what is stored.
``impl.chat.commands`` has all these names, too."""

from __future__ import annotations

from typing import TypeAlias

import msgspec


class Register(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Create a user that has a password. A repetition does not set another one."""

    txn_id: str
    username: str
    password: str
    proposed_id: int = 0


class LogIn(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Open a session for a user whose password was checked."""

    user_id: int
    password: str  # the hash that it was checked against
    secret: str  # a digest of the token's secret
    label: str
    proposed_id: int = 0


class MakeToken(msgspec.Struct, frozen=True, array_like=True, tag=30):
    """Open a session for a program of the actor."""

    actor: int
    secret: str  # a digest of the token's secret
    label: str
    may_write: bool
    only_chat: int  # 0: all chats of the actor
    lasts_ms: int  # 0: until somebody ends it
    proposed_id: int = 0


class UseSession(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Record that a session is in use, although it sends only queries."""

    session_id: int
    proposed_id: int = 0


class SetPassword(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Set a password in place of another. All other sessions of the user end."""

    actor: int
    before: str  # the hash that the old one was checked against; empty: there is none yet
    password: str
    proposed_id: int = 0


class ResetPassword(msgspec.Struct, frozen=True, array_like=True, tag=29):
    """Set a new password for a user who has forgotten the old one. All sessions of the user end. For administrators."""

    actor: int
    user_id: int
    password: str
    proposed_id: int = 0


class CloseAccount(msgspec.Struct, frozen=True, array_like=True, tag=36):
    """Close the actor's account. Administrators close that of anybody."""

    actor: int
    user_id: int
    password: str  # the hash that the actor's password was checked against; ignored for the account of another user
    proposed_id: int = 0


class DeleteChat(msgspec.Struct, frozen=True, array_like=True, tag=37):
    """Delete a chat, or a part of it. For its owner, and for administrators."""

    actor: int
    chat_id: int
    proposed_id: int = 0


class ForgetTexts(msgspec.Struct, frozen=True, array_like=True, tag=38):
    """Empty the texts of a user among a bounded number of messages that follow the message ``after``. For the user
    itself, and for administrators."""

    actor: int
    user_id: int
    after: int  # 0: from the beginning
    proposed_id: int = 0


class EndSession(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """End one of the actor's own sessions."""

    actor: int
    session_id: int
    proposed_id: int = 0


class EndOtherSessions(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """End all sessions of the actor except the one that sends this command."""

    actor: int
    proposed_id: int = 0


class SetAdministrator(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """Make a user an administrator, or revoke that."""

    actor: int  # any user as long as nobody has to log in, then an administrator
    user_id: int
    is_one: bool
    proposed_id: int = 0


class SetRegistration(msgspec.Struct, frozen=True, array_like=True, tag=39):
    """Close registration, or open it again. For administrators, who may register users all the time."""

    actor: int
    is_open: bool
    proposed_id: int = 0


class AskForSessions(msgspec.Struct, frozen=True, array_like=True, tag=24):
    """Require callers to log in: the first command of a new group that other machines can reach."""

    claim: str  # a digest of the secret that makes the first administrator
    proposed_id: int = 0


class ClaimAdministration(msgspec.Struct, frozen=True, array_like=True, tag=25):
    """Become the first administrator."""

    actor: int
    claim: str
    proposed_id: int = 0


class FindAccount(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """The account with this username, and the hash to check its password against."""

    username: str


class FindSession(msgspec.Struct, frozen=True, array_like=True, tag=19):
    """The session with this id, and the digest to check its token against."""

    session_id: int


class ListSessions(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """The actor's own sessions."""

    actor: int


class MayOperate(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """Whether the actor may change the group of servers, and back its data up."""

    actor: int


AccountWrite: TypeAlias = (
    Register
    | LogIn
    | MakeToken
    | UseSession
    | SetPassword
    | ResetPassword
    | CloseAccount
    | DeleteChat
    | ForgetTexts
    | EndSession
    | EndOtherSessions
    | SetAdministrator
    | SetRegistration
    | AskForSessions
    | ClaimAdministration
)
AccountQuery: TypeAlias = FindAccount | FindSession | ListSessions | MayOperate

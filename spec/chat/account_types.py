"""The vocabulary of accounts: what the state holds of them, the commands and queries of clients, and the replies.

``spec.chat.accounts`` says what each command means, and has all these names, too.
"""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from spec import chat
from spec.chat import user_views as personal
from spec.chat.user_views import PersonalQuery, PersonalReply, PersonalWrite

# --- contents of the state -------------------------------------------------------------------------------------


class Password(NamedTuple):
    user_id: int
    password: str  # its hash


class Session(NamedTuple):
    session_id: int
    user_id: int
    secret: str  # a digest
    label: str  # by which the user recognises it: a device, a program
    opened_ms: int  # log time
    used_ms: int  # log time, of the last use that was noted
    scope: str = ""  # of a program's token: "read", or "write", which reads, too
    only_chat: int = 0  # where a program's token counts; 0: in all chats of the user
    ends_ms: int = 0  # log time at which a program's token ends; 0: never


class State(NamedTuple):
    chat: chat.State = chat.State()
    passwords: tuple[Password, ...] = ()
    sessions: tuple[Session, ...] = ()  # in the order of their ids
    administrators: frozenset[int] = frozenset()  # user ids
    claim: str = ""  # a digest of the secret that makes the first administrator; empty: there is none to be made
    personal: personal.State = personal.State()
    is_registration_closed: bool = False  # for all but administrators

    @property
    def needs_sessions(self) -> bool:
        """Whether callers have to log in."""
        return bool(self.administrators or self.claim)


# --- commands and queries of clients ---------------------------------------------------------------------------


class Register(NamedTuple):
    """Create a user that has a password. A repetition does not set another one."""

    txn_id: str
    username: str
    password: str
    proposed_id: int = 0


class LogIn(NamedTuple):
    """Open a session for a user whose password was checked."""

    user_id: int
    password: str  # the hash that it was checked against
    secret: str
    label: str
    proposed_id: int = 0


class MakeToken(NamedTuple):
    """Open a session for a program of the actor."""

    actor: int
    secret: str
    label: str
    may_write: bool
    only_chat: int  # 0: all chats of the actor
    lasts_ms: int  # 0: until somebody ends it
    proposed_id: int = 0


class UseSession(NamedTuple):
    """Note that a session is in use, though it asks for nothing that changes the state."""

    session_id: int
    proposed_id: int = 0


class SetPassword(NamedTuple):
    """Set a password in place of another. All other sessions of the user end."""

    actor: int
    before: str  # the hash that the old one was checked against; empty: there is none yet
    password: str
    proposed_id: int = 0


class ResetPassword(NamedTuple):
    """Set a new password for a user who has forgotten the old one. All sessions of the user end. For administrators."""

    actor: int
    user_id: int
    password: str
    proposed_id: int = 0


class CloseAccount(NamedTuple):
    """Close the actor's account. Administrators close that of anybody."""

    actor: int
    user_id: int
    password: str  # the hash that the actor's password was checked against; of no meaning for the account of another
    proposed_id: int = 0


class DeleteChat(NamedTuple):
    """Delete a chat. For its owner, and for administrators."""

    actor: int
    chat_id: int
    proposed_id: int = 0


class ForgetTexts(NamedTuple):
    """Empty what a user has written, as far as it comes soon after the message ``after``. For the user itself, and for
    administrators, also when the account is closed."""

    actor: int
    user_id: int
    after: int  # 0: from the beginning
    proposed_id: int = 0


class EndSession(NamedTuple):
    """End one of the actor's own sessions."""

    actor: int
    session_id: int
    proposed_id: int = 0


class EndOtherSessions(NamedTuple):
    """End all sessions of the actor but the one in which this is asked."""

    actor: int
    proposed_id: int = 0


class SetAdministrator(NamedTuple):
    """Make a user an administrator, or end that."""

    actor: int  # anybody as long as there is no administrator, then one of them
    user_id: int
    is_one: bool
    proposed_id: int = 0


class SetRegistration(NamedTuple):
    """Close registration, or open it again. For administrators, who may register users all the time."""

    actor: int
    is_open: bool
    proposed_id: int = 0


class AskForSessions(NamedTuple):
    """The first command of a new group that others can reach."""

    claim: str
    proposed_id: int = 0


class ClaimAdministration(NamedTuple):
    """Become the first administrator."""

    actor: int
    claim: str
    proposed_id: int = 0


class FindAccount(NamedTuple):
    """Find the hash to check a password against."""

    username: str


class FindSession(NamedTuple):
    """Find the session to check a token against."""

    session_id: int


class ListSessions(NamedTuple):
    """The actor's own open sessions."""

    actor: int


class MayOperate(NamedTuple):
    """Whether the actor may change the group of servers, and copy what it has stored."""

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


class InSession(NamedTuple):
    """A command that is carried out only if the session is open and belongs to the command's actor."""

    session_id: int
    command: chat.Command | AccountWrite | AccountQuery | PersonalWrite | PersonalQuery


Command: TypeAlias = chat.Command | AccountWrite | AccountQuery | PersonalWrite | PersonalQuery | InSession

OPEN_TO_ALL = (Register, LogIn, UseSession, AskForSessions, FindAccount, FindSession)
"""Commands and queries that need no session: they come before there is one, or are about one."""


# --- replies ---------------------------------------------------------------------------------------------------


class SessionOpened(NamedTuple):
    session_id: int


class Done(NamedTuple):
    """The state is as the command wants it, whether that changed anything or not."""


class DoneInPart(NamedTuple):
    """Ask again for the rest. ``next`` is the ``after`` for the next ``ForgetTexts``."""

    next: int


class Account(NamedTuple):
    user_id: int
    password: str  # empty: the user has none, and cannot log in


class Sessions(NamedTuple):
    """Open sessions."""

    items: tuple[Session, ...]  # ascending by session id
    time_ms: int  # log time


REASONS = (
    "session-needed",
    "session-ended",
    "out-of-scope",
    "too-many-tokens",
    "password-changed",
    "no-password",
    "not-an-administrator",
    "last-administrator",
    "wrong-claim",
    "registration-closed",
)
"""The reasons of ``Rejected`` besides ``chat.REASONS``."""

Reply: TypeAlias = chat.Reply | PersonalReply | SessionOpened | Done | DoneInPart | Account | Sessions

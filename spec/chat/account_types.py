"""State, commands, queries and responses for accounts. ``account_rules`` defines their meaning."""

from typing import NamedTuple, TypeAlias

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.chats import State as ChatState
from telegraft.spec.chat.directory import DirectoryQuery, OpenChats
from telegraft.spec.chat.file_types import ExpireUploads, FileQuery, FileRecord, FileReply, FileWrite
from telegraft.spec.chat.user_views import PersonalQuery, PersonalReply, PersonalWrite
from telegraft.spec.chat.user_views import State as PersonalState

# --- contents of the state -------------------------------------------------------------------------------------


class Password(NamedTuple):
    user_id: int
    password: str  # its hash


class Session(NamedTuple):
    session_id: int
    user_id: int
    secret: str  # a digest
    label: str  # identifies the device or program to the user
    opened_ms: int  # log time
    used_ms: int  # log time of the last recorded use
    scope: str = ""  # API tokens only: "read", "write" or one of ``NARROW_SCOPES``
    only_chat: int = 0  # the chat that an API token is limited to; 0: all of the user's chats
    ends_ms: int = 0  # log time at which an API token expires; 0: never


NARROW_SCOPES = ("post", "webhook", "backup")
"""The scopes that allow only some requests; see ``sessions.scope_allows``."""

UNKNOWN_ISSUER = 0


class ResetCode(NamedTuple):
    """The last password reset code that was issued for a user."""

    user_id: int
    secret: str  # a digest
    ends_ms: int  # log time at which it expires; 0 once the password has changed or the code is revoked
    issuer: int = UNKNOWN_ISSUER


class PushSubscription(NamedTuple):
    session_id: int
    user_id: int
    endpoint: str  # a URL of the browser's push service
    p256dh: str  # the browser's public key
    auth: str  # the browser's authentication secret
    server_key: str  # the public key of the cluster for which the browser subscribed
    position: int  # the id up to which messages need no push


class JoinLinkRecord(NamedTuple):
    """Everything that the state holds about a join link."""

    link_id: int
    issuer: int
    secret: str  # a digest
    label: str
    chat_ids: tuple[int, ...]
    ends_ms: int  # clock time at which it expires
    uses: int = 0


class State(NamedTuple):
    chat: ChatState = ChatState()
    passwords: tuple[Password, ...] = ()
    sessions: tuple[Session, ...] = ()  # in the order of their ids
    administrators: frozenset[int] = frozenset()  # user ids
    claim: str = ""  # digest of the secret from ``AskForSessions``; empty once it is used or revoked
    personal: PersonalState = PersonalState()
    is_registration_closed: bool = False  # by an administrator
    reset_codes: tuple[ResetCode, ...] = ()
    offered_claims: frozenset[str] = frozenset()  # digests of further secrets, from ``OfferClaim``
    files: tuple[FileRecord, ...] = ()  # in the order of their ids
    push_subscriptions: tuple[PushSubscription, ...] = ()  # in the order of their sessions' ids
    join_links: tuple[JoinLinkRecord, ...] = ()  # in the order of their ids
    is_registration_opened: bool = False  # by an administrator
    standby_claims: frozenset[str] = frozenset()  # like ``offered_claims``, but they do not make login mandatory

    @property
    def claims(self) -> frozenset[str]:
        """The digests of all secrets that make an administrator."""
        return (self.offered_claims | self.standby_claims | {self.claim}) - {""}

    @property
    def needs_sessions(self) -> bool:
        """Whether callers have to log in at every node. Until then, each node decides (``spec/chat/logins.py``)."""
        return bool(self.administrators or self.claim or self.offered_claims)


# --- commands and queries of clients ---------------------------------------------------------------------------


class Register(NamedTuple):
    """Create a user with a password. A retry does not change the password."""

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
    """Create an API token: a session for one of the actor's programs."""

    actor: int
    secret: str
    label: str
    may_write: bool
    only_chat: int  # 0: all chats of the actor
    lasts_ms: int  # 0: until revoked
    proposed_id: int = 0
    scope: str = ""  # one of NARROW_SCOPES; empty: ``may_write`` decides


class UseSession(NamedTuple):
    """Mark a session as recently used, so that it does not expire while it only makes read requests."""

    session_id: int
    proposed_id: int = 0


class CorrectClock(NamedTuple):
    """Record how far the time in stamps is ahead from now on; see ``telegraft.spec.chat.chats``, *Corrections*."""

    ahead_ms: int
    skip_to_ms: int = 0  # the time from the stamp to this one does not count as log time
    proposed_id: int = 0


class SetPassword(NamedTuple):
    """Change the actor's password and end the actor's other sessions."""

    actor: int
    before: str  # the hash that the old one was checked against; empty: there is none yet
    password: str
    proposed_id: int = 0


class ResetPassword(NamedTuple):
    """Let an administrator set a user's password without the old one. All of the user's sessions end."""

    actor: int
    user_id: int
    password: str
    proposed_id: int = 0


class IssueResetCode(NamedTuple):
    """Let an administrator give a user a code with which to set a new password. It replaces any earlier code."""

    actor: int
    user_id: int
    secret: str  # a digest of the code
    proposed_id: int = 0


class RedeemResetCode(NamedTuple):
    """Set a user's password with a reset code. All of the user's sessions end."""

    username: str
    secret: str
    password: str
    proposed_id: int = 0


class CloseAccount(NamedTuple):
    """Close the actor's account. Administrators may close any account."""

    actor: int
    user_id: int
    password: str  # the hash that the actor's password was checked against; ignored for another user's account
    proposed_id: int = 0


class DeleteChat(NamedTuple):
    """Delete a chat. Only its owner and administrators may do so."""

    actor: int
    chat_id: int
    proposed_id: int = 0


class ForgetTexts(NamedTuple):
    """Erase a user's texts in the next batch of messages after the id ``after``. Allowed for that user and for
    administrators, who may also do it after the account is closed."""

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
    """End all of the actor's sessions except the current one."""

    actor: int
    proposed_id: int = 0


class SetAdministrator(NamedTuple):
    """Grant or revoke the administrator role."""

    actor: int  # anybody as long as there is no administrator, then one of them
    user_id: int
    is_one: bool
    proposed_id: int = 0


class SetRegistration(NamedTuple):
    """Close or reopen registration. Only administrators may do so, and they can always register users."""

    actor: int
    is_open: bool
    proposed_id: int = 0


class AskForSessions(NamedTuple):
    """Make login mandatory. This is the first command of a new cluster that is reachable from other machines."""

    claim: str
    proposed_id: int = 0


class OfferClaim(NamedTuple):
    """Add a claim whose secret a node keeps on its disk. Only nodes issue this command."""

    claim: str
    is_requested: bool  # by an operator; otherwise the node offers it by itself
    proposed_id: int = 0


class ClaimAdministration(NamedTuple):
    """Make the actor an administrator, if ``claim`` is one of the state's claims."""

    actor: int
    claim: str
    proposed_id: int = 0


class FindAccount(NamedTuple):
    """Query for a user's id and password hash by username, in order to verify a password."""

    username: str


class FindSession(NamedTuple):
    """Query for an open session by id, in order to verify a token."""

    session_id: int


class ListSessions(NamedTuple):
    """Query for the actor's own open sessions."""

    actor: int


class FindRegistration(NamedTuple):
    """Query whether anyone may register."""


class MayOperate(NamedTuple):
    """Query whether the actor may inspect the cluster and change its membership."""

    actor: int


class MayBackUp(NamedTuple):
    """Query whether the actor may copy all of the cluster's data."""

    actor: int


# --- push subscriptions: see ``telegraft.spec.chat.account_rules.push``
# ----------------------------------------------------------------


class SubscribePush(NamedTuple):
    """Set the push subscription of the current session."""

    actor: int
    endpoint: str
    p256dh: str
    auth: str
    server_key: str
    proposed_id: int = 0


class UnsubscribePush(NamedTuple):
    """Delete the push subscription of the current session."""

    actor: int
    proposed_id: int = 0


class DropPushSubscription(NamedTuple):
    """Delete a subscription that its push service no longer knows. Only nodes issue this command."""

    session_id: int
    endpoint: str
    proposed_id: int = 0


class RecordPushes(NamedTuple):
    """Record how far subscriptions have been served. Only nodes issue this command."""

    positions: tuple[tuple[int, int], ...]  # as (session id, message id)
    proposed_id: int = 0


class ListPushSubscriptions(NamedTuple):
    """A node's query for the subscriptions of all users."""

    page: chat.Page  # by session id


# --- join links: see ``telegraft.spec.chat.account_rules.join_links``
# ------------------------------------------------------------------


class CreateJoinLink(NamedTuple):
    """Let an administrator issue a link to some of the administrator's chats, or to none."""

    actor: int
    secret: str  # a digest
    label: str
    chat_ids: tuple[int, ...]
    lasts_ms: int
    proposed_id: int = 0


class RevokeJoinLink(NamedTuple):
    """Let an administrator end any administrator's link."""

    actor: int
    link_id: int
    proposed_id: int = 0


class RegisterByLink(NamedTuple):
    """Create a user with a password, who joins the chats of a link."""

    txn_id: str
    username: str
    password: str
    secret: str
    proposed_id: int = 0


class ListJoinLinks(NamedTuple):
    """An administrator's query for all links that have not ended."""

    actor: int


class FindJoinLink(NamedTuple):
    """Query for what a link offers to its holder."""

    secret: str


# --- all requests ----------------------------------------------------------------------------------------------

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
    | SubscribePush
    | UnsubscribePush
    | DropPushSubscription
    | RecordPushes
    | CreateJoinLink
    | RevokeJoinLink
    | RegisterByLink
)
AccountQuery: TypeAlias = (
    FindAccount
    | FindSession
    | ListSessions
    | FindRegistration
    | MayOperate
    | MayBackUp
    | ListPushSubscriptions
    | ListJoinLinks
    | FindJoinLink
)

Write: TypeAlias = chat.Write | chat.SendAsBot | AccountWrite | PersonalWrite | FileWrite
Request: TypeAlias = (
    chat.Command
    | AccountWrite
    | AccountQuery
    | PersonalWrite
    | PersonalQuery
    | DirectoryQuery
    | FileWrite
    | FileQuery
    | chat.SendAsBot
)


class InSession(NamedTuple):
    """A command that is applied only if the session is open and belongs to the command's actor."""

    session_id: int
    command: Request


Command: TypeAlias = Request | InSession

OPEN_TO_ALL = (
    Register,
    LogIn,
    RedeemResetCode,
    UseSession,
    CorrectClock,
    AskForSessions,
    OfferClaim,
    ExpireUploads,
    FindAccount,
    FindSession,
    FindRegistration,
    RegisterByLink,
    FindJoinLink,
    DropPushSubscription,
    RecordPushes,
    ListPushSubscriptions,
)
"""Commands and queries that need no session: they come before there is one, are about one, or come from a node."""


# --- replies ---------------------------------------------------------------------------------------------------


class SessionOpened(NamedTuple):
    session_id: int


class Done(NamedTuple):
    """Response: the state is now as the command requested, whether or not anything changed."""


class DoneInPart(NamedTuple):
    """Response: only one step of the work is done, so repeat the command (``ForgetTexts`` with ``after=next``)."""

    next: int


class Account(NamedTuple):
    user_id: int
    password: str  # empty: the user has none, and cannot log in


class Sessions(NamedTuple):
    """Response to ``FindSession`` and ``ListSessions``: the matching open sessions and the replicated clock's time."""

    items: tuple[Session, ...]  # ascending by session id
    time_ms: int  # log time


class Registration(NamedTuple):
    open: bool
    closes_by_default: bool = False  # no administrator has decided, and it is closed wherever login is required


class PushSubscriptions(NamedTuple):
    items: tuple[PushSubscription, ...]  # ascending by session id


class JoinLinkCreated(NamedTuple):
    link_id: int
    ends_ms: int


class JoinLink(NamedTuple):
    """A link as an administrator sees it: without its secret."""

    link_id: int
    issuer: int
    label: str
    chat_ids: tuple[int, ...]
    ends_ms: int
    uses: int


class JoinLinks(NamedTuple):
    items: tuple[JoinLink, ...]  # ascending by link id


class LinkedChat(NamedTuple):
    chat_id: int
    name: str


class JoinOffer(NamedTuple):
    invited_by: str  # the issuer's username; empty for a claim
    chats: tuple[LinkedChat, ...]  # those that a newcomer would join now, in the link's order
    ends_ms: int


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
    "wrong-reset-code",
    "invalid-join-link",
    "too-many-links",
)
"""The reasons of ``Rejected`` besides ``chat.REASONS``."""

AccountReply: TypeAlias = (
    SessionOpened
    | Done
    | DoneInPart
    | Account
    | Sessions
    | Registration
    | PushSubscriptions
    | JoinLinkCreated
    | JoinLinks
    | JoinOffer
)
Reply: TypeAlias = chat.Reply | PersonalReply | AccountReply | OpenChats | FileReply

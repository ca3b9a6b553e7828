"""The public Python API of Telegraft.

    from telegraft import SyncClient

    with SyncClient(["http://127.0.0.1:8101"]) as client:
        ann = client.log_in("ann", "correct horse battery")
        print(ann.chats())

``Client`` is the same for asyncio and trio. ``telegraft.state_machine`` is for services that a cluster replicates, and
``telegraft.embedded`` runs a node inside your own program. Neither loads the client.
``assert_valid_under_faults`` runs the fault-injection harness on any system from a test.
"""

# Every command imports this package, so nothing is loaded before it is used.
lazy from telegraft.harness.pytest_helpers.assertions import assert_valid_under_faults
lazy from telegraft.impl.chat.commands import (
    Activity,
    ChatCreated,
    ChatFound,
    Chats,
    ChatSummary,
    Event,
    File,
    Found,
    FoundMessages,
    Invitation,
    Invitations,
    LinkedChat,
    MarkerMoved,
    Members,
    Message,
    Messages,
    OpenChat,
    OpenChats,
    OwnChat,
    OwnChats,
    Posted,
    Quote,
    Reaction,
    ReactionEntries,
    ReactionEntry,
    Rejected,
    Roles,
    StoredFile,
    Timeline,
    TimelineItem,
    Unchanged,
    User,
    UserCreated,
    Users,
)
lazy from telegraft.impl.chat.markdown import MarkdownNode
lazy from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
lazy from telegraft.impl.client.client import Client
lazy from telegraft.impl.client.credentials import ResetCode, Session, Webhook
lazy from telegraft.impl.client.errors import (
    ClientClosed,
    NotDone,
    OutcomeUnknown,
    RequestInvalid,
    RequestRejected,
    TelegraftError,
    Unsendable,
)
lazy from telegraft.impl.client.files.file_sources import FileSource
lazy from telegraft.impl.client.join_links import JoinLink, JoinOffer, NewJoinLink
lazy from telegraft.impl.client.options import ClientOptions, NotificationLevel, Role, Scope
lazy from telegraft.impl.client.requests import FileUsage
lazy from telegraft.impl.client.retry_loop import ClientStatistics, SendOutcome
lazy from telegraft.impl.client.subscriptions import Events, Link
lazy from telegraft.impl.client.sync import SyncClient, SyncEvents
lazy from telegraft.impl.node.service import Consistency, LastComparison, NodeStatus, SafetyCopy

__all__ = [
    "Activity",
    "ChatCreated",
    "ChatFound",
    "ChatPresence",
    "ChatSummary",
    "Chats",
    "Client",
    "ClientClosed",
    "ClientOptions",
    "ClientStatistics",
    "Consistency",
    "Event",
    "Events",
    "File",
    "FileSource",
    "FileUsage",
    "Found",
    "FoundMessages",
    "Invitation",
    "Invitations",
    "JoinLink",
    "JoinOffer",
    "LastComparison",
    "SafetyCopy",
    "Link",
    "LinkedChat",
    "MarkdownNode",
    "MarkerMoved",
    "Members",
    "Message",
    "Messages",
    "NewJoinLink",
    "NodeStatus",
    "NotDone",
    "NotificationLevel",
    "OpenChat",
    "OpenChats",
    "OutcomeUnknown",
    "OwnChat",
    "OwnChats",
    "Posted",
    "Quote",
    "Reaction",
    "ReactionEntries",
    "ReactionEntry",
    "Rejected",
    "RequestInvalid",
    "RequestRejected",
    "ResetCode",
    "Role",
    "Roles",
    "Scope",
    "SendOutcome",
    "Session",
    "StoredFile",
    "SyncClient",
    "SyncEvents",
    "TelegraftError",
    "Timeline",
    "TimelineItem",
    "Unchanged",
    "Unsendable",
    "User",
    "UserCreated",
    "Users",
    "Webhook",
    "assert_valid_under_faults",
]

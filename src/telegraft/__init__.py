"""The public Python API of Telegraft.

    from telegraft import SyncClient

    with SyncClient(["http://127.0.0.1:8101"]) as client:
        ann = client.log_in("ann", "correct horse battery")
        print(ann.chats())

``Client`` is the same for asyncio and trio. ``telegraft.state_machine`` is for services that a cluster replicates, and
``telegraft.embedded`` runs a node inside your own program. Neither loads the client.
``assert_valid_under_faults`` runs the fault-injection harness on any system from a test.
"""

TYPE_CHECKING = False  # every command imports this package, and not every command needs typing
if TYPE_CHECKING:
    from telegraft.harness.pytest_helpers.assertions import assert_valid_under_faults
    from telegraft.impl.chat.commands import (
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
    from telegraft.impl.chat.markdown import MarkdownNode
    from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
    from telegraft.impl.client.client import Client
    from telegraft.impl.client.credentials import ResetCode, Session, Webhook
    from telegraft.impl.client.errors import (
        ClientClosed,
        NotDone,
        OutcomeUnknown,
        RequestInvalid,
        RequestRejected,
        TelegraftError,
        Unsendable,
    )
    from telegraft.impl.client.files.file_sources import FileSource
    from telegraft.impl.client.join_links import JoinLink, JoinOffer, NewJoinLink
    from telegraft.impl.client.options import ClientOptions, NotificationLevel, Role, Scope
    from telegraft.impl.client.requests import FileUsage
    from telegraft.impl.client.retry_loop import Answer, ClientStatistics, SendOutcome
    from telegraft.impl.client.subscriptions import Events, Link
    from telegraft.impl.client.sync import SyncClient, SyncEvents
    from telegraft.impl.node.service import Consistency, LastComparison, NodeStatus, SafetyCopy

__all__ = [
    "Activity",
    "Answer",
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

_NAMES_BY_MODULE = {
    "telegraft.harness.pytest_helpers.assertions": ("assert_valid_under_faults",),
    "telegraft.impl.chat.markdown": ("MarkdownNode",),
    "telegraft.impl.chat.subscriptions.chat_presence": ("ChatPresence",),
    "telegraft.impl.client.client": ("Client",),
    "telegraft.impl.client.credentials": ("ResetCode", "Session", "Webhook"),
    "telegraft.impl.client.errors": (
        "ClientClosed",
        "NotDone",
        "OutcomeUnknown",
        "RequestInvalid",
        "RequestRejected",
        "TelegraftError",
        "Unsendable",
    ),
    "telegraft.impl.client.files.file_sources": ("FileSource",),
    "telegraft.impl.client.join_links": ("JoinLink", "JoinOffer", "NewJoinLink"),
    "telegraft.impl.client.options": ("ClientOptions", "NotificationLevel", "Role", "Scope"),
    "telegraft.impl.client.requests": ("FileUsage",),
    "telegraft.impl.client.retry_loop": ("Answer", "ClientStatistics", "SendOutcome"),
    "telegraft.impl.client.subscriptions": ("Events", "Link"),
    "telegraft.impl.client.sync": ("SyncClient", "SyncEvents"),
    "telegraft.impl.node.service": ("Consistency", "LastComparison", "NodeStatus", "SafetyCopy"),
}
"""Where names are imported from at their first use. All others are replies of the chat."""


if not TYPE_CHECKING:  # a type checker that sees this function accepts every name

    def __getattr__(name: str) -> object:
        from importlib import import_module

        if name not in __all__:
            raise AttributeError(f"module 'telegraft' has no attribute {name!r}")
        module = next(
            (module for module, names in _NAMES_BY_MODULE.items() if name in names), "telegraft.impl.chat.commands"
        )
        return getattr(import_module(module), name)


def __dir__() -> list[str]:
    return [*globals(), *__all__]

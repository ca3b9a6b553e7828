"""The terms in which ``impl/chat/commands/declarations`` describes who may send a command, and what it does."""

from enum import Enum, Flag, auto


class Access(Enum):
    """What is required of the caller before the handler runs. Each level includes those before it."""

    ANYONE = auto()  # the command precedes a session, or looks one up
    SESSION = auto()  # if the cluster requires login
    USER = auto()  # ``actor`` exists
    MEMBER = auto()  # ``actor`` is a member of the chat ``chat_id``


class Reads(Flag):
    """Promises about what a query reads, each of which lets a node take a shortcut."""

    ANYTHING = 0
    """The query runs on a thread, within a budget, and after all buffered rows are written."""
    BOUNDED = auto()
    """Its work does not grow with the data, so it needs no budget (``telegraft.impl.chat.node.large_queries``)."""
    ALWAYS_SHORT = auto()
    """It may run on the event loop, whatever its arguments."""
    PAGED = auto()
    """It may run on the event loop if its ``page`` is small."""
    USUALLY_SMALL = auto()
    """It asks for far more items than it usually gets. Its budget decides where it runs, because the switch to a
    thread costs more than most such queries."""
    WITHIN_CHAT = auto()
    """It reads neither markers nor the messages of other chats, and rejects no member."""
    WITHOUT_MESSAGES = auto()
    """It reads neither messages nor markers."""

    LOOKUP = BOUNDED | ALWAYS_SHORT | WITHOUT_MESSAGES


class Text(Enum):
    """What the ``text`` of a kind of message holds. The reference of the HTTP API shows the values."""

    WRITTEN = "what the author wrote"
    SETTING = "the new value of a chat's setting, such as its name"
    USER_ID = "the id of the affected user"
    SEQ = "the number of another message"
    EMPTY = "empty"

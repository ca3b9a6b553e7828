"""The version numbers of everything that a node stores or sends.

A *format* numbers all that a release stores, taken together (``docs/reference/compatibility.md``). Each kind of file
also has a counter of its own, which began earlier, so the numbers differ. A released number never changes.
"""

from typing import Final, NamedTuple


class ChatVersions(NamedTuple):
    """The highest numbers that the chat writes in one format. Data gets the lowest number that can hold it, so that an
    earlier release can read it until a new feature is used."""

    database: int  # the ``user_version`` of chat.db
    snapshot: int  # in the header of an exported state
    commands: int  # the schema version of log entries


CHAT_VERSIONS: Final = {
    1: ChatVersions(database=3, snapshot=2, commands=1),
    2: ChatVersions(database=4, snapshot=3, commands=4),  # accounts, private chats, roles, plug-in rows
    3: ChatVersions(database=5, snapshot=4, commands=5),  # implicit guests
    4: ChatVersions(database=6, snapshot=5, commands=5),  # the epochs of a restored cluster
    5: ChatVersions(database=7, snapshot=6, commands=6),  # bans, invitations, muted chats, reset codes
    6: ChatVersions(database=8, snapshot=7, commands=7),  # offered claims, clock corrections, narrow token scopes
    7: ChatVersions(database=8, snapshot=7, commands=7),  # unchanged
    8: ChatVersions(database=8, snapshot=7, commands=7),  # the time of the last scrub, which earlier releases ignore
    9: ChatVersions(database=9, snapshot=8, commands=8),  # files, bots, notification levels, push, join links
    10: ChatVersions(database=10, snapshot=9, commands=9),  # backup tokens
    11: ChatVersions(database=10, snapshot=9, commands=9),  # unchanged
    12: ChatVersions(database=11, snapshot=10, commands=10),  # opened registration, standby claims
    13: ChatVersions(database=11, snapshot=10, commands=11),  # stricter rules for codes, links and invitations
}
"""By format."""

FORMAT: Final = 13
"""The format of this release."""

OLDEST_PEER_FORMAT: Final = 12
OLDEST_PEER_VERSION: Final = "0.11.0"
"""The oldest format that a peer may announce, and the first version that has it. Stored data may be older."""

FORMAT_13: Final = 13
"""The first format whose embedded nodes keep request ids for a fixed time, and hash a frozendict like a dict."""

# The other files of a data directory.
LOG_SEGMENT: Final = 2
SNAPSHOT_FILE: Final = 1  # the container around an exported state
IDENTITY: Final = 3
OLDEST_IDENTITY: Final = 2  # that this release reads
PINS: Final = 1
INTEGRITY: Final = 1
INCARNATION: Final = 1
SEARCH_INDEX: Final = 5

# What leaves a node.
PEER_PROTOCOL: Final = 3
STATE_MACHINE_PROTOCOL: Final = 7  # between a node and its out-of-process state machine
TRACE: Final = 1

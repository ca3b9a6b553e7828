"""The values of ``NotDone.reason``. Clients and peers branch on them, so they never change.

They include the refusals of the core (``telegraft.impl.raft.events.Reason``). A node that is out of service gives the
name of its alarm instead.
"""

from typing import Final

# Finding the leader.
NO_LEADER: Final = "no-leader"
NOT_LEADER: Final = "not-leader"
LOST_LEADERSHIP: Final = "lost-leadership"
TRANSFERRING: Final = "transferring"
NOT_READY: Final = "not-ready"
READ_TIMEOUT: Final = "read-timeout"

# The condition of a node.
OVERLOADED: Final = "overloaded"
DISK_FULL: Final = "disk-full"
CATCHING_UP: Final = "catching-up"
STOPPED: Final = "stopped"
WRONG_CLOCK: Final = "wrong-clock"
NO_STATE_MACHINE: Final = "no-state-machine"

# The request itself.
BAD_REQUEST: Final = "bad-request"  # the leader cannot decode it
TOO_LARGE: Final = "too-large"
EARLIER_RELEASE: Final = "earlier-release"  # some member's release cannot apply it

# Membership changes and leadership transfers.
NO_PLACE: Final = "no-place"  # this node is not a member
NO_QUORUM: Final = "no-quorum"  # the change would leave no reachable quorum
NOT_CAUGHT_UP: Final = "not-caught-up"
CONFIGURATION_CHANGED: Final = "configuration-changed"
CHANGE_IN_PROGRESS: Final = "change-in-progress"
BAD_CHANGE: Final = "bad-change"
UNKNOWN_MEMBER: Final = "unknown-member"
TRANSFER_FAILED: Final = "transfer-failed"

# Backups.
NO_SNAPSHOT: Final = "no-snapshot"
SNAPSHOT_GONE: Final = "snapshot-gone"

# Searches.
INDEXING: Final = "indexing"
NO_SEARCH: Final = "no-search"
SEARCH_FAILED: Final = "search-failed"

"""The log lines that programs recognize, such as the simulator's checks. They compare a line's event with these."""

from typing import Final

TORN_TAIL_REMOVED: Final = "torn tail removed from the log: a crash interrupted a write"
DAMAGED_LOG_REPLACED: Final = "damaged log replaced"
DISK_FULL: Final = "disk full: writes wait for free space, reads continue"
SNAPSHOT_INSTALLED: Final = "state replaced by a snapshot"
SNAPSHOT_LOST: Final = "the newest snapshot is lost; taking another one"
STATE_REBUILT_FROM_LOG: Final = "rebuilt the state from the snapshot and the log"
STATE_REBUILT_FROM_PEER: Final = "state set aside and rebuilt from a peer"
LEADERSHIP_TRANSFERRED: Final = "leadership transferred"
PEER_UNREACHABLE: Final = "peer is unreachable"
PEER_REACHABLE: Final = "peer is reachable again"
PEER_STREAM_REFUSED: Final = "peer stream refused"

PEER_REFUSED: Final = "a peer is refused"
"""The beginning of an event, which goes on with the cause."""

"""The events that the core takes and the effects that it returns: the whole interface between Raft and its driver.

A driver owns one core. In a loop it waits for something to happen, passes it to the core as one event, and executes
the effects. It must keep these rules:

1. ``persist`` batches become durable in the order in which they were given out, and each is reported with
   ``Persisted`` once it is durable, never earlier. A report also stands for all batches before it; reports may come
   out of order. A failed write is never reported: the node stops. A *full* disk is reported as such (``DiskSpace``),
   and the batch is written once there is room.
2. Messages in ``send`` may leave at once. The core holds back messages that depend on a batch that is not durable yet,
   and returns them with the ``Persisted`` event of that batch: a driver cannot send them too early.
3. ``restore`` comes before ``apply``: the state machine is replaced by the received snapshot that ends there. Entries
   in ``apply`` are committed and durable here; they are applied in order, once.
4. The driver transfers snapshots: it reads and sends the parts in ``chunks``, and stores those in ``store``, each of
   which it reports with ``ChunkStored``. It reports a snapshot of its own state machine with ``Compact``.
5. The core keeps only recent entries in memory (``RaftLog.evicted``). For each member in ``load``, the driver reads the
   next entries from disk and passes them with ``Loaded``. ``apply`` omits entries that were evicted before the core
   was created, and the driver reads those too.

Messages may be lost, duplicated, delayed and reordered. Time enters as ``Tick``, chance as its ``entropy``.

Events and effects are msgspec structs: several are made for each message, five times as fast as dataclasses.
"""

from typing import Literal, TypeAlias

import msgspec

from telegraft.impl.raft.messages import Base, Configuration, Entry, HardState, Member, Message, NodeId

Token: TypeAlias = int
"""The driver's name for a request, unique among pending ones; the core returns it with the answer."""


ANY_COMMITTED = 0
"""In place of the term of a committed entry: there is only one at its index."""


# --- events ------------------------------------------------------------------------------------------------------


class Tick(msgspec.Struct, frozen=True):
    """Time has passed. ``entropy`` is a fresh random number >= 0: election timeouts are drawn from it.

    ``now_ms`` is a monotonic clock, read just before the event; only leases use it. ``count`` is the number of ticks
    that have passed. It may be more than one only if all but the last are *quiet* (``Core.quiet_ticks``).
    """

    entropy: int
    now_ms: int = 0
    count: int = 1


class Receive(msgspec.Struct, frozen=True):
    """A message from a peer has arrived."""

    message: Message


class Propose(msgspec.Struct, frozen=True):
    """A request to append these payloads to the log, in order. Empty payloads are reserved for no-ops and invalid."""

    proposals: tuple[tuple[Token, bytes], ...]


class Read(msgspec.Struct, frozen=True):
    """Ask for an index at which a linearizable read may be served (ReadIndex, dissertation section 6.4).

    A follower asks its leader. With ``lease``, a leader that holds a lease answers at once, judging by ``now_ms`` (the
    clock of ``Tick``, read after the request arrived); without a lease it confirms its leadership first.
    """

    tokens: tuple[Token, ...]
    lease: bool = False
    now_ms: int = 0


class Withdraw(msgspec.Struct, frozen=True):
    """The caller of this read no longer waits. A follower refuses it, since the leader may never answer. A leader keeps
    it, because it soon has either a confirmation or no quorum."""

    token: Token


class Persisted(msgspec.Struct, frozen=True):
    """The event that the disk write (``Persist``) with this sequence number, and all earlier ones, are durable."""

    sequence: int


class Unreachable(msgspec.Struct, frozen=True):
    """A message to this peer was lost, so the leader must stop pipelining and find out where the peer's log ends."""

    peer: NodeId
    is_link_at_fault: bool = True  # false if the driver did not send it, because its snapshot is gone


class Contact(msgspec.Struct, frozen=True):
    """The driver has heard, outside of the stream of messages, that ``peer`` is in ``term`` and has this leader.

    Between a leader and its follower, that postpones an election and a step-down while their messages are delayed. It
    confirms no entry, read or lease. The driver may add what it knows about the link.
    """

    peer: NodeId
    term: int
    leader_id: NodeId
    is_mid_message: bool = False  # a large message between the two has partly arrived
    has_moved: bool = False  # further bytes have reached the peer, and its responses are not stuck
    is_large: bool = False  # a large message has just passed between the two, whatever their terms
    loss_ticks: int = 0  # the delay of their messages that is due to lost packets, and so shows no queue


class Reconfigure(msgspec.Struct, frozen=True):
    """Change the cluster to these members and voters, if the active configuration is still that of entry
    ``expected_index`` of term ``expected_term``. An index alone is not enough: two leaders may each have a change at
    the same index, and one of the two will be overwritten. If the configuration is committed and its term is no longer
    known, the term is ``ANY_COMMITTED``.

    ``members`` lists all members, learners too. A change of voters passes through a joint configuration by itself. A
    member that becomes a voter must have been a learner that has caught up and still answers. The request ends with
    ``Completed`` (the final configuration is committed) or ``Refused``; after ``lost-leadership`` the change may still
    happen.
    """

    token: Token
    expected_index: int
    members: tuple[Member, ...]
    voters: tuple[NodeId, ...]
    expected_term: int = ANY_COMMITTED


class Transfer(msgspec.Struct, frozen=True):
    """Transfer leadership to a voter (0: the voter with the longest log among those that answer). Ends with
    ``Completed`` once another election has begun, or with ``Refused``."""

    token: Token
    target: NodeId = 0


class Compact(msgspec.Struct, frozen=True):
    """A snapshot of the state machine that ends at ``snapshot`` is durable here: forget the log up to ``up_to``.

    ``up_to`` <= ``snapshot.index``: entries between them are kept for members that are a little behind. ``snapshot`` is
    the result of ``Core.base_at(index)`` for an applied index.
    """

    snapshot: Base
    up_to: int


class Loaded(msgspec.Struct, frozen=True):
    """The driver has read these consecutive entries of the log from disk, for a member that lacks them."""

    peer: NodeId
    entries: tuple[Entry, ...] = ()


class ChunkStored(msgspec.Struct, frozen=True):
    """The driver has stored the first ``received_bytes`` of the snapshot that ends at ``base``. The count is 0 if the
    snapshot was damaged and has to be sent again.

    ``complete`` means that the whole snapshot is durable, its checksum is correct, and a restart will find it.
    """

    base: Base
    received_bytes: int
    complete: bool = False


class DiskSpace(msgspec.Struct, frozen=True):
    """The disk has become full, so that a write waits for space, or it has space again. Unlike a leader whose disk
    hangs, one with a full disk keeps leading if no other node has free space, because it can still serve reads."""

    full: bool


class Forgot(msgspec.Struct, frozen=True):
    """This member may have forgotten votes or entries. It continues, with its term and log, as an ``incarnation`` that
    no configuration has named, and so counts for nothing until membership changes put it in the old one's place.

    The driver stores the new incarnation before it delivers another message.
    """

    incarnation: int


Event: TypeAlias = (
    Tick
    | Receive
    | Propose
    | Read
    | Withdraw
    | Persisted
    | Unreachable
    | Contact
    | Reconfigure
    | Transfer
    | Compact
    | Loaded
    | ChunkStored
    | DiskSpace
    | Forgot
)


# --- effects -----------------------------------------------------------------------------------------------------


class Persist(msgspec.Struct, frozen=True):
    """A batch to be made durable as a whole: first the base (None: unchanged), then the hard state (None: unchanged),
    then the entries.

    A base says that the log now begins after ``base.index``. If the log holds an entry of that index and term, the
    entries after it stay; otherwise all entries are dropped (a snapshot was installed over them). An entry whose index
    is already in the log replaces it and everything after it.
    """

    sequence: int
    hard_state: HardState | None
    entries: tuple[Entry, ...]
    base: Base | None = None


class Accepted(msgspec.Struct, frozen=True):
    """Reports that a proposal was appended to the leader's log. It is committed if the entry later applied at ``index``
    has this ``term``, and certainly lost if that entry has a different term."""

    token: Token
    index: int
    term: int


Reason: TypeAlias = Literal[
    "not-leader",
    "overloaded",
    "lost-leadership",
    "transferring",  # leadership is being handed over: ask again
    "disk-full",
    "read-timeout",  # a follower's read was withdrawn before the leader answered
    "not-ready",  # a new leader, without a committed entry of its own term, changes nothing
    "configuration-changed",  # it is no longer the expected one
    "change-in-progress",
    "bad-change",  # no voter, a voter that is not a member, ...
    "not-caught-up",  # a future voter is not a learner that has (nearly) all of the log and answers
    "unknown-member",  # the target of a transfer is not a voter, or is this node
    "transfer-failed",  # the target did not take over in time, or no other voter answers
]


class Refused(msgspec.Struct, frozen=True):
    """A request was not accepted, or a read can no longer be confirmed. It certainly has no effect, except for a
    ``Reconfigure`` that ends in ``lost-leadership``, which may still happen."""

    token: Token
    reason: Reason


class ReadReady(msgspec.Struct, frozen=True):
    """Tells the caller that a linearizable read may be served once the entry at ``index`` has been applied."""

    token: Token
    index: int


class Completed(msgspec.Struct, frozen=True):
    """Reports that a membership change has committed at ``index``, or a leadership transfer has started an election."""

    token: Token
    index: int = 0


class SendChunk(msgspec.Struct, frozen=True):
    """Tells the driver to read at most ``limit_bytes`` at ``offset`` of the snapshot that ends at ``base``, and to send
    them in an ``InstallSnapshot`` with the other fields copied from here. Chunks leave in order, and are empty beyond
    the end. A driver that no longer has that snapshot reports ``Unreachable``."""

    target: NodeId
    term: int
    base: Base
    offset: int
    limit_bytes: int
    round: int


class StoreChunk(msgspec.Struct, frozen=True):
    """Tells the driver to store ``data`` in the partial snapshot that ends at ``base``, if ``offset`` equals its stored
    length. The driver always reports that length, including bytes from before a restart, with ``ChunkStored``."""

    base: Base
    offset: int
    data: bytes
    total_bytes: int


class Effects(msgspec.Struct):
    """The work that one Raft step asks its caller to do: write to disk, send messages, apply entries and reply."""

    persist: Persist | None = None
    send: list[Message] = []
    restore: Base | None = None
    apply: list[Entry] = []
    accepted: list[Accepted] = []
    refused: list[Refused] = []
    reads: list[ReadReady] = []
    completed: list[Completed] = []
    chunks: list[SendChunk] = []
    store: list[StoreChunk] = []
    load: list[NodeId] = []  # members whose next entry is evicted
    configuration: Configuration | None = None  # in force from now on


class ProtocolViolation(AssertionError):
    """A Raft safety rule is broken: two leaders in a term, or a committed entry about to be replaced.

    The node must stop: otherwise it would serve from a state that is known to be wrong.
    """

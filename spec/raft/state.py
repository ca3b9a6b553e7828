"""Values of the Raft specification: servers, messages, log entries and the state of a cluster.

All are immutable, hashable NamedTuples, named after raft.tla and figure 2 of the paper. Servers are numbered from 1; 0
means none. A disabled feature leaves its fields at their defaults, so it adds no states.

A cluster's state is its servers, the messages in flight, and a *history* of events that no server remembers, such as
all elections. The history serves the properties. No action depends on it, except that a read records how many entries
were committed when it was requested, and that it limits the state with which a server can restart.
"""

from collections.abc import Hashable
from typing import Any, NamedTuple, TypeAlias

Id: TypeAlias = int
NOBODY: Id = 0

FIRST_INCARNATION = 1

Incarnations: TypeAlias = tuple[tuple[Id, int], ...]
"""The incarnation of each server that is not in its first one, by id (``telegraft.spec.raft.incarnations``)."""

OMITTED_IF_DEFAULT = frozenset({"incarnation", "incarnations", "has_forgotten", "retired"})
"""Fields that the text of a value shows only if they are set. Saved paths hold digests of texts without them."""

FOLLOWER = "Follower"
PRE_CANDIDATE = "PreCandidate"
CANDIDATE = "Candidate"
LEADER = "Leader"

Value: TypeAlias = Hashable
"""The content of an entry: a client's value, a ``Command``, a ``Configuration``, or ``NO_OP``."""

NO_OP = "no-op"


class Configuration(NamedTuple):
    """The members of the cluster (paper section 6). It is *joint* while ``outgoing`` is not empty."""

    voters: tuple[Id, ...]
    outgoing: tuple[Id, ...] = ()
    learners: tuple[Id, ...] = ()
    incarnations: Incarnations = ()


class Command(NamedTuple):
    """A client's request, identified by its serial number (dissertation 6.3). It is applied at most once."""

    client: int
    number: int


class Entry(NamedTuple):
    term: int
    value: Value


Log: TypeAlias = tuple[Entry, ...]
"""The entry of index 1 first. Entries that a server has dropped after a snapshot (``base_index``) stay here for the
reader and the properties, and no action looks at them.

Rules only read logs, slice them and append to them (``log[a:b]``, ``log + entries``). A long run may therefore use
another sequence type that is faster (``telegraft.model_checks.conformance.shadow_state``); it needs a
``configuration_index``."""


class Machine(NamedTuple):
    """The replicated state machine, with client sessions (dissertation 6.3)."""

    effects: tuple[Command, ...] = ()  # the commands that have taken effect, in order
    sessions: tuple[tuple[int, int], ...] = ()  # (client, last number applied), by client


class Image(NamedTuple):
    """One version of a server's disk contents, durable or pending: figure 2, "persistent state on all servers"."""

    current_term: int
    voted_for: Id
    log: Log
    base_index: int


class Read(NamedTuple):
    """A pending read. ``floor``, used only by properties, is the number of entries committed when it was requested."""

    round: int  # the round that has to be confirmed; 0: not begun
    read_index: int  # at which it will be answered
    floor: int


NO_MORE_LEASES = -2
"""The ``round_age`` of a leader that has asked another server to take over."""


class Server(NamedTuple):
    """The state of one server. Only the fields up to ``snapshot`` and the last two survive a restart."""

    current_term: int
    voted_for: Id = NOBODY
    log: Log = ()
    base_index: int = 0  # entries up to this index are only in the snapshot
    snapshot_index: int = 0  # the last index that the newest snapshot includes, >= base_index
    snapshot: Machine | None = None  # the state machine at snapshot_index

    role: str = FOLLOWER
    commit_index: int = 0
    votes: tuple[Id, ...] = ()  # (pre-)candidates: the servers that granted their vote, ascending
    leader: Id = NOBODY  # the leader that it follows, where a feature needs to know
    next_index: tuple[int, ...] = ()  # leaders, one for each server; () with pipelining
    match_index: tuple[int, ...] = ()  # leaders, one for each server
    machine: Machine | None = None  # as of commit_index; tracked with sessions

    disk: tuple[Image, ...] = ()  # fsync: the durable image, then one for each write that is not durable yet
    held: tuple[tuple[int, Message], ...] = ()  # (number of these writes that must be durable first, message)

    receiving: InstallSnapshot | None = None  # a snapshot that has arrived and is not installed

    round: int = 0  # leaders: the current round of heartbeats that confirm leadership, counted from 1
    acked: tuple[int, ...] = ()  # leaders: the greatest round that each server has answered
    waiting: tuple[Read, ...] = ()  # leaders: reads whose round has not begun
    reads: tuple[Read, ...] = ()  # leaders: reads whose round has begun

    elapsed: int = 0  # ticks since the server heard from a leader, voted, or started; up to the election timeout
    round_age: int = -1  # leaders: ticks since the oldest unconfirmed round began; -1: all are confirmed
    lease: int = 0  # leaders: remaining ticks of the lease

    incarnation: int = FIRST_INCARNATION
    has_forgotten: bool = False  # it has lost durable state, and has not become a new incarnation yet


# --- messages: fields as in raft.tla, without the m ------------------------------------------------------------------

# ``mtype`` distinguishes the kinds of messages. NamedTuples compare as tuples regardless of class, so without it a vote
# would equal an append response with the same numbers.


def _message_repr(message: Any) -> str:
    """Return a message's ``repr`` without ``mtype``, which repeats the class name, and without a first incarnation."""
    implied = (("mtype", message.mtype), ("incarnation", FIRST_INCARNATION))
    fields = ", ".join(f"{name}={value!r}" for name, value in message._asdict().items() if (name, value) not in implied)
    return f"{type(message).__name__}({fields})"


class RequestVoteRequest(NamedTuple):
    source: Id
    dest: Id
    term: int
    last_log_term: int
    last_log_index: int
    pre_vote: bool = False
    transfer: bool = False  # the leader itself asked for this election
    mtype: str = "RequestVoteRequest"

    def __repr__(self) -> str:
        return _message_repr(self)


class RequestVoteResponse(NamedTuple):
    source: Id
    dest: Id
    term: int
    vote_granted: bool
    round: int  # the term of the request
    pre_vote: bool = False
    incarnation: int = FIRST_INCARNATION  # of the sender
    mtype: str = "RequestVoteResponse"

    def __repr__(self) -> str:
        return _message_repr(self)


class AppendEntriesRequest(NamedTuple):
    source: Id
    dest: Id
    term: int
    prev_log_index: int
    prev_log_term: int
    entries: Log
    commit_index: int
    round: int = 0
    mtype: str = "AppendEntriesRequest"

    def __repr__(self) -> str:
        return _message_repr(self)


class AppendEntriesResponse(NamedTuple):
    source: Id
    dest: Id
    term: int
    success: bool
    match_index: int  # 0 without success
    round: int = 0
    incarnation: int = FIRST_INCARNATION  # of the sender
    mtype: str = "AppendEntriesResponse"

    def __repr__(self) -> str:
        return _message_repr(self)


class InstallSnapshot(NamedTuple):
    """A message with a whole snapshot. ``log`` holds the entries that it replaces, so properties can check them."""

    source: Id
    dest: Id
    term: int
    last_included_index: int
    log: Log
    machine: Machine | None = None
    round: int = 0
    mtype: str = "InstallSnapshot"

    def __repr__(self) -> str:
        return _message_repr(self)


class InstallSnapshotResponse(NamedTuple):
    source: Id
    dest: Id
    term: int
    match_index: int
    round: int = 0
    incarnation: int = FIRST_INCARNATION  # of the sender
    mtype: str = "InstallSnapshotResponse"

    def __repr__(self) -> str:
        return _message_repr(self)


class TimeoutNow(NamedTuple):
    """The leader asks the receiver to stand for election at once (dissertation 3.10)."""

    source: Id
    dest: Id
    term: int
    mtype: str = "TimeoutNow"

    def __repr__(self) -> str:
        return _message_repr(self)


Response: TypeAlias = RequestVoteResponse | AppendEntriesResponse | InstallSnapshotResponse

Message: TypeAlias = (
    RequestVoteRequest
    | RequestVoteResponse
    | AppendEntriesRequest
    | AppendEntriesResponse
    | InstallSnapshot
    | InstallSnapshotResponse
    | TimeoutNow
)


# --- the cluster -----------------------------------------------------------------------------------------------------


class Committed(NamedTuple):
    """An entry that some server considered committed, and the term in which that first happened."""

    term: int
    entry: Entry


class Served(NamedTuple):
    """The last read that was answered: its read index, and how many entries were committed when it was requested."""

    read_index: int
    floor: int


class Retired(NamedTuple):
    """An incarnation that has ended, and the log that it had made durable. Its responses may still be counted."""

    server: Id
    number: int
    log: Log


class History(NamedTuple):
    """Past events that no server remembers, recorded to check properties (raft.tla's history variables)."""

    elections: tuple[tuple[int, Id], ...] = ()  # (term, leader), ascending
    committed: tuple[Committed, ...] = ()
    deciding: Configuration | None = None  # membership: the configuration whose quorum committed the last of them
    served: Served | None = None
    conflicts: tuple[int, ...] = ()  # indexes at which two servers considered different entries committed
    clocks: tuple[int, ...] = ()  # leases: how far each server's clock is ahead of the slowest
    restarts: int = 0
    losses: int = 0
    requests: int = 0
    retired: tuple[Retired, ...] = ()  # ascending


class State(NamedTuple):
    servers: tuple[Server, ...]
    messages: tuple[Message, ...] = ()
    history: History = History()


class Action(NamedTuple):
    """A step of the Raft specification: a name, the acting server, and arguments that fix every choice it makes."""

    name: str
    server: Id = NOBODY
    arguments: tuple[Hashable, ...] = ()

    def __repr__(self) -> str:
        words = ([str(self.server)] if self.server else []) + [repr(argument) for argument in self.arguments]
        return f"{self.name}({', '.join(words)})"

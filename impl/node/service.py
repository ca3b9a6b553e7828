"""Defines what callers of a node see: request outcomes, node status and cluster administration.

Every request ends in one of three ways: with a response, with ``NotDone`` (no effect, now or later), or with
``OutcomeUnknown`` (it may have taken effect, or still may). Clients import this module, so it must stay cheap to load.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Literal, NamedTuple, Protocol, TypeAlias, cast

import msgspec

from telegraft.impl.raft.messages import Member, NodeId

Consistency: TypeAlias = Literal["linearizable", "lease", "stale"]
"""How recent the result of a query must be.

``linearizable`` reflects every write acknowledged before the query began. ``lease`` gives the same guarantee while
clock drift stays within the configured bound, and is cheaper on the leader. ``stale`` reflects whatever the queried
node has applied."""


class NotDone(Exception):
    """The request had no effect and never will, so it is safe to send again. HTTP 503.

    ``reason`` is a stable code (``no-leader``, ``not-leader``, ``overloaded``, ``lost-leadership``, ``transferring``,
    ``disk-full``, ``read-timeout`` ...); ``detail`` is a human-readable message.
    """

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason
        self.detail = detail

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.reason, self.detail)


class OutcomeUnknown(Exception):
    """The command may have been applied, or still may be. Retry with the same transaction id. HTTP 504."""

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.detail = detail


def detached[Failure: Exception](failure: Failure) -> Failure:
    """Return a copy of a request's failure without its traceback and context.

    A raised exception refers to the frames that it has passed. If one of them keeps it in a variable, that cycle holds
    the request's body in memory until the garbage collector runs. So keep a copy of a caught failure, and raise a copy
    of a kept one.
    """
    # ``copy.copy`` would keep the traceback in a program that uses tblib, as Dask does.
    make, arguments, *attributes = cast("tuple[Any, ...]", failure.__reduce__())
    copy: Failure = make(*arguments)
    if attributes:
        copy.__setstate__(attributes[0])
    return copy


ComparisonResult: TypeAlias = Literal["confirmed", "diverged", "disputed", "alone", "unconfirmed"]
"""What a comparison shows about one member's state; see ``telegraft.spec.state_comparison``."""


class LastComparison(msgspec.Struct, frozen=True):
    """The last comparison of one node's state with those of its peers."""

    result: ComparisonResult  # "confirmed", "diverged", "disputed", "alone" or "unconfirmed"
    index: int  # the log index at which the states were compared
    age_ms: int  # the time since the comparison

    def after(self, elapsed_s: float) -> LastComparison:
        """Return this comparison as it appears ``elapsed_s`` seconds later."""
        return LastComparison(self.result, self.index, self.age_ms + int(elapsed_s * 1000))


class ComparisonView(msgspec.Struct, frozen=True):
    """The results of one comparison, by member."""

    index: int
    members: dict[NodeId, ComparisonResult]

    @property
    def verdict(self) -> Literal["equal", "different", "unknown"]:
        results = set(self.members.values())
        if results & {"diverged", "disputed"}:
            return "different"
        return "equal" if results == {"confirmed"} else "unknown"


class SafetyCopy(msgspec.Struct, frozen=True):
    """Files that a repair or an operator has set aside in a data directory. They may hold deleted data."""

    name: str  # the path in the data directory
    cause: str  # "log-repair", "snapshot-repair", "state-repair", "operator" or "earlier-release"
    size_bytes: int
    expires: bool  # the node will erase it; otherwise it stays until an operator removes it


class NodeStatus(msgspec.Struct, frozen=True):
    """One node's current view of itself and its cluster."""

    cluster: str
    node_id: int
    run_id: str  # changes at every process start
    incarnation: int  # changes whenever its data directory is formatted or repaired; at first 1 for initial members
    membership: str  # "voter", "learner", "waiting" (not added yet), "removed", or "superseded" (the cluster knows
    # another data directory under this node id)
    role: str  # "follower", "pre-candidate", "candidate" or "leader"
    term: int
    leader_id: int  # 0 if unknown
    leader_url: str  # the leader's HTTP address; empty if unknown
    commit_index: int
    applied_index: int
    last_index: int
    configuration_index: int  # log index of the configuration in effect here; 0 for the initial one
    peer: str  # the address at which other nodes reach this one
    url: str  # the address at which clients reach this one
    peers: dict[int, str]  # node id -> HTTP address, this node included
    refuses_reads: str = ""  # "disk-full", "catching-up", "read-timeout", or the name of an alarm
    # The application fills in the next two fields.
    needs_sessions: bool = False  # callers must log in; otherwise the user id in a request is trusted
    certificate_days: int | None = None  # days until the first certificate expires; None without TLS
    write_ms: float | None = None  # latency of the last sampled write on this leader
    snapshot_progress_bytes: int = 0  # grows while a snapshot is written, received, verified or imported
    version: str = ""  # the version of Telegraft; empty if unknown
    epoch: int = 0  # changes whenever the cluster is restored from a backup; 0 if it never was
    alarms: dict[str, str] = {}  # what happened and what to do, by the name of each active alarm
    comparison: LastComparison | None = None  # None if there was none since the node started
    safety_copies: tuple[SafetyCopy, ...] = ()  # what is set aside in its data directory


class Leadership(NamedTuple):
    """One node's current view of who leads."""

    node_id: int  # the reporting node
    term: int
    leader_id: int  # 0 if unknown
    leader_url: str  # the leader's HTTP address; empty if unknown
    urls: tuple[str, ...] = ()  # the HTTP addresses of this node and of the members


class MemberHealth(msgspec.Struct, frozen=True):
    """The health of one member, as the leader sees it. None means unknown, as do the defaults.
    See ``telegraft.impl.node.membership.member_health``."""

    state: str = "unknown"  # or "healthy", "lagging", "disk-full", "unreachable"
    reachable: bool | None = None
    last_contact_ms: int | None = None  # time since it last answered this leader
    applied_index: int | None = None  # as it last reported
    version: str | None = None
    alarms: dict[str, str] = {}  # as it last reported
    comparison: LastComparison | None = None
    is_out_of_service: bool = False
    safety_copies: tuple[SafetyCopy, ...] = ()

    @property
    def public_state(self) -> str:
        """The state that operators see. Nodes send each other the alarms apart from the state."""
        if self.alarms and self.state in ("healthy", "lagging"):
            return "out-of-service" if self.is_out_of_service else "alarm"
        return self.state


class MemberView(msgspec.Struct, frozen=True):
    """One member, as the leader sees it."""

    node_id: NodeId
    incarnation: int
    peer: str  # peer address; empty if each node takes it from its configuration file
    url: str  # client address
    role: str  # "voter", "learner", "joining" (votes once the change is done) or "leaving" (votes until then)
    match_index: int  # last entry known to be durable on the member; 0 if unknown
    behind: int  # entries that it lacks, or has not applied while catching up; at least 1 if unreachable
    health: MemberHealth
    awaits_vote: bool = False  # it is a learner only until its repair has ended


class ClusterView(msgspec.Struct, frozen=True):
    """The cluster's members and log positions, as the leader sees them."""

    cluster: str
    configuration_index: int  # log index of the active configuration; 0 for the initial one
    changing: bool  # a membership change is in progress
    leader_id: NodeId
    term: int
    commit_index: int
    last_index: int
    members: tuple[MemberView, ...]
    configuration_term: int = 0  # term of that entry; 0 if committed long ago and no longer known


def cluster_status(
    members: Sequence[tuple[str, str]], *, changing: bool
) -> Literal["healthy", "degraded", "unavailable"]:
    """Return the overall health of a cluster that has a leader, given the role and the state of each member."""
    # During a membership change, both the old and the new voters need a majority. Otherwise the lists are equal.
    new_voters = [state for role, state in members if role in ("voter", "joining")]
    old_voters = [state for role, state in members if role in ("voter", "leaving")]
    if not _has_working_majority(new_voters) or not _has_working_majority(old_voters):
        return "unavailable"

    if changing or any(state != "healthy" for _, state in members):
        return "degraded"
    return "healthy"


def _has_working_majority(states: Sequence[str]) -> bool:
    working = [state for state in states if state in ("healthy", "lagging", "alarm", "unknown")]
    return 2 * len(working) > len(states)


class BackupView(msgspec.Struct, frozen=True):
    """The cluster name, last log index and size of a snapshot that is being backed up."""

    cluster: str
    index: int
    size_bytes: int
    is_confirmed: bool = False  # a majority is known to have had the same state


class BackupReader(NamedTuple):
    """Reads a snapshot file for a backup, in chunks and exactly as it is stored."""

    view: BackupView
    read: Callable[[int, int], Awaitable[bytes]]
    """Given an offset and a limit, return up to that many bytes. Raises ``NotDone`` if the snapshot is gone."""


class ClusterService(Protocol):
    """The administrative operations of a node."""

    async def cluster(self, *, timeout_s: float, confirm: bool = False) -> ClusterView:
        """Return the members with their health and replication progress. With ``confirm``, the leader first waits for
        their answers to a heartbeat. Raises ``NotDone``."""
        ...

    async def reconfigure(
        self,
        expected_index: int,
        expected_term: int,
        members: tuple[Member, ...],
        voters: tuple[NodeId, ...],
        *,
        timeout_s: float,
        force: bool = False,
    ) -> int:
        """Set the members and voters, provided that the configuration still has the expected index and term (from
        ``ClusterView``). ``force`` skips the check that a quorum of the new voters is reachable.

        Returns the index of the new configuration once it is committed. Raises ``NotDone`` (``configuration-changed``,
        ``change-in-progress``, ``bad-change``, ``not-caught-up``, ``no-quorum`` ...) or ``OutcomeUnknown``.
        """
        ...

    async def transfer(self, target: NodeId, *, timeout_s: float) -> None:
        """Transfer leadership to this voter (0: the one with the longest log). Returns once it has begun its election.

        Raises ``NotDone`` (``unknown-member``, ``transfer-failed`` ...) or ``OutcomeUnknown``.
        """
        ...

    async def compare(self) -> ComparisonView:
        """Compare the states of all members now, which takes as long as reading them. Raises ``NotDone``."""
        ...

    def backup(self, *, fresh: bool, timeout_s: float) -> AbstractAsyncContextManager[BackupReader]:
        """Open this node's newest snapshot, or take a new one if ``fresh``. Raises ``NotDone``, for example if that
        makes no progress for ``timeout_s``."""
        ...

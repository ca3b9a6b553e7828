"""Defines the requests of the harness to a node's tracer process, and their reply."""

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple, TypeAlias

from telegraft.harness.cluster.tracer.crash_points import CrashPoint, DiskCall

SyncFault: TypeAlias = Literal["slow", "hung", "failed"]

CrashState: TypeAlias = Literal["kill", "ext4", "ext4-later", "reordered", "posix"]
"""What a crash leaves, the mildest first: all writes; what ext4 has saved, before and after the timer of its journal;
and only what was synced."""


FirstStart: TypeAlias = Literal["spared", "taken", "ordinary"]
"""What a power loss does to the names and contents that the node's first start has left unsynced: it keeps all, takes
all, or treats them like later ones. See ``telegraft.harness.cluster.tracer.durability.first_start``."""


class UnjudgedFile(NamedTuple):
    """A file that a node has written, and that a power loss could not roll back."""

    path: str
    reason: str
    could_hide_loss: bool


class LostFile(NamedTuple):
    """A name in a node's directory that a power loss has changed, or whose file it has changed."""

    path: str  # relative to the node's directory
    size_before: int | None  # None if the name did not exist; 0 for anything but a regular file
    size_after: int | None
    what: str  # completes a sentence that begins with the path, such as "lost unsynced data"
    ext4_keeps: bool  # whether ext4 would have kept what was lost here, or a part of it
    node: int = 0  # in the image of a cluster, its member


class Loss(NamedTuple):
    """What one power loss has discarded.

    If ``ext4_keeps`` holds for no file in any loss of a run, its findings can happen on ext4. Otherwise they may or may
    not depend on those files, which a run with ``--file-system ext4`` shows.
    """

    at_ns: int  # of ``time.monotonic_ns``
    files: tuple[LostFile, ...]  # by path
    startup_names: tuple[str, ...] = ()  # the paths that have lost a name or content from before the workload
    has_spared: bool = False  # it has left some of those to a later loss
    is_after_timer: bool = False  # it was to follow the journal's timer
    has_kept_names: bool = False  # and did, which beyond ext4 needs an unsynced copy
    was_at_copy: bool = False  # see ``PowerLoss.relies_on_unsynced_copy``


class Place(NamedTuple):
    """What a thread has just done. ``telegraft.harness.cluster.tracer.places`` defines this and the following terms."""

    call: str  # its kind
    after: str = ""  # the kind of a recent change of names, or of the same call if this repeats it
    distance: int = 0  # from that call
    is_return: bool = False  # the call is a rename that has not yet returned to the program
    is_moment: bool = False  # ``call`` names a moment that the harness has chosen, such as the end of an action


class Effect(NamedTuple):
    """What tells the visits of a place apart."""

    growth: int = 0  # 1 if the call has made its file longer, and -1 if shorter
    coming: str = ""  # the kind of the thread's next call, if that is about to begin
    cuts_file: bool = False  # that call is a truncation which discards something


class Take(NamedTuple):
    """The crash images of one visit."""

    place: Place
    at_ns: int  # of ``time.monotonic_ns``
    images: dict[CrashState, int]  # equal images have the same number
    outside: frozenset[tuple[str, str]]  # see ``OutsideFiles.visible_state``
    calls: tuple[str, ...] = ()  # the last few of its thread, and those of other threads on the same files
    recent: tuple[str, ...] = ()  # their kinds
    last_call: str = ""  # the last of ``calls``, without its number of repetitions
    next_call: str = ""  # the next of its thread or on its file; empty at the end of the workload
    next_kind: str = ""
    effect: Effect = Effect()
    is_regular: bool = True  # the number of its visit is a power of two, or in a cluster perhaps of eight
    other_places: frozenset[Place] = frozenset()  # where the other threads were, also those of other members
    follows_start: bool = False  # it is the first visit since a restart
    is_down: bool = False  # the member had been killed, and had not started again
    node: int = 0  # in a cluster, the member that was at the place
    own_images: tuple[int, ...] = ()  # of that member alone in each state, with its own numbers
    peers: tuple[Take, ...] = ()  # the parts of the other members in that cut, each with its last calls


class Takes(NamedTuple):
    """The outcome of taking crash images."""

    takes: list[Take]  # oldest first; the last is of the directory after a real kill
    visits: Counter[Place]  # also if it gave no steady image
    limit: str  # describes the limit that left places without an image, if any
    followed: tuple[Take, ...] = ()  # this member's parts in the cuts of the others, with the same times


class Peers(NamedTuple):
    """The pipes that a tracer shares with those of the other members; see ``telegraft.harness.cluster.tracer.cuts``."""

    own: int  # its index in ``outboxes``
    inbox: int
    outboxes: tuple[int, ...]
    turn: tuple[int, int]

    @property
    def descriptors(self) -> tuple[int, ...]:
        return self.inbox, *self.outboxes, *self.turn


KILL = 0
"""In place of an error number: the node is killed before the call."""


class StartFault(NamedTuple):
    """What happens to one file call in a start."""

    kind: str  # the call, without the varying parts of its paths
    error: int
    is_rare: bool = False  # the call only looks up a name
    skip: int = 0  # how many calls of its kind pass first

    @property
    def at_first_call(self) -> StartFault:
        return self._replace(skip=0)


class CallSeries(NamedTuple):
    """The calls of one kind in a start."""

    length: int
    last_file: int = 0  # how many of them precede the last change to another file


class StartTrace(NamedTuple):
    """What a node did in one start, until a fault hit it or it had answered its reads."""

    possible: dict[StartFault, CallSeries]  # at the first call of each kind, in the order of those
    changes: tuple[str, ...]  # the last few calls that changed its directory
    hit: str  # the call that the fault has hit, if any


@dataclass(frozen=True)
class TracerSettings:
    """The first message to a tracer."""

    directory: Path
    control_file: Path  # has the disk's faults; see ``telegraft.harness.cluster.disk_control``
    loses_unsynced: bool = True
    delays_syncs: bool = True  # False if the node simulates slow and hung syncs itself
    scratch_patterns: tuple[str, ...] = ()  # see ``System.scratch_files``
    max_data_bytes: int = 2**30  # the most data of the node that is held in memory
    writers_timeout_s: float = 10.0  # for other processes to close the node's files after a kill
    only_aims: bool = False  # no fault needs the tracer, so the node runs without it after any problem
    follows_ext4: bool = False  # a power loss keeps what ext4 would, beyond the promises of fsync(2)
    keeps_startup_names: bool = False  # names and content from before the workload count as written back
    clock_file: Path | None = None  # has the offset for Go programs; see ``telegraft.harness.cluster.vdso``
    stops_at_syncs: bool = True  # False if the node is traced only for its clock or its files
    watches_files: bool = False  # the paths that the node writes are noted; see ``TakeWritten``
    crash_states: tuple[CrashState, ...] = ()  # those of which the workload takes images
    peers: Peers | None = None  # set if those are images of a whole cluster
    takes_places: bool = True  # False if only the images of the ends of the workload and the run are needed
    disturbs_starts: bool = False  # the tracer does nothing else; see ``WatchStart``


@dataclass(frozen=True)
class Begin:
    """The node is about to start. What was written to its directory while it was down is durable."""

    harness_files: frozenset[str]  # written by the node for the harness, such as its output


@dataclass(frozen=True)
class Attach:
    process: int


@dataclass(frozen=True)
class BeginWorkload:
    """The node is set up. The calls that it has made so far say nothing about those to come."""


@dataclass(frozen=True)
class Aim:
    """Stop the node at this point, unless it has reached one already. None lets it go on."""

    point: CrashPoint | None


@dataclass(frozen=True)
class End:
    """The node was killed or has exited. Its unsynced writes stay, and a later power loss can discard them."""


@dataclass(frozen=True)
class PowerOff:
    """Kill what is left of the node, and discard its unsynced writes: all, or a part that is drawn from ``seed``."""

    seed: str | None
    is_after_timer: bool = False  # the journal has just committed by itself
    first_start: FirstStart = "ordinary"


@dataclass(frozen=True)
class Query:
    with_files: bool = False  # whether to update ``TracerStatus.unjudged``


@dataclass(frozen=True)
class TakeWritten:
    """Set ``TracerStatus.written`` in the reply."""


@dataclass(frozen=True)
class VisitMoment:
    """Count this moment as a visit of the place with this name."""

    name: str


@dataclass(frozen=True)
class EndWorkload:
    """Take crash images now, and at no later call."""


@dataclass(frozen=True)
class ListTakes:
    """The node has been killed. Set ``TracerStatus.takes`` in the reply."""


@dataclass(frozen=True)
class Restore:
    """Write a crash image into the node's directory, or into the new directory ``copy``."""

    image: int
    copy: Path | None = None
    is_fresh: bool = False  # create every file anew
    since: int | None = None  # set ``TracerStatus.lost`` to what the image lacks of this one
    is_after_start: bool = False  # a start has made that difference, rather than a power loss
    only_compares: bool = False  # nothing is written


@dataclass(frozen=True)
class TakeDirectory:
    """A recovery has been killed. Make its files an image, and set ``TracerStatus.image`` to its number."""


@dataclass(frozen=True)
class WatchStart:
    """Follow the file calls of the coming start, and inject this fault."""

    fault: StartFault | None


@dataclass(frozen=True)
class EndStart:
    """Inject nothing from now on. Set ``TracerStatus.start`` in the reply."""


Request = (
    Begin
    | Attach
    | BeginWorkload
    | Aim
    | End
    | PowerOff
    | Query
    | TakeWritten
    | VisitMoment
    | EndWorkload
    | ListTakes
    | Restore
    | TakeDirectory
    | WatchStart
    | EndStart
)


@dataclass
class TracerStatus:
    """The reply to every request. The counters cover all starts of the node."""

    problem: str = ""  # why the node's syncs cannot be tracked; once set, nothing is discarded
    clock_problem: str = ""  # why the clock of a Go program could not be shifted
    has_seen_writes: bool = False
    writes_lost: int = 0  # pages and names
    losses: list[Loss] = field(default_factory=list)  # one for each power loss
    unjudged: list[UnjudgedFile] = field(default_factory=list)
    written: set[str] = field(default_factory=set)  # the paths opened for writing or renamed to since the last time
    affected_syncs: Counter[SyncFault] = field(default_factory=Counter)
    has_failed_sync: bool = False  # since the node's last start
    refused_calls: set[str] = field(default_factory=set)  # since the node's last start
    held_syncs: int = 0  # those that are waiting now
    has_groups: bool = False  # whether the node has synced or renamed anything during the workload
    has_seen_copy: bool = False  # whether the node has relied on an unsynced copy at any sync of the workload
    has_reached_copy: bool = False  # ``reached`` is a sync during which the node relies on an unsynced copy
    reached: DiskCall | None = None  # the call of the current crash point, once it has come
    losses_during_sync: int = 0
    lookups: int = 0  # of names
    bytes_read: int = 0
    taking_s: float = 0.0  # how long the node has waited for crash images
    takes: Takes | None = None
    image: int | None = None
    start: StartTrace | None = None
    lost: list[LostFile] = field(default_factory=list)
    copy_error: OSError | None = None  # of a ``Restore``; it leaves the tracer intact
    outside_data: set[str] = field(default_factory=set)  # the paths of ``Take.outside`` that a recovery has read

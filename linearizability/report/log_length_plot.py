"""Computes the report's step plot of a log's length over time.

Position p is written between ``earliest[p]`` and ``latest[p]`` (``linearizability.log.write_time_bounds``). At time t
the log is *possibly* as long as the last p with earliest[p] <= t, and *certainly* as long as the last p with latest[p]
<= t; the true length lies between these two lines. Reads are marks at the length they observed, and a mark outside the
band is impossible. If several operations requested the same entry, as in a retried transaction, the first counts.

Conflicting bounds would make the lines cross. The plot is less exact than the checker, which may also have found
nothing or not finished, so the lines cross only where the operations named by the verdict conflict, and otherwise just
meet.

The appends and reads to plot come from ``Model.logs``. If they disagree on a message's position, the first is used.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, pairwise
from typing import Any, TypeAlias

from linearizability.log.claims import NO_BOUND, NO_POSITION, Append, Claims, Observation
from linearizability.log.content_conflicts import shown_messages
from linearizability.log.write_time_bounds import Bounds
from linearizability.shared_output.formatting import shortened, visible

MAX_LOGS = 24
"""Maximum logs per page: those in the contradiction first, then the longest."""

MAX_POINTS = 1_000_000
"""Maximum positions and marks per page; logs that exceed it are skipped, except the first."""

MAX_READ_MESSAGES = 2_000_000
"""If reads return more messages than this, only the positions returned by appends are used."""

MAX_EXTRA_POSITIONS = 20
"""Maximum positions drawn beyond the number of appends, for claims of a greater length."""

NAME_COLUMNS = 60


@dataclass(frozen=True, slots=True)
class LengthRead:
    """A read that showed the log's length to be between ``least`` and ``most`` (None if there is no upper bound)."""

    index: int
    least: int
    most: int | None


@dataclass(frozen=True, slots=True)
class LogPlot:
    """The data for plotting one log's length over time. ``earliest[p - 1]`` and ``latest[p - 1]`` bound when position p
    was written (None if unbounded). ``appends`` holds (operation index, position) where the position is known."""

    name: str
    earliest: tuple[int | None, ...]
    latest: tuple[int | None, ...]
    reads: tuple[LengthRead, ...]
    appends: tuple[tuple[int, int], ...]

    @property
    def length(self) -> int:
        return len(self.earliest)

    @property
    def crosses(self) -> bool:
        """Whether the lower bound on the length exceeds the upper bound at some time, which shows a violation."""
        both = zip(self.earliest, self.latest, strict=True)
        return any(early is not None and late is not None and early > late for early, late in both)


def build_plot(name: str, claims: Claims, core: Collection[int] | None = None) -> LogPlot:
    """Build the plot of one log. Its lower and upper bounds cross only where the operations with indices in ``core``
    conflict, or, if ``core`` is None, wherever any operations do."""
    position_of = _positions(claims)
    claimed = max([*position_of.values(), *(read.least for read in claims.observations)], default=0)
    size = min(claimed, len(claims.appends) + MAX_EXTRA_POSITIONS)

    located = []
    for append in claims.appends:
        position = position_of.get(append.message, NO_POSITION)
        if append.op.index >= 0 and NO_POSITION < position <= size:
            located.append((append, position))
    present = [p.observation(position_of[p.message]) for p in claims.presences if p.message in position_of]
    reads = sorted([*claims.observations, *present], key=lambda read: (read.op.call, read.op.index))

    earliest, latest = _lines(size, located, reads)
    if core is not None:
        core_appends = [(append, position) for append, position in located if append.op.index in core]
        core_reads = [read for read in reads if read.op.index in core]
        of_core = _lines(size, core_appends, core_reads)
        earliest, latest = _limit_crossings(of_core, earliest, latest)

    return LogPlot(
        name=name,
        earliest=_without_sentinel(earliest, -NO_BOUND),
        latest=_without_sentinel(latest, NO_BOUND),
        reads=_length_reads(reads, size),
        appends=tuple((append.op.index, position) for append, position in located),
    )


def _without_sentinel(instants: Sequence[int], unbounded: int) -> tuple[int | None, ...]:
    return tuple(None if at == unbounded else at for at in instants)


def _length_reads(reads: Sequence[Observation], size: int) -> tuple[LengthRead, ...]:
    """Return the reads that bound the log's length, clipped to a plot of ``size`` positions."""
    bounding = []
    for read in reads:
        most = read.most if read.most < NO_BOUND else None
        if read.least or most is not None:
            bounding.append(LengthRead(read.op.index, min(read.least, size), most))
    return tuple(bounding)


_Lines: TypeAlias = tuple[Sequence[int], Sequence[int]]
"""The earliest and latest write time of each position; both are nondecreasing."""


def _lines(size: int, appends: Sequence[tuple[Append, int]], reads: Sequence[Observation]) -> _Lines:
    """Return the earliest and the latest times at which positions 1 to ``size`` can have been written."""
    bounds = Bounds(size)
    called: dict[int, int] = {}
    for append, position in appends:
        called[position] = min(append.op.call, called.get(position, append.op.call))
        if append.op.ret is not None:
            bounds.written_by(position, append.op.ret)
    for position, call in called.items():
        bounds.written_after(position, call)
    for read in reads:
        bounds.observe(read)
    bounds.propagate()
    return bounds.earliest[1:], bounds.latest[1:]


def _limit_crossings(of_core: _Lines, earliest: Sequence[int], latest: Sequence[int]) -> _Lines:
    """Return the lower and upper bounds on write times, adjusted so that they cross only where ``of_core``, the bounds
    from the contradicting operations alone, cross. Pointwise minima and maxima keep them nondecreasing."""
    possible = [min(early, max(late, own)) for early, late, own in zip(earliest, latest, of_core[0], strict=True)]
    certain = [max(late, min(early, own)) for early, late, own in zip(possible, latest, of_core[1], strict=True)]
    return possible, certain


def _positions(claims: Claims) -> dict[Hashable, int]:
    found: dict[Hashable, int] = {a.message: a.position for a in claims.appends if a.position != NO_POSITION}
    if sum(len(read.shown) for read in claims.observations) > MAX_READ_MESSAGES:
        return found
    for _, position, message in shown_messages(claims):
        found.setdefault(message, position)
    return found


def select_plots(logs: Mapping[str, Claims], core: Iterable[int]) -> list[LogPlot]:
    """Return the log-length plots for a report: first the logs that contain a contradicting operation (``core`` holds
    their indices), then the longest logs."""
    core_indices = set(core)

    def is_in_core(claims: Claims) -> bool:
        both: Iterable[Append | Observation] = chain(claims.appends, claims.observations)
        return any(claim.op.index in core_indices for claim in both)

    def priority(item: tuple[str, Claims]) -> tuple[bool, int, str]:
        name, claims = item
        return (not is_in_core(claims), -len(claims.appends) - len(claims.observations), name)

    plots: list[LogPlot] = []
    points = 0
    for name, claims in sorted(logs.items(), key=priority)[:MAX_LOGS]:
        plot = build_plot(name, claims, core_indices)
        points += plot.length + len(plot.reads)
        if plot.length and (not plots or points <= MAX_POINTS):
            plots.append(plot)
    return plots


def encode_plots(
    found: Sequence[LogPlot], position_of: Mapping[int, int], ticks: Callable[[int], int]
) -> list[dict[str, Any]]:
    """Encode plots for the page's scripts. ``position_of`` maps an operation's index to its position on the page.

    ``earliest`` and ``latest`` are nondecreasing times, delta-encoded. The first ``unbounded`` positions have no
    earliest time, and those past the end of ``latest`` have no latest time. In ``most``, -1 means unbounded.
    """
    return [_encode_plot(plot, position_of, ticks) for plot in found]


def _encode_plot(plot: LogPlot, position_of: Mapping[int, int], ticks: Callable[[int], int]) -> dict[str, Any]:
    earliest = [ticks(at) for at in plot.earliest if at is not None]
    latest = [ticks(at) for at in plot.latest if at is not None]
    reads = [read for read in plot.reads if read.index in position_of]
    appends = [(index, position) for index, position in plot.appends if index in position_of]
    return {
        "name": visible(shortened(plot.name, NAME_COLUMNS)),
        "length": plot.length,
        "unbounded": plot.earliest.count(None),
        "earliest": _deltas(earliest),
        "latest": _deltas(latest),
        "reads": [position_of[read.index] for read in reads],
        "least": [read.least for read in reads],
        "most": [-1 if read.most is None else read.most for read in reads],
        "appends": [position_of[index] for index, _ in appends],
        "positions": [position for _, position in appends],
    }


def _deltas(times: Sequence[int]) -> list[int]:
    return [later - earlier for earlier, later in pairwise([0, *times])]

"""Prepares a history for display: operation text, one timeline row per client, groups, faults and leaders.

Charts show the recorded requests and responses, in the same form for every model. Long values are abbreviated so that
the page stays loadable. If the first timestamp is far from zero, as with Unix time, times are relative to it.

Each client has one *lane*. A client takes a new process number after each unknown outcome; as in Jepsen, process p
belongs to client p modulo the number of clients. If that number is neither given nor inferable (``infer_clients``),
every process has a lane. The operations that stand for an initial value are in no file, and so in no chart.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import filterfalse, islice
from json.encoder import encode_basestring
from pathlib import Path
from typing import Any

from linearizability.formats.reader import LEADER_DOWN
from linearizability.history import UNKNOWN, History, Operation, Outcome, Process
from linearizability.report.fault_intervals import Fault, FaultPairing, Leadership, leaderships
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.shared_output import palette
from linearizability.shared_output.formatting import NANOSECONDS, NS_PER_S, clock_of, columns, shortened, visible
from linearizability.values import ByContent, is_initial, sorted_for_display
from linearizability.values.maps import MAP_TYPES

VALUE_COLUMNS = 120
"""Values are truncated to this many columns, so that a page of 100,000 operations stays loadable."""

LIST_END_ITEMS = 3
"""The number of items of a long list that are shown at either end."""

VALUE_DEPTH = 4
"""The levels of nested lists and objects that are shown."""

MAX_ABSOLUTE_START = 10_000 * NS_PER_S
"""If the first timestamp is later than this, displayed times are relative to it."""

MAX_KINDS = 60
"""The maximum number of operation kinds on a page; the rarest are merged."""

OTHER_KINDS = "other"

JSON_CONSTANTS = {None: "null", True: "true", False: "false"}

MAX_DECIMAL_BITS = 14_000
"""Python refuses to write an integer of more than 4,300 decimal digits."""

DISPLAY_OUTCOMES = {
    Outcome.OK: DisplayOutcome.OK,
    Outcome.FAIL: DisplayOutcome.FAIL,
    Outcome.UNKNOWN: DisplayOutcome.UNKNOWN,
    Outcome.PENDING: DisplayOutcome.UNKNOWN,
}

NO_RESPONSE = {
    Outcome.OK: "reply not recorded",
    Outcome.FAIL: "not done",
    Outcome.UNKNOWN: "outcome unknown",
    Outcome.PENDING: "still pending at the end of the history",
}


class HistoryView:
    """A history prepared for display. The report of a particular system subclasses it.

    ``groups`` names the groups of operations, such as partitions, and ``group_of`` maps an operation's index to its
    group. ``clients`` is the number of clients, if known.
    """

    group_noun = "partition"
    search_hint = "a value, a key, #operation"
    outcomes: tuple[DisplayOutcome, ...] = (DisplayOutcome.OK, DisplayOutcome.FAIL, DisplayOutcome.UNKNOWN)
    first_kinds: tuple[str, ...] = ()  # listed in this order; all others follow by name

    def __init__(
        self,
        history: History,
        groups: Sequence[str] = (),
        group_of: Mapping[int, int] | None = None,
        clients: int | None = None,
    ) -> None:
        self.history = history
        self.groups = groups
        self.group_of = group_of or {}
        self.clock = clock_of(history)
        recorded = filterfalse(is_initial, (*history.operations, *history.failed))
        self.operations = sorted(recorded, key=lambda op: (op.call, op.index))
        instants = [record.time for record in (*history.faults, *history.observations)]
        instants += [at for op in self.operations for at in (op.call, self.end_time(op)) if at is not None]
        self.start = min(instants, default=0)
        self.end = max(instants, default=0)
        self.origin = self.start if self.clock is NANOSECONDS and self.start > MAX_ABSOLUTE_START else 0
        self.lanes, self.lane_of = self._lanes(clients)

    # --- hooks for subclasses -----------------------------------------------------------------------------------------

    @property
    def location_prefix(self) -> str:
        """The text before an operation's index in a reference to the file, such as ``In h.jsonl: operation``."""
        return f"In {self.name}: operation"

    def request_text(self, op: Operation) -> str:
        """Format the recorded request."""
        if isinstance(op.input, tuple) and len(op.input) == 2 and isinstance(op.input[0], str):
            f, value = op.input
            return display_text(f) if value is None else display_value(value, f"{f} ")
        return display_value(op.input)

    def response_text(self, op: Operation) -> str:
        """Format the recorded response, or the outcome if there is none."""
        if op.output is UNKNOWN or op.outcome is not Outcome.OK:
            return NO_RESPONSE[op.outcome]
        return display_value(op.output)

    def outcome(self, op: Operation) -> DisplayOutcome:
        return DISPLAY_OUTCOMES[op.outcome]

    def end_time(self, op: Operation) -> int | None:
        """Return when the client got its response or timed out; None if that was not recorded."""
        return op.ret

    # --- shared behavior ----------------------------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """The history's file name. The folder is omitted so that the report is the same wherever the file is."""
        return Path(self.history.source).name or "a history"

    def ticks(self, at: int) -> int:
        """Convert a timestamp of the history to the time shown in the report, which is relative to ``origin``."""
        return at - self.origin

    @cached_property
    def kinds(self) -> list[str]:
        """The operation names, in a fixed order so that similar runs use the same colors."""
        counts = Counter(map(name_of, self.operations))
        if len(counts) <= MAX_KINDS:
            return sorted(counts, key=self._kind_order)
        frequent = {kind for kind, _ in counts.most_common(MAX_KINDS - 1)} - {OTHER_KINDS}
        return [*sorted(frequent, key=self._kind_order), OTHER_KINDS]

    def _kind_order(self, kind: str) -> tuple[int, str]:
        return self.first_kinds.index(kind) if kind in self.first_kinds else len(self.first_kinds), kind

    def kind(self, op: Operation) -> str:
        name = name_of(op)
        return name if name in self.kind_colors else OTHER_KINDS

    def _lanes(self, clients: int | None) -> tuple[tuple[str, ...], dict[Process, int]]:
        """Return the names of the timeline's rows (one per client or process), and the row of each process."""
        processes: list[Process] = list(dict.fromkeys(op.process for op in self.operations))
        numbers = [process for process in processes if isinstance(process, int)]
        if clients is None and len(numbers) == len(processes):
            clients = self._inferred_clients(numbers)

        if clients is not None and len(numbers) == len(processes):
            names = tuple(f"client {lane}" for lane in range(clients))
            lane_of: dict[Process, int] = {process: process % clients for process in numbers}
        else:
            ordered: list[Process] = [*sorted(numbers), *sorted(name for name in processes if isinstance(name, str))]
            names = tuple(visible(f"process {process}") for process in ordered)
            lane_of = {process: lane for lane, process in enumerate(ordered)}
        return names, lane_of

    def _inferred_clients(self, numbers: list[int]) -> int | None:
        """Return the number of clients behind these process numbers, or None if no client seems to have used two."""
        unknown = {op.process for op in self.operations if op.outcome in (Outcome.UNKNOWN, Outcome.PENDING)}
        inferred = infer_clients(numbers, unknown)
        if inferred is not None and inferred < len(numbers):
            return inferred
        return None

    @cached_property
    def faults(self) -> tuple[Fault, ...]:
        """The fault intervals, with times relative to ``origin``. A malformed list of nodes is shown as text."""
        pairing = FaultPairing()
        for record in self.history.faults:
            try:
                pairing.add(self.ticks(record.time), record.f, record.value)
            except ValueError:
                pairing.add(self.ticks(record.time), record.f, format_value(record.value))
        return pairing.faults()

    @cached_property
    def leaders(self) -> tuple[Leadership, ...]:
        """The leader intervals, with times relative to ``origin``. Records without a node or term are ignored."""
        seen = []
        for record in self.history.observations:
            value = record.value
            if record.f == "leader" and isinstance(value, MAP_TYPES) and isinstance(value.get("term"), int):
                node = value.get("node")
                term = value["term"] if value.get("has_terms", True) else None
                seen += [] if node is None else [(self.ticks(record.time), str(node), term)]
            elif record.f == LEADER_DOWN:
                seen.append((self.ticks(record.time), "", None))
        return leaderships(seen, self.ticks(self.end))

    @cached_property
    def kind_colors(self) -> dict[str, str]:
        return dict(zip(self.kinds, palette.kind_colors(len(self.kinds)), strict=True))

    @cached_property
    def family_colors(self) -> dict[str, str]:
        return palette.family_colors(fault.family for fault in self.faults)

    @cached_property
    def node_colors(self) -> dict[str, str]:
        return palette.node_colors(leader.node for leader in self.leaders)


def infer_clients(processes: Collection[int], unknown: Collection[Process]) -> int | None:
    """Return the smallest number of clients that could have used these process numbers; None if no number fits.

    With c clients, every process p >= c replaces process p - c, which must be in ``unknown`` (had an unknown outcome).
    """
    numbers = sorted(processes)
    dense = next((i for i, number in enumerate(numbers) if number != i), len(numbers))  # clients count from 0
    return next(
        (clients for clients in range(1, dense + 1) if all(n - clients in unknown for n in numbers[clients:])), None
    )


def name_of(op: Operation) -> str:
    """Return the recorded name of an operation, such as ``read``."""
    given = op.input
    return given[0] if isinstance(given, tuple) and given and isinstance(given[0], str) else "operation"


def display_text(text: str) -> str:
    return visible(shortened(text, VALUE_COLUMNS))


def display_value(value: Any, text: str = "") -> str:
    """Return the ``display_text`` of ``text`` and a formatted value, without formatting the part that is cut."""
    for piece in _pieces(value, VALUE_DEPTH):
        text += piece
        if len(text) > VALUE_COLUMNS and columns(text) > VALUE_COLUMNS:
            break
    return display_text(text)


def number_text(number: float) -> str:
    return hex(number) if isinstance(number, int) and number.bit_length() > MAX_DECIMAL_BITS else repr(number)


def format_value(value: Any) -> str:
    """Format a value as JSON if possible, abbreviating long lists and strings."""
    return "".join(_pieces(value, VALUE_DEPTH))


def _pieces(value: Any, depth: int, before: str = "") -> Iterable[str]:
    """Return the text of a value in pieces, of which the first begins with ``before``. A collection's are lazy."""
    if isinstance(value, str):
        return (before + encode_basestring(value[:VALUE_COLUMNS]),)
    if value is None or isinstance(value, bool):
        return (before + JSON_CONSTANTS[value],)
    if isinstance(value, (int, float)):
        return (before + number_text(value),)
    if depth == 0:
        return (before + "…",)
    if isinstance(value, (list, tuple)):  # most collections, and faster to tell than a ``Sequence``
        return _list_pieces(value, depth, before)
    if isinstance(value, Mapping):
        return _object_pieces(value, depth, before)
    if isinstance(value, (set, frozenset)):
        elements = [each.value if isinstance(each, ByContent) else each for each in value]
        return _list_pieces(sorted_for_display(elements), depth, before)
    if isinstance(value, Sequence) and not isinstance(value, bytes):
        return _list_pieces(value, depth, before)
    return (before + repr(value),)


def _list_pieces(items: Sequence[Any], depth: int, before: str) -> Iterator[str]:
    yield before + "["
    omitted = len(items) - 2 * LIST_END_ITEMS
    separator = ""
    for item in items[:LIST_END_ITEMS] if omitted > 1 else items:
        yield from _pieces(item, depth - 1, separator)
        separator = ", "
    if omitted > 1:
        yield f", … {omitted:,} more …"
        for item in items[-LIST_END_ITEMS:]:
            yield from _pieces(item, depth - 1, separator)
    yield "]"


def _object_pieces(fields: Mapping[Any, Any], depth: int, before: str) -> Iterator[str]:
    yield before + "{"
    separator = ""
    for name, content in islice(fields.items(), VALUE_COLUMNS):
        yield from _pieces(name, 1, separator)
        yield from _pieces(content, depth - 1, ": ")
        separator = ", "
    yield "}"

"""Models a set that starts empty.

Inputs are ``("add", element)``, ``("remove", element)``, ``("contains", element)`` and ``("read", anything)``, which
returns each element once, in any order, or null if there is none. Maelstrom's ``broadcast`` is an add. An add or remove
that changed nothing may return false; ``partition`` rewrites it to a lookup. Each element is a partition, unless a read
of the whole set ties them together.

``element_fast_path`` decides an element that is added and removed at most once, in linear time.
``grow_only_fast_path`` decides a history of adds and reads in which no element is added twice, in n log n steps plus
the elements read. ``guide`` serves other histories with reads. ``eventual_set`` checks a set that is only
eventually consistent.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias, cast

from linearizability.fast_check import FastResult
from linearizability.formats.fields import FINAL_READ
from linearizability.history import UNKNOWN, HistoryError, Operation, rewrite
from linearizability.model import WHOLE, Model, TrustedPartitions, outcome_suffix, project_by_partition
from linearizability.models.initial_value_matching import match_values, require_initial
from linearizability.models.intervals import count_lost, is_hard_to_search, is_long, is_read
from linearizability.models.operation_parsing import parse_request, require_acknowledgment
from linearizability.models.set import element_fast_path, grow_only_fast_path
from linearizability.models.set.wrong_elements import Repeated
from linearizability.subclass_overrides import built_in
from linearizability.values import PLAIN, as_value, literal, sorted_for_display
from linearizability.values.packed_sets import MIN_ELEMENTS, PACKING, PackedSet, with_element, without_element
from linearizability.verdict import Verdict
lazy from linearizability.models.guided_check import GuidedCheck
lazy from linearizability.models.set.guide import SetGuide

BROADCAST = "broadcast"

OPERATIONS = ("add", "remove", "contains", "read", FINAL_READ, BROADCAST)

NO_OP_UPDATES = {"add": "not added", "remove": "not removed"}
"""The rewritten names of updates that returned false."""

Elements: TypeAlias = frozenset[Hashable]


@built_in
class Set(Model[Elements]):
    name = "set"

    def init(self) -> Elements:
        return frozenset()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return match_values(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, list | tuple | set | frozenset)
        require_initial(is_valid, "a set", initial, "Give the list of its elements")
        return [(("add", element), UNKNOWN) for element in initial]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts = TrustedPartitions()
        for op in operations:
            f, element = op.input if type(op.input) is tuple and len(op.input) == 2 else (None, None)
            is_plain = type(op.output) is bool if f == "contains" else op.output is None and f in ("add", "remove")
            if not is_plain or type(element) not in PLAIN:
                f, element = (op := normalize(op)).input
            if f == "read":
                return TrustedPartitions({WHOLE: [normalize(each) for each in operations]})
            if element in parts:
                parts[element].append(op)
            else:
                parts[element] = [op]
        return parts

    projections = project_by_partition

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        f, element = operation.input
        return None if f in ("read", FINAL_READ) else (as_value(element), 0)

    def step(self, state: Elements, input: Any, output: Any) -> Iterable[Elements]:
        f, element = input
        if f == "add":
            return (with_element(state, element),)
        if f == "remove":
            return (without_element(state, element),)
        if output is UNKNOWN:
            return (state,)
        reported = state if f == "read" else element in state
        return (state,) if output == reported else ()

    def observes(self, input: Any, output: Any) -> bool:
        return self.is_read_only(input)

    def is_read_only(self, input: Any) -> bool:
        return input[0] not in ("add", "remove")

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        if len(operations) == 1 and operations[0].input[0] == "add":
            return FastResult(Verdict.VALID, grow_only_fast_path.METHOD, operations, True)
        found = element_fast_path.check(operations, tick) or grow_only_fast_path.check(operations, tick)
        if found is not None or not any(map(is_read, operations)):
            return found
        # Even a few lost updates of different elements multiply the states that a refutation must search.
        if is_hard_to_search(operations) or (is_long(operations) and count_lost(operations)):
            return GuidedCheck(self, tick, lambda some: [SetGuide(self, some, tick)]).decide(operations)
        return None

    def leads_to(self, state: Elements, read: Operation) -> bool:
        if read.output is UNKNOWN:
            return True
        f, element = read.input
        return bool(state <= read.output if f == "read" else read.output or element not in state)

    def rescues(self, other: Operation, read: Operation) -> bool:
        f, element = other.input
        if f != "remove" or read.output is UNKNOWN:
            return False
        return bool(element not in read.output if read.input[0] == "read" else element == read.input[1])

    def may_rescue(self, input: Any) -> bool:
        return bool(input[0] == "remove")

    def describe_operation(self, operation: Operation) -> str:
        f, element = operation.input
        if f in ("add", "remove"):
            return f"{f} {literal(element)}" + outcome_suffix(operation)
        if f in NO_OP_UPDATES.values():
            return f"{f}, it was {'there' if operation.output else 'not there'}: {literal(element)}"
        request = "read" if f == "read" else f"contains {literal(element)}"
        if operation.output is UNKNOWN:
            return f"{request}, reply unknown"
        return f"{request}: {literal(sorted_for_display(operation.output) if f == 'read' else operation.output)}"

    def describe_partition(self, label: Hashable) -> str:
        return WHOLE if label == WHOLE else f"element {literal(label)}"


def _elements(listed: Collection[Any]) -> Elements:
    """Return the elements of a read, plus a ``Repeated`` for each duplicate."""
    if isinstance(listed, PackedSet):  # by the reader, or by an earlier call
        return cast("Elements", listed)
    packing = PACKING.get()
    if packing is None or len(listed) < MIN_ELEMENTS:
        return _build_elements(listed, frozenset)

    if id(listed) not in packing.by_reply:  # explaining a violation normalizes the reads again
        packing.by_reply[id(listed)] = listed, _build_elements(listed, packing.table.packed)
    return packing.by_reply[id(listed)][1]


def _build_elements(listed: Collection[Any], new_set: Callable[[Collection[Any]], Elements]) -> Elements:
    if PLAIN.issuperset(map(type, listed)):
        values = listed
    elif len(listed) >= MIN_ELEMENTS and (packing := PACKING.get()):
        values = packing.values.converted(listed, id, as_value)  # the reader made equal elements one object
    else:
        values = list(map(as_value, listed))

    elements = new_set(values)
    if len(elements) == len(values):
        return elements
    repeated = [Repeated(element) for element, times in Counter(values).items() if times > 1]
    return new_set([*values, *repeated])


def normalize(op: Operation) -> Operation:
    """Make elements and outputs comparable. Raise ``HistoryError`` for an invalid operation."""
    f, value = parse_request(op.input, OPERATIONS, op.index)
    output = op.output
    if f == BROADCAST:
        f = "add"
    elif f == FINAL_READ:
        f = "read"

    if f == "read":
        value = None
        if output is None:  # as Go encodes an empty slice
            output = frozenset()
        elif output is not UNKNOWN:
            if not isinstance(output, list | tuple | set | frozenset):
                raise HistoryError.by(op.index, f"read {literal(output)}", advice="A read's output is a list")
            output = _elements(output)
    elif f == "contains" and output is not UNKNOWN and not isinstance(output, bool):
        raise HistoryError.by(op.index, f"found {literal(output)}", advice="The output of contains is true or false")
    elif f in NO_OP_UPDATES and output is False:
        output = f == "add"  # an add that changed nothing found the element; such a removal did not
        f = NO_OP_UPDATES[f]
    elif f in NO_OP_UPDATES:
        require_acknowledgment(op, value, "if nothing changed")
    return rewrite(op, (f, as_value(value)), output)

"""Names the element that makes a long read of a set impossible. Messages leave out the middle of such a read.

An element is wrong in every order if an update of it returned before the read began, the read contradicts that update,
and no opposite update can come between the two.
"""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from linearizability.history import OK, Operation, by_end
from linearizability.message import sentences
from linearizability.models.intervals import end, is_informative, is_read
from linearizability.values import is_initial, literal, shorten, sorted_for_display
from linearizability.verdict import Basis, Result

MAX_EVIDENT_ELEMENTS = 8
"""In a read of at most this many elements, the wrong one is easy to see."""


class Repeated(NamedTuple):
    """Marks an element that a read lists twice. No state contains this marker, so the read is always illegal."""

    element: Hashable

    def __repr__(self) -> str:
        return f"a second {literal(self.element)}"


def lacks(read: Operation, element: Hashable) -> str:
    return f"read #{read.index} lacks {shorten(literal(element))}"


def shows(read: Operation, element: Hashable) -> str:
    return f"read #{read.index} shows {shorten(literal(element))}"


def missed_add(read: Operation, add: Operation) -> str:
    """Say that a read lacks the element of an earlier add."""
    origin = "is in the initial value" if is_initial(add) else f"#{add.index} had added before the read began"
    return f"{lacks(read, add.input[1])}, which {origin}"


def with_wrong_element(result: Result) -> Result:
    """Begin the reason of an invalid result with the wrong element, if it is about a long read and names none."""
    blamed = max(filter(is_informative, result.core), key=by_end, default=None)
    if blamed is None or not is_read(blamed) or result.basis is Basis.ELEMENT:
        return result
    if len(blamed.output) <= MAX_EVIDENT_ELEMENTS or not result.invalid_partition:
        return result
    sentence = _wrong_element(result.invalid_partition, blamed)
    if not sentence:
        return result
    return result.with_reason(sentences(sentence, result.reason[0].upper() + result.reason[1:]))


def _wrong_element(operations: Sequence[Operation], read: Operation) -> str:
    """Return a sentence about an element that ``read`` must not lack or show; "" if these rules find none."""
    adds = defaultdict[Hashable, list[Operation]](list)
    removes = defaultdict[Hashable, list[Operation]](list)
    for op in operations:
        f, element = op.input
        if f in ("add", "remove") and op.call <= end(read):
            (adds if f == "add" else removes)[element].append(op)

    for element in adds:
        if element not in read.output and (add := _final(adds[element], removes[element], read)):
            return missed_add(read, add)
    for element in sorted_for_display(read.output):
        if isinstance(element, Repeated):
            return f"read #{read.index} lists {shorten(literal(element.element))} more than once"
        if element not in adds:
            return f"{shows(read, element)}, which nobody had added"
        if remove := _final(removes[element], adds[element], read):
            return f"{shows(read, element)}, which #{remove.index} had removed before the read began"
    return ""


def _final(updates: Sequence[Operation], opposites: Sequence[Operation], read: Operation) -> Operation | None:
    """Return one of ``updates`` that certainly follows all ``opposites``, and precedes ``read``."""
    after = max(map(end, opposites), default=None)
    certain = (op for op in updates if op.outcome is OK and op.precedes(read))
    return next((op for op in certain if after is None or after < op.call), None)

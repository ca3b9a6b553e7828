"""Guides a greedy sweep through one key of ``kv``, by rewriting its history to that of a compare-and-set register.

If no text is appended twice, a reply shows which string each of its appends found. Such an append acts like a
compare-and-set. After an append that no reply shows, nothing is read until the next put, so it acts like a write.
A string may split into texts in several ways, so the rewriting is a guess, and proves no violation.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from linearizability.history import OK, READ, UNKNOWN, Operation, rewrite
from linearizability.model import Model
from linearizability.models.guided_check import Projection
from linearizability.models.register import is_mismatch
from linearizability.models.register.guide import RegisterGuide
from linearizability.search.greedy import Sweep

MAX_LENGTHS = 64
"""Each string is tested for a last text of each length. With more lengths than this, there is no guide."""


class AppendsGuide(RegisterGuide):
    def projections(self, sweep: Sweep[Any]) -> Iterable[Projection]:
        return ()


def guides(model: Model[Any], operations: Sequence[Operation]) -> Iterator[RegisterGuide]:
    """Yield a guide, unless a text is empty or is appended twice."""
    texts = [op.input[1] for op in operations if op.input[0] == "append"]
    distinct = set(texts)
    lengths = sorted(set(map(len, distinct)), reverse=True)
    if len(distinct) == len(texts) and "" not in distinct and len(lengths) <= MAX_LENGTHS:
        changes = _changes(operations, distinct, lengths)
        yield AppendsGuide(model, [_rewritten(op, changes) for op in operations])


def _changes(operations: Sequence[Operation], texts: set[str], lengths: list[int]) -> dict[str, tuple[str, str]]:
    """Map each appended text that a reply shows to the strings before and after it."""
    known = {"", *(op.input[1] for op in operations if op.input[0] == "put")}
    known |= {op.input[1][1] for op in operations if op.input[0] == "cas"}
    changes: dict[str, tuple[str, str]] = {}
    for string in filter(None, map(_string_found, operations)):
        while string not in known:
            known.add(string)
            text = next((string[-length:] for length in lengths if string[-length:] in texts), None)
            if text is not None:
                before = string.removesuffix(text)
                changes.setdefault(text, (before, string))
                string = before
    return changes


def _string_found(op: Operation) -> str | None:
    f, value = op.input
    if op.outcome is not OK or op.output is UNKNOWN or f not in ("get", "cas"):
        return None
    found: str | None = op.output if f == "get" else None if is_mismatch(op.output) else value[0]
    return found


def _rewritten(op: Operation, changes: dict[str, tuple[str, str]]) -> Operation:
    f, value = op.input
    if f == "get":
        return rewrite(op, READ, op.output)
    if f == "put":
        return rewrite(op, ("write", value), None)
    if f == "cas":
        return op
    if value in changes:
        return rewrite(op, ("cas", changes[value]), True)
    return rewrite(op, ("write", op.index), None)  # no string equals an integer

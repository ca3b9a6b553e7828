"""Decides small list-append histories by trying every execution. It uses no graph and no code of the checker.

An execution is a commit order of the ok transactions and of any of those without a reply. A key's list is the
concatenation of its appends in that order. The levels differ in what a read may return:

    serializable         all earlier commits
    snapshot isolation   the commits up to one point, which follows every earlier writer of the transaction's own keys
    read committed       the commits up to any earlier point, chosen for each read
    read uncommitted     any prefix of the final list, with elements of failed transactions anywhere
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations

from linearizability.history import Operation

BASES = ("read-uncommitted", "read-committed", "snapshot-isolation", "serializable")
FORMS = ("", "strong-session-", "strong-")


def satisfied_levels(history: Sequence[Operation]) -> set[str]:
    """Return the names of the levels that some execution satisfies."""
    satisfied: set[str] = set()
    for order in _commit_orders(history):
        for form in FORMS:
            if any(must_precede(later, op, form) for op, later in combinations(order, 2)):
                break
            for base in BASES:
                if form + base in satisfied:
                    continue
                if not all(_is_explained(history, order, position, base, form) for position in range(len(order))):
                    break
                satisfied.add(form + base)
        if "strong-serializable" in satisfied:
            break
    return satisfied


def must_precede(one: Operation, other: Operation, form: str) -> bool:
    if one.outcome != "ok" or not form:
        return False
    return (one.process == other.process and one.index < other.index) or (form == "strong-" and one.ret < other.call)


def _commit_orders(history: Sequence[Operation]) -> Iterator[tuple[Operation, ...]]:
    certain, doubtful = ([op for op in history if op.outcome == outcome] for outcome in ("ok", "unknown"))
    for size in range(len(doubtful) + 1):
        for chosen in combinations(doubtful, size):
            yield from permutations([*certain, *chosen])


def _appends(transactions: Sequence[Operation], key: int) -> list[int]:
    return [element for op in transactions for f, k, element in op.input[1] if f == "append" and k == key]


def _is_explained(
    history: Sequence[Operation], order: Sequence[Operation], position: int, base: str, form: str
) -> bool:
    op = order[position]
    if op.outcome != "ok":
        return True
    reads = [
        (key, values, [element for g, k, element in op.output[:at] if g == "append" and k == key])
        for at, (f, key, values) in enumerate(op.output)
        if f == "r"
    ]
    if base == "read-uncommitted":
        for key, values, own in reads:
            aborted = _appends([other for other in history if other.outcome == "fail"], key)
            kept, mine = [element for element in values if element not in aborted], _appends([op], key)
            if len(set(values)) < len(values) or kept != _appends(order, key)[: len(kept)]:
                return False
            if [element for element in kept if element in mine] != own or (own and kept[-1] != own[-1]):
                return False
        return True
    if base == "read-committed":  # after its own append, a transaction holds the key's lock
        return all(
            any(values == _appends(order[:point], key) + own for point in ([position] if own else range(position + 1)))
            for key, values, own in reads
        )
    written = {key for f, key, _ in op.output if f == "append"}
    for point in [position] if base == "serializable" else range(position + 1):
        concurrent = order[point:position]
        if any(_appends(concurrent, key) for key in written) or any(must_precede(c, op, form) for c in concurrent):
            continue
        if all(values == _appends(order[:point], key) + own for key, values, own in reads):
            return True
    return False

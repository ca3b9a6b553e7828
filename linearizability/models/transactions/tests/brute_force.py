"""Decides small histories of transactions by trying every execution. It uses no graph and no code of the checker.

An execution is a commit order of the ok transactions and of any of those without a reply. A key's list is the
concatenation of its appends in that order. The levels differ in what a read may return:

    serializable         all earlier commits
    snapshot isolation   the commits up to one point, which follows every earlier writer of the transaction's own keys
    read atomic          as read committed, but all reads return the writes of one set of earlier commits, which
                         includes the reader's session (Cerone, Bernardi and Gotsman: the axioms EXT and SESSION)
    monotonic atomic     as read committed, but from a point after each writer of the key that an earlier read saw
    read committed       the commits up to any earlier point, chosen for each read
    read uncommitted     any prefix of the final list, with elements of transactions that did not commit anywhere

A prefix constrains the commit order at every level, and also the point of a snapshot. Only a level with a prefix has
sessions. No base level is derived from another, so the results can test which implies which.

A register is a list of which a read shows only the last element.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations
from typing import Any

from linearizability.history import Operation

BASES = (
    "read-uncommitted",
    "read-committed",
    "monotonic-atomic-view",
    "read-atomic",
    "snapshot-isolation",
    "serializable",
)
FORMS = ("", "strong-session-", "strong-")


def satisfied_levels(history: Sequence[Operation]) -> set[str]:
    """Return the names of the levels that some execution satisfies."""
    satisfied: set[str] = set()
    for order in _commit_orders(history):
        unexplained = set()  # each form only adds constraints to the one before
        for form in FORMS:
            if any(must_precede(later, op, form) for op, later in combinations(order, 2)):
                break
            for base in BASES:
                if form + base in satisfied or base in unexplained:
                    continue
                if all(_is_explained(history, order, position, base, form) for position in range(len(order))):
                    satisfied.add(form + base)
                else:
                    unexplained.add(base)
        if len(satisfied) == len(FORMS) * len(BASES):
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


def _writes(transactions: Sequence[Operation], key: int) -> list[int]:
    return [element for op in transactions for f, k, element in op.input[1] if f != "r" and k == key]


def _shows(value: Any, elements: list[int]) -> bool:
    """Return whether a read of a key with these elements returns ``value``."""
    if isinstance(value, list):
        return value == elements
    return value == (elements[-1] if elements else None)


def _is_explained(
    history: Sequence[Operation], order: Sequence[Operation], position: int, base: str, form: str
) -> bool:
    op = order[position]
    if op.outcome != "ok":
        return True
    reads = [
        (key, value, [element for g, k, element in op.output[:at] if g != "r" and k == key])
        for at, (f, key, value) in enumerate(op.output)
        if f == "r"
    ]
    if base == "read-uncommitted":
        aborted = [other for other in history if other not in order]
        return all(_is_dirty_read(op, order, _writes(aborted, key), key, value, own) for key, value, own in reads)
    if base in ("snapshot-isolation", "serializable"):
        written = {key for f, key, _ in op.output if f != "r"}
        for point in [position] if base == "serializable" else range(position + 1):
            concurrent = order[point:position]
            if any(_writes(concurrent, key) for key in written) or any(must_precede(c, op, form) for c in concurrent):
                continue
            if all(_shows(value, _writes(order[:point], key) + own) for key, value, own in reads):
                return True
        return False

    if base == "read-atomic" and not any(
        all(_shows(value, _writes(visible, key) + own) for key, value, own in reads)
        for visible in _visible_sets(op, order[:position], form)
    ):
        return False

    # For each read, the positions of the other transactions whose writes it shows.
    seen = [
        [
            at
            for at in range(position)
            if {*_writes([order[at]], key)} & {*(value if isinstance(value, list) else [value])}
        ]
        for key, value, _ in reads
    ]
    for number, (key, value, own) in enumerate(reads):
        binding = seen[:number] if base == "monotonic-atomic-view" else []
        earliest = max((at + 1 for writers in binding for at in writers if _writes([order[at]], key)), default=0)
        points = [position] if own else range(earliest, position + 1)  # after its own write, it holds the key's lock
        if not any(_shows(value, _writes(order[:point], key) + own) for point in points):
            return False
    return True


def _visible_sets(op: Operation, earlier: Sequence[Operation], form: str) -> Iterator[tuple[Operation, ...]]:
    """Yield each subset of the ``earlier`` commits that includes the session of ``op`` so far."""
    session = {other.index for other in earlier if form and must_precede(other, op, "strong-session-")}
    for size in range(len(session), len(earlier) + 1):
        for visible in combinations(earlier, size):
            if session <= {other.index for other in visible}:
                yield visible


def _is_dirty_read(
    op: Operation, order: Sequence[Operation], aborted: list[int], key: int, value: Any, own: list[int]
) -> bool:
    final = _writes(order, key)
    if isinstance(value, list):
        if len(set(value)) < len(value):
            return False
        value = [element for element in value if element not in aborted]
    elif value in aborted:
        return not own

    mine = _writes([op], key)
    prefixes = (final[:length] for length in range(len(final) + 1))
    return any(
        _shows(value, prefix)
        and [each for each in prefix if each in mine] == own
        and (not own or prefix[-1] == own[-1])
        for prefix in prefixes
    )

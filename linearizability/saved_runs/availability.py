"""Checks that enough operations succeeded (``--availability``), as Maelstrom's stats and availability checks do."""

from collections import Counter
from typing import NamedTuple
lazy from fractions import Fraction

from linearizability.history import FAIL, OK, PENDING, CheckError, History
from linearizability.models.operation_parsing import KAFKA_WITHOUT_EFFECT
from linearizability.values import literal

NONE = "none"
SOME = "some"
TOTAL = "total"

SHARES = {SOME: 0, TOTAL: 1}

MAX_SHARE_CHARACTERS = 20

AVAILABILITY = "availability"

UNSUCCESSFUL = "unsuccessful-operation"


class Shortfall(NamedTuple):
    """How a history misses the requirement, and the number of unsuccessful ``operations`` behind that."""

    description: str
    operations: int


def required_share(availability: str) -> Fraction | None:
    """Return the share of operations that must succeed, or None for no requirement. May raise ``CheckError``."""
    if availability in ("", NONE):
        return None

    if availability in SHARES:
        return Fraction(SHARES[availability])
    try:
        is_plain = len(availability) <= MAX_SHARE_CHARACTERS and "e" not in availability.lower()  # 1e99999999 is slow
        share = Fraction(availability) if is_plain else None
    except ValueError, ZeroDivisionError:
        share = None
    if share is None or not 0 <= share <= 1:
        raise CheckError(
            f"invalid --availability {availability!r}. Give {NONE}, {SOME}, {TOTAL} or a number from 0 to 1"
        )
    return share


def shortfall(history: History, share: Fraction) -> Shortfall | None:
    """Return how a history misses the requirement, or None if it meets it.

    Each type of operation must succeed at least once, and ``share`` of all. Calls that are still open do not count, nor
    do those that only tell a client to crash.
    """
    operations = [op for op in history.operations + history.failed if op.outcome is not PENDING]
    operations = [op for op in operations if op.input[0] not in KAFKA_WITHOUT_EFFECT]
    completed = Counter(op.input[0] for op in operations)
    succeeded = Counter(op.input[0] for op in operations if op.outcome is OK)
    failed = Counter(op.input[0] for op in operations if op.outcome is FAIL)

    never = sorted(completed.keys() - succeeded.keys())
    if never:
        clauses = [
            f"no {literal(f)} succeeded ({failed[f]:,} failed, {completed[f] - failed[f]:,} of unknown outcome)"
            for f in never
        ]
        return Shortfall("; ".join(clauses), sum(completed[f] for f in never))
    if succeeded.total() < share * completed.total():
        required = "all" if share == 1 else f"{float(share) * 100:g}%"
        description = f"{succeeded.total():,} of {completed.total():,} operations succeeded, but {required} must"
        return Shortfall(description, completed.total() - succeeded.total())
    return None

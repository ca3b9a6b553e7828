"""A lazy frontier may drop a configuration only if another one can still reach it."""

import time

from linearizability import Operation, Outcome
from linearizability.limits import Limits
from linearizability.models import find
from linearizability.search import frontier


def test_a_state_is_kept_although_lost_calls_lead_from_it_to_another(monkeypatch):
    monkeypatch.setattr(frontier, "PRUNED_SIZES", range(100))
    lost = [Operation(n, n, 0, None, ("write", 1), outcome=Outcome.UNKNOWN) for n in range(5)]
    operations = [
        *lost,
        Operation(5, 5, 0, 8, ("write", 1), None),
        Operation(6, 6, 3, 5, ("write", 2), None),
        Operation(7, 7, 9, 13, ("read", None), 2),
    ]
    lazy = frontier.Frontier(find("register"), Limits(time.monotonic), is_lazy=True)
    assert frontier.feed(lazy, operations) is None

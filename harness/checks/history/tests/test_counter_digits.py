"""The digits of a wrong sum name the add that it has missed or repeated."""

from itertools import count

import pytest

from linearizability.online.tests.recordings import lines_of
from linearizability.tests.support import sequential
from telegraft.harness.checks.history.counter_digits import CounterDigits, describe_miscount
from telegraft.harness.checks.setup import read_values
from telegraft.harness.checks.tests.support import (
    check_of,
    invalid,
    merged,
    record,
)
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.tests.test_application_workloads import checked
from telegraft.harness.workloads.tests.test_shaped_workloads import Store, records


class Counters(Store):
    """Applies its twentieth add ``times`` times, and acknowledges it. Loses many other requests and replies."""

    def __init__(self, times):
        super().__init__("counter", loss=0.3)
        self.times = times
        self.adds = count(1)

    async def ask(self, connection, f, key, value):
        if f == "add" and next(self.adds) == 20:
            return self.rows.setdefault(key, []).append(self.times * value)
        return await super().ask(connection, f, key, value)


@pytest.mark.long
@pytest.mark.parametrize(("times", "ending"), [(0, "is missing"), (1, ""), (2, "took effect twice")])
async def test_one_miscounted_add_shows_among_many_unknown_ones(times, ending, tmp_path, autojump_clock):
    history = tmp_path / "history"
    found = await checked(Counters(times), history)
    assert len(records(history.read_bytes(), "info")) >= 24
    assert found.verdict == ("invalid" if ending else "valid")
    assert describe_miscount(history, found.core).endswith(ending)
    assert read_values.classify(history, WORKLOADS["counter"]).are_mostly("written")


def test_a_read_of_null_names_the_missing_add(tmp_path):
    history = tmp_path / "history"
    history.write_text("".join(lines_of(sequential([("add", 10, None), ("read", None, None)], key="a"))))
    assert describe_miscount(history, [2]) == "the acknowledged add of 10 (operation 0) is missing"


@pytest.mark.parametrize(
    ("total", "reason"),
    [
        (11, "why"),
        (121, "why"),
        (21, "the add of 10 (operation 2) took effect twice, so why"),
        (13, "the add of 1 (operation 0) took effect 3 times, so why"),
    ],
)
def test_reason_begins_with_the_miscounted_add(tmp_path, total, reason):
    check = check_of(CounterDigits)
    record(
        check,
        tmp_path,
        [("add", "a", 1, None), ("add", "a", 10, None), ("read", "a", None, total), ("add", "a", 100, None)],
    )
    assert merged(check, invalid(core=[4])).history_check.reason == reason

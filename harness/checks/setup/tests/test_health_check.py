"""A health check that deletes data excuses only what was read after it."""

from itertools import count

import pytest

from telegraft.harness.checks.setup.health_check import HealthCheck
from telegraft.harness.checks.tests.support import MemoryStore, check_of, cluster_of, invalid, outcome
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.tests.table_system import Table


@pytest.mark.parametrize(
    ("deletions", "rows", "core", "expected"),
    [
        (2, {}, [0, 10], "unknown health-check-deletes"),
        (2, {}, [0, 9], "invalid health-check-deletes"),
        (1, {}, [0, 10], "invalid"),
        (2, {"0-0": 1}, [0, 10], "invalid"),
    ],
)
async def test_data_must_vanish_twice(autojump_clock, deletions, rows, core, expected):
    calls = count()

    class Deleting(Table):
        async def is_healthy(self, sites):
            if next(calls) < deletions:
                self.rows = {}

    check = check_of(HealthCheck, cluster_of(), Deleting())
    check.system.rows = dict(rows)
    set_course(check.run, recovery_index=10)
    await check.after_final_reads()
    assert outcome(check, invalid(core=core)) == expected


async def test_system_that_drops_every_write_is_not_excused(autojump_clock):
    check = check_of(HealthCheck, cluster_of(), MemoryStore(flaw=lambda *call: None))
    await check.after_final_reads()
    assert outcome(check, invalid()) == "invalid"

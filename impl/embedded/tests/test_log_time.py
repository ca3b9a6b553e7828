"""The time of commands while the clocks jump."""

from itertools import pairwise

import pytest
from structlog.testing import capture_logs

from telegraft.impl.embedded.config import configure
from telegraft.impl.embedded.lifecycle import run_node
from telegraft.impl.embedded.tests.clusters import Journal, retried
from telegraft.impl.node.environment import Environment
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long

START_MS = 1_800_000_000_000


class Times(Journal):
    def apply(self, command, context):
        return context.time_ms


async def test_time_advances_after_a_correction_and_a_restart_until_the_clock_catches_up(tmp_path):
    elapsed_ms = 0
    error_ms = 60_000
    config = configure(1, {1: f"127.0.0.1:{free_port()}"}, tmp_path, {"tick_ms": 2})
    environment = Environment(clock_ms=lambda: START_MS + elapsed_ms + error_ms, monotonic_ms=lambda: elapsed_ms)
    times_ms = []

    with capture_logs() as lines:
        for steps_ms in ([0, 1000, 1000], [0, 1000, 700_000]):
            async with run_node(Times(), config, environment, bootstrap=True) as node:
                for step_ms in steps_ms:
                    elapsed_ms += step_ms
                    times_ms.append(await retried(node.execute, None))
                    error_ms = 0

    assert [later - earlier for earlier, later in pairwise(times_ms[:-1])] == [900, 900, 0, 900]
    assert times_ms[-1] == START_MS + elapsed_ms
    assert [line["ahead_s"] for line in lines if "ahead_s" in line] == [59, 59]

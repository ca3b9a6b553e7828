"""Drives a leader's generator of ids with a clock that stalls and jumps, after ids of other leaders and other groups.

A cluster would need thousands of writes in one millisecond to exhaust its sequence numbers.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from random import Random

from harness.simulation.workloads.state.verdict import Steps, require_equal, require_refusal
from harness.simulation.workloads.workload import Workload
from impl.chat import snowflake
from impl.chat.snowflake import EPOCH_MS, SnowflakeOutOfRange, Snowflakes

MILLISECONDS = 2**41
GROUPS = 2**10
SEQUENCES = 2**12
"""The documented layout of an id."""

ENTRIES_PER_LEADER = 12


def _ids_of(time_ms: int, group: int) -> range:
    first = (time_ms * GROUPS + group) * SEQUENCES
    return range(first, first + SEQUENCES)


def _free_ids(now_ms: int, group: int, last_id: int) -> Iterator[range]:
    """Yield a group's ids above ``last_id`` for the first two milliseconds that are not past."""
    first_ms = max(now_ms, last_id // (GROUPS * SEQUENCES))
    for time_ms in range(first_ms, min(first_ms + 2, MILLISECONDS)):
        ids = _ids_of(time_ms, group)
        yield range(max(ids.start, last_id + 1), ids.stop)


def _lead(random: Random, steps: Steps) -> None:
    """Check that each entry gets the lowest ids that are new, of the group, in one millisecond and not in the past."""
    groups = (0, 1, GROUPS - 1)
    group = random.choice(groups)
    now_ms = random.choice((-1, random.randrange(MILLISECONDS), MILLISECONDS - 3))
    generator = Snowflakes(lambda: EPOCH_MS + now_ms, group)
    last_id = 0
    for _ in range(ENTRIES_PER_LEADER):
        now_ms += random.choice((-1, 0, 0, 1, 1))
        logged_ms = min(max(now_ms + random.randint(-1, 1), 0), MILLISECONDS - 1)
        after = random.choice((0, _ids_of(logged_ms, random.choice(groups))[random.randint(-3, 1)]))
        count = random.choice((1, 1, 1, 2, 2, 3, SEQUENCES - 1, SEQUENCES, SEQUENCES + 1))
        request = f"a request for {count} ids of group {group} after {after} at {now_ms} ms"
        steps.note(request)

        fitting = [ids for ids in _free_ids(now_ms, group, max(last_id, after)) if len(ids) >= count]
        if not fitting:
            require_refusal(SnowflakeOutOfRange, request, partial(generator.next, after, count))
            continue
        require_equal("stamp-order", request, generator.next(after, count), fitting[0].start)
        last_id = fitting[0][count - 1]
        parts = snowflake.decode(last_id)
        require_equal(
            "stamp-order", f"the id with {parts}", _ids_of(parts.time_ms, parts.group)[parts.sequence], last_id
        )


async def run(workload: Workload) -> None:
    steps = Steps(workload)
    with steps.judging():
        for _ in range(workload.steps):
            _lead(workload.random, steps)

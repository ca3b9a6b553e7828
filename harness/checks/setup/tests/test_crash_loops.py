"""After the faults, a node may exit three more times before it must stay up or work."""

import pytest
import trio

from telegraft.harness.checks.setup.crash_loops import CrashLoops
from telegraft.harness.checks.tests.support import check_of, cluster_of
from telegraft.harness.cluster.restart_policy import RestartPolicy


@pytest.mark.parametrize("hook", ["after_faults", "at_early_end", "after_final_reads"])
@pytest.mark.parametrize(
    ("uptimes_s", "sends", "loops"),
    [
        ([1] * 3, False, False),
        ([1] * 4, False, True),
        ([1.9] * 9, True, True),
        ([2.5] * 9, True, False),
        ([9.9] * 9, False, True),
        ([10.5] * 9, False, False),
    ],
)
async def test_start_must_last_ten_seconds_or_work_for_two(autojump_clock, hook, uptimes_s, sends, loops):
    cluster = cluster_of(sent_bytes=lambda: {1: trio.current_time() if sends else 0})
    node = cluster.nodes[1]
    node.move_on_after = trio.move_on_after
    policy = node.restart_policy = RestartPolicy(trio.current_time)
    policy.note_exit()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(getattr(check_of(CrashLoops, cluster), hook), *([None] if hook == "after_faults" else []))
        for node.starts, uptime_s in enumerate(uptimes_s):
            policy.note_state(is_up=True)
            await trio.sleep(uptime_s)
            node.crashed = policy.is_exhausted
            policy.note_exit()
        policy.note_state(is_up=True)
    assert node.crashed == loops

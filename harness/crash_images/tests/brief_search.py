"""Runs ``telegraft harness run`` in a process of its own.

At the small size, a search gets no time of its own for further visits and images. A valid verdict needs none of them.
The workload then also ends after fewer operations, and the members of a cluster miss fewer updates.
"""

import json
import signal
import subprocess
import sys
import time
from contextlib import contextmanager

from telegraft.dev.sizes import sized
from telegraft.impl.__main__ import main
from telegraft.impl.cli.node.startup import without_garbage_collection
from telegraft.impl.runtime.processes.shutdown import parent_death_hook
lazy from telegraft.harness.cluster.tracer.tests.traced_programs import PATIENCE_S
lazy from telegraft.harness.crash_images import check, search, start_fault_search
lazy from telegraft.harness.faults import cluster_schedule, episodes
lazy from telegraft.harness.run import fault_phase
lazy from telegraft.harness.verdict import decide

LOAD = ("--clients=4", "--duration=2", *sized(["--rate=7"], []))


@contextmanager
def running(flags, launcher=__name__, **streams):
    command = [sys.executable, "-P", "-m", launcher, "harness", "run", *flags]
    with subprocess.Popen(command, text=True, preexec_fn=parent_death_hook(), **streams) as run:
        try:
            yield run
        finally:
            run.kill()  # or a test that has failed would wait for the whole search


def run_search(flags, launcher=__name__):
    """Return the JSON verdict."""
    with running(["--json", *flags], launcher, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
        output, errors = run.communicate()
    assert output, errors
    return json.loads(output)


def interrupt_in_recovery(flags, log):
    """Press Ctrl-C once a recovery has this log. A run takes longer on a busy machine, so the wait has no limit."""
    with running(flags) as run:
        while not log.exists():
            assert run.poll() is None
            time.sleep(0.02)
        run.send_signal(signal.SIGINT)
        run.wait(PATIENCE_S)


def launch(gap_s=0.3, serving_s=1.0):
    """The defaults suit a member that has caught up once it calls itself healthy."""
    with without_garbage_collection():  # the harness is imported here
        search.EXTRA_S = sized(0, search.EXTRA_S)
        search.EXTRA_AFTER_FINDING_S = sized(0, search.EXTRA_AFTER_FINDING_S)
        start_fault_search.OTHER_IMAGES_S = sized(0, start_fault_search.OTHER_IMAGES_S)
        check.MIN_SUCCEEDED = fault_phase.MIN_SUCCEEDED = decide.MIN_SUCCEEDED = sized(80, decide.MIN_SUCCEEDED)
        episodes.UPDATES_PER_S = sized(30, episodes.UPDATES_PER_S)
        cluster_schedule.LEAD_IN_S = sized(0.5, cluster_schedule.LEAD_IN_S)
        episodes.GAP_S = sized(gap_s, episodes.GAP_S)
        episodes.SERVING_S = sized(serving_s, episodes.SERVING_S)
    main()


if __name__ == "__main__":
    launch()

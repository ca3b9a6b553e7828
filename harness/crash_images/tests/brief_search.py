"""Runs ``telegraft harness run`` in a process of its own.

At the small size, a search gets no time of its own for further visits and images. A valid verdict needs none of them.
"""

import json
import signal
import subprocess
import sys
import time
from contextlib import contextmanager

from telegraft.dev.sizes import sized
from telegraft.harness.cluster.tracer.tests.traced_programs import PATIENCE_S
from telegraft.harness.crash_images import search, start_fault_search
from telegraft.impl.__main__ import main
from telegraft.impl.runtime.processes.shutdown import parent_death_hook

LOAD = ("--clients=4", "--duration=2", *sized(["--rate=12"], []))


@contextmanager
def running(flags, **streams):
    command = [sys.executable, "-P", "-m", __name__, "harness", "run", *flags]
    with subprocess.Popen(command, text=True, preexec_fn=parent_death_hook(), **streams) as run:
        try:
            yield run
        finally:
            run.kill()  # or a test that has failed would wait for the whole search


def run_search(flags):
    """Return the JSON verdict."""
    with running(["--json", *flags], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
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


if __name__ == "__main__":
    search.EXTRA_S = sized(0, search.EXTRA_S)
    search.EXTRA_AFTER_FINDING_S = sized(0, search.EXTRA_AFTER_FINDING_S)
    start_fault_search.OTHER_IMAGES_S = sized(0, start_fault_search.OTHER_IMAGES_S)
    main()

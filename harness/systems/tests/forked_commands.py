"""Runs ``telegraft`` commands in forks of a process that has already imported the harness.

The imports take about as much CPU time as a short run. Each command still has a process of its own, with the test's
environment and working directory. A test of the imports or of signals starts its command itself.
"""

import atexit
import gc
import json
import os
import subprocess
import sys
from ast import literal_eval
from functools import cache
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from tempfile import TemporaryDirectory
from unittest.mock import Mock, patch

from telegraft.dev.sizes import sized
from telegraft.impl.runtime.processes.shutdown import parent_death_hook
lazy from telegraft.impl.cli import app

PRELOADED = (
    "telegraft.impl.cli.app",
    "telegraft.harness.cli.run",
    "telegraft.harness.run.one_run",
    "telegraft.harness.systems.clusters.own_network",
    "telegraft.harness.run.run_setup",
    "telegraft.harness.run.adapter.nodes",
    "psutil",
)

FEW_CLIENTS = sized(["--clients=2"], [])
"""The options of a run whose verdict does not depend on the number of its operations."""

UNSTRETCHED = {"run.fault_phase.schedule_scale": 1.0}
"""The constants of such a run if it has no elections either. A busy machine then extends only its timeouts."""


def run_harness(flags, variables=None, constants=None):
    """Return the JSON verdict of ``telegraft harness run``."""
    done = run_command(["harness", "run", "--json", *flags], variables, constants=constants)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def run_command(words, variables=None, cwd=None, constants=None):
    """Return the exit code and the text output of ``telegraft`` with these arguments.

    At the small size, ``constants`` has values for names in the harness, such as ``faults.nemesis.RETRIES``. A
    function returns its value.
    """
    parent = _parent()
    words = list(map(str, words))
    with TemporaryDirectory() as outputs:
        request = [words, os.environ | (variables or {}), str(cwd or Path.cwd()), outputs, sized(constants or {}, {})]
        try:
            print(repr(request), file=parent.stdin, flush=True)
            code = int(parent.stdout.readline())
        except BaseException:  # the next command would get the exit code of this one
            _parent.cache_clear()
            parent.kill()
            raise
        stdout, stderr = (Path(outputs, name).read_text() for name in ("1", "2"))
    return subprocess.CompletedProcess(words, code, stdout, stderr)


@cache
def _parent():
    command = [sys.executable, "-P", "-m", __name__]
    pipe = subprocess.PIPE
    parent = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, preexec_fn=parent_death_hook())
    atexit.register(parent.__exit__, None, None, None)  # closes its input, and waits for it
    return parent


def _serve():
    for name in PRELOADED:
        import_module(name)
    gc.freeze()  # a collection in a fork would copy every page

    end_with_parent = parent_death_hook()
    for line in sys.stdin:
        if (child := os.fork()) == 0:
            end_with_parent()
            _become_command(*literal_eval(line))
        _, status = os.waitpid(child, 0)
        print(os.waitstatus_to_exitcode(status), flush=True)


def _become_command(words, environment, cwd, outputs, constants):
    for descriptor, path in enumerate([os.devnull, f"{outputs}/1", f"{outputs}/2"]):
        with open(path, "ab" if descriptor else "rb") as file:
            os.dup2(file.fileno(), descriptor)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    for name, value in constants.items():
        target = f"telegraft.harness.{name}"
        patch(target, Mock(return_value=value) if callable(resolve_name(target)) else value).start()
    sys.argv = ["telegraft", *words]
    sys.exit(app.main())


if __name__ == "__main__":
    _serve()

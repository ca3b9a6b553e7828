"""A decorator for tests of searches with several workers.

The explorer forks only in a process with one thread, and a pytest process has others (pytest-xdist, the watchdog of
faulthandler, trio's thread cache).
"""

import functools
import pickle
import subprocess
import sys
from collections.abc import Callable
from typing import Any

PROGRAM = """
import importlib, pickle, sys
module, name, arguments = pickle.load(sys.stdin.buffer)
getattr(importlib.import_module(module), name).__wrapped__(**arguments)
"""


def single_threaded(test: Callable[..., None]) -> Callable[..., None]:
    """Run the test in a new process, with warnings as errors. Its arguments must be picklable."""

    @functools.wraps(test)
    def in_new_process(**arguments: Any) -> None:
        call = pickle.dumps((test.__module__, test.__name__, arguments))
        done = subprocess.run([sys.executable, "-P", "-W", "error", "-c", PROGRAM], input=call, capture_output=True)
        assert (done.returncode, done.stderr) == (0, b""), done.stderr.decode()

    return in_new_process

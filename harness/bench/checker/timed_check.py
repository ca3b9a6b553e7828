"""Runs the command ``check`` in a new process, and measures it without the start of Python and the imports.

Those take longer than many checks, and would hide their ratios. The command imports code where it first needs it, so
the process checks a short history before the measured one.
"""

import gc
import json
import math
import sys
import time
from collections.abc import Sequence
from typing import NamedTuple

from linearizability import Verdict
from linearizability.__main__ import main
from linearizability.verdict import EXIT_CODES
from telegraft.harness.bench.framework import BenchmarkError, peak_rss_bytes, python, run

WARM_UP_DEADLINE_S = 2.0

GRACE_S = 30.0
"""A process that outlives its deadline by this time is killed."""


class Measurement(NamedTuple):
    """A check's verdict with its reason, its CPU time, and the peak RSS of its process."""

    verdict: Verdict
    reason: str
    cpu_s: float  # NaN if the process died or was killed, like the next
    peak_bytes: float  # at least the RSS of this process, from which the child was forked


def measure(path: str, warm_up_path: str, options: Sequence[str], deadline_s: float) -> Measurement:
    """Check the file at ``path``. If the process dies or has to be killed, the verdict is unknown.

    Raise ``BenchmarkError`` if the command rejects the file or the options.
    """
    command = python("-m", __name__, path, warm_up_path, str(deadline_s), *options)
    try:
        process = run("the check", command, timeout_s=deadline_s + GRACE_S)
    except BenchmarkError as error:
        return Measurement(Verdict.UNKNOWN, str(error), math.nan, math.nan)

    _warm_up_result, *printed, usage = process.stdout.splitlines()
    exit_code, cpu_s, peak_bytes = json.loads(usage)
    result = json.loads(printed[-1]) if printed else {}  # a command that crashes prints none
    verdict = next((verdict for verdict in Verdict if EXIT_CODES[verdict] == exit_code), None)
    if verdict is None:
        raise BenchmarkError(f"the check of {path} exited with {exit_code}: {result}")
    return Measurement(verdict, result.get("reason") or "", cpu_s, peak_bytes)


def _measure_in_process(path: str, warm_up_path: str, deadline_s: str, *options: str) -> tuple[int, float, int]:
    """Return the command's exit code, its CPU time, and the peak RSS. The command prints its result."""
    main([warm_up_path, "--json", "--deadline", str(WARM_UP_DEADLINE_S), *options])
    gc.collect()

    start_s = time.process_time()
    exit_code = main([path, "--json", "--deadline", deadline_s, *options], owns_process=True)
    return exit_code, time.process_time() - start_s, peak_rss_bytes()


if __name__ == "__main__":
    print(json.dumps(_measure_in_process(*sys.argv[1:])))

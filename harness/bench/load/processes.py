"""Processes of other systems, which end with the block that started them, or with this process if it is killed."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

from harness.bench.load.nodes import NoCluster
from impl.runtime.shutdown import ending_with_this_process

START_TIMEOUT_S = 30.0
STOP_TIMEOUT_S = 10.0
POLL_S = 0.1

LOG_TAIL_CHARACTERS = 2000

Found = TypeVar("Found")


@contextmanager
def running(
    commands: Sequence[Sequence[str]], log: Path, environment: Mapping[str, str], look: Callable[[], Found]
) -> Iterator[Found]:
    """Run these commands until the end of the block, which gets the result of ``look`` once that no longer raises
    ``NoCluster``. Raises ``NoCluster`` with the end of the ``log`` if a process ends or the time is up."""
    processes: list[subprocess.Popen[bytes]] = []
    try:
        with log.open("ab") as output:
            for command in commands:
                process = subprocess.Popen(
                    command,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    env=environment,
                    process_group=0,  # Ctrl-C is for this process, which then ends them in order
                    preexec_fn=ending_with_this_process(),
                )
                processes.append(process)
        yield _ready(look, processes, log)
    finally:
        _stop(processes)


def _ready(look: Callable[[], Found], processes: Sequence[subprocess.Popen[bytes]], log: Path) -> Found:
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline_s and all(process.poll() is None for process in processes):
        try:
            return look()
        except NoCluster:
            time.sleep(POLL_S)
    words = log.read_text(errors="replace")[-LOG_TAIL_CHARACTERS:]
    raise NoCluster(f"the other system did not start; its log ends:\n{words}")


def _stop(processes: Sequence[subprocess.Popen[bytes]]) -> None:
    for process in processes:
        process.terminate()
    deadline_s = time.monotonic() + STOP_TIMEOUT_S
    for process in processes:
        try:
            process.wait(max(0.0, deadline_s - time.monotonic()))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

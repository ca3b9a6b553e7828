"""Runs plans on a Dask cluster. This is the only module that imports Dask, an optional dependency.

Each plan is one task, which a worker thread passes to its fork server (``processes``). Dask runs the tasks of a lost
worker again elsewhere. A plan gives the same bytes only with the same code, so all workers' versions are compared with
the client's at the start, and again by every task, which covers workers that join later.

Dask is used because it is much smaller than Ray, and reruns a dead worker's tasks.
"""

import asyncio
import concurrent.futures
import pickle
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from typing import Any

import distributed

from telegraft.harness.campaign.processes import LOOKAHEAD, NoResult, Results, Runner, RunnerError, take_finished
from telegraft.harness.campaign.versions import differences, versions
from telegraft.harness.message import joined

TIMEOUT_S = 10.0
"""How long to wait for a reply from the scheduler."""

WORKER_WAIT_S = 10.0
"""How long to wait for a worker when there is none; enough for Dask to restart one."""

POLL_S = 0.5

TASKS_PER_THREAD = 2
"""One task runs while the next one travels."""


def run_plans_on_cluster[P, R](
    plans: Iterable[P],
    address: str,
    local: Runner[P, R],
    program: str = "",
    tasks_per_thread: int = TASKS_PER_THREAD,
    *,
    ordered: bool = True,
    tick: Callable[[], None] = lambda: None,
) -> Results[P, R]:
    """Run each plan with ``local`` on a worker of the scheduler at ``address``. Raises ``RunnerError``.

    ``program`` is the path of a file that must be the same on all workers: a state machine or an adapter.
    """
    expected = versions(program)
    remaining = iter(plans)
    started: deque[tuple[P, Any]] = deque()
    results: dict[Any, R | NoResult] = {}
    try:
        client = distributed.Client(address, timeout=TIMEOUT_S / 2, set_as_default=False)
    except (OSError, ValueError, TypeError, RuntimeError) as error:
        advice = "Check the address, or start one with `dask scheduler`"
        raise RunnerError(joined(f"cannot connect to a Dask scheduler at {address}: {error}", advice)) from None

    try:
        _wait_for_threads(client, address)
        _check_workers(client, expected, program)
        while True:
            threads = _wait_for_threads(client, address)
            running = len(started) - len(results)
            room = min(tasks_per_thread * threads - running, LOOKAHEAD * threads - len(started))
            for plan in islice(remaining, max(room, 0)):
                # Pickled here, so that a worker compares the versions before it decodes anything.
                task = pickle.dumps((plan, local))
                started.append((plan, client.submit(_run_task, task, expected, program, pure=False)))
            if not started:
                return

            unfinished = [future for _, future in started if future not in results]
            tick()
            with suppress(TimeoutError), client.as_current():
                for future in distributed.wait(unfinished, POLL_S, "FIRST_COMPLETED").done:
                    results[future] = _fetch(client, future, expected, program)
            yield from take_finished(started, results, ordered=ordered)
    except OSError, asyncio.CancelledError, concurrent.futures.CancelledError, distributed.client.ClosedClientError:
        raise RunnerError(f"lost the connection to the Dask scheduler at {address}; see its log") from None
    finally:
        with suppress(OSError):
            client.close(TIMEOUT_S)


def _wait_for_threads(client: Any, address: str) -> int:
    """Wait until the cluster has a worker, and return the number of threads of all workers."""
    deadline = time.monotonic() + WORKER_WAIT_S
    while not (threads := sum(client.nthreads(callback_timeout=TIMEOUT_S).values())):
        if time.monotonic() > deadline:
            raise RunnerError(joined("the Dask scheduler has no workers", f"Start one with: dask worker {address}"))
        time.sleep(POLL_S)
    return int(threads)


def _check_workers(client: Any, expected: dict[str, str], program: str) -> None:
    replies = client.run(versions, program, on_error="return", callback_timeout=6 * TIMEOUT_S)
    for worker, reply in sorted(replies.items()):
        if isinstance(reply, dict):
            _compare(worker, reply, expected)
        elif not isinstance(reply, OSError):  # an unreachable worker is about to be removed
            raise RunnerError(
                joined(f"worker {worker} cannot load Telegraft ({reply!r})", "Install the same version there")
            )


def _fetch(client: Any, future: Any, expected: dict[str, str], program: str) -> Any:
    """Return the result of a finished task. Raise ``TimeoutError`` if it was lost with its worker and is run again."""
    if future.status != "error":
        return future.result(TIMEOUT_S)
    error = future.exception(TIMEOUT_S)
    if isinstance(error, RunnerError):
        raise error
    _check_workers(client, expected, program)  # a worker without Telegraft cannot even start the task
    return NoResult(f"its Dask task failed with {type(error).__name__}: {error}")


def _run_task(task: bytes, expected: dict[str, str], program: str) -> Any:
    _compare(distributed.get_worker().address, versions(program), expected)
    plan, local = pickle.loads(task)
    [(_, result)] = local([plan])
    return result


def _compare(worker: str, found: dict[str, str], expected: dict[str, str]) -> None:
    if different := differences(found, expected):
        advice = "Install the same there and restart the worker, or stop it"
        raise RunnerError(joined(f"worker {worker} is refused: {'; '.join(different)}", advice))

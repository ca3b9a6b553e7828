"""Simulates plans in parallel, each in a process of its own with limits on CPU time and memory."""

import faulthandler
import resource
import signal
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from importlib import import_module
from itertools import chain
from multiprocessing.connection import Connection
from pathlib import Path

import msgspec

from telegraft.harness.campaign.processes import ForkServer, NoResult, Results, call_in_child, run_in_processes
from telegraft.harness.simulation.cluster.outcome import Failure, Outcome
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.code_coverage import instrument_imports, reached_so_far
from telegraft.harness.simulation.service.loading import BUILT_IN
from telegraft.harness.workloads.subscriber_behavior import Behavior
lazy from telegraft.harness.simulation.plans.run import run_plan, scratch_folder

WARM_UP = Plan(seed=5, duration_s=0.2, voters=2, auth="sessions", clients=1, subscribers=(Behavior(),))
"""Imports what most plans need. With this seed, that includes the transport of httpx2."""


class Sandbox(msgspec.Struct, frozen=True):
    """The function that a child calls, and its limits."""

    run: Callable[..., Outcome] | None = None
    """A picklable replacement for ``run_plan``, called with the plan and the keyword ``scratch``."""
    cpu_limit_s: float = 60.0
    """A plan that needs more has failed with a busy loop. Unlike elapsed time, this does not depend on the load."""
    timeout_s: float = 300.0
    memory_bytes: int = 4 << 30
    """Of writable memory, not of address space: a user's state machine inherits it, and a JVM reserves far more."""


DEFAULT_SANDBOX = Sandbox()


def run_plans(plans: Iterable[Plan], jobs: int, sandbox: Sandbox = DEFAULT_SANDBOX) -> Results[Plan, Outcome]:
    """Simulate up to ``jobs`` plans at a time, and yield each with its result, in order."""
    remaining = iter(plans)
    first = next(remaining, None)
    if first is not None:
        server = FORK_SERVER if first.service in ("", BUILT_IN) else SERVICE_FORK_SERVER
        yield from run_in_processes(chain([first], remaining), jobs, server, partial(run_in_child, sandbox))


def warm_up() -> None:
    """Run a small plan in the fork server, so that its children inherit loaded modules and filled caches."""
    # Try the plan in a child first, because a bug in the code under test could hang the server.
    trial = run_in_child(Sandbox(cpu_limit_s=5.0), WARM_UP)
    if isinstance(trial, Outcome) and trial.failure is None:
        run_plan(WARM_UP)


def warm_up_for_services() -> None:
    import_module("telegraft.harness.simulation.plans.run")


FORK_SERVER = ForkServer(instrument_imports, warm_up, environment={"PYTHONOPTIMIZE": ""})
"""Keeps the nodes' assertions on."""

SERVICE_FORK_SERVER = ForkServer(warm_up_for_services, environment={"PYTHONHASHSEED": "0", "PYTHONOPTIMIZE": ""})
"""For a user's service, which must replay exactly even if it iterates over sets, and whose checks are assertions."""


def run_in_child(sandbox: Sandbox, plan: Plan, *callers: Connection) -> Outcome | NoResult:
    """Run a plan in a forked process within the sandbox's limits, and return its outcome.

    Exceeding the CPU limit counts as a "busy-loop" failure. The process is killed early if standard input or one of the
    connections in ``callers`` closes.
    """
    with scratch_folder() as scratch:
        stack = Path(scratch) / "stack.txt"

        def run() -> Outcome:
            # At the CPU limit, SIGPROF dumps the stack and ends the process. Unlike a Python signal handler,
            # faulthandler also works while C code is looping.
            faulthandler.register(signal.SIGPROF, stack.open("w"), chain=True)
            signal.setitimer(signal.ITIMER_PROF, sandbox.cpu_limit_s)
            with suppress(ValueError):  # the limit is already lower, or the system does not support it
                resource.setrlimit(resource.RLIMIT_DATA, (sandbox.memory_bytes, sandbox.memory_bytes))
            outcome = (sandbox.run or run_plan)(plan, scratch=Path(scratch))
            return msgspec.structs.replace(outcome, reached=reached_so_far())

        result, exit_code, cpu_s = call_in_child(run, "the simulator", sandbox.timeout_s, callers)
        if isinstance(result, Outcome):
            return msgspec.structs.replace(result, cpu_s=cpu_s)
        if exit_code != -signal.SIGPROF:
            return result

        detail = f"the run did not end within {sandbox.cpu_limit_s:g} s of CPU time"
        failure = Failure("busy-loop", detail, time_s=0.0, traceback=stack.read_text())
        return Outcome(
            plan.seed, failure, digest="", faults={}, coverage={}, operations=0, simulated_s=0.0, cpu_s=cpu_s, events=()
        )

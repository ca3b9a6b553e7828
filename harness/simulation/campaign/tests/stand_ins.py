"""Replacements for ``run_plan`` that cost nothing."""

import os
import re
import signal
import time
from pathlib import Path

from telegraft.harness.simulation.cluster.outcome import Failure, Outcome


def outcome_of(plan, failure="", coverage=None):
    found = Failure(failure, f"seed {plan.seed} is wrong", 1.0) if failure else None
    return Outcome(plan.seed, found, f"{plan.seed:032x}", {"kill": 2}, coverage or {}, 5, 10.0, 0.5, ())


def act(plan, scratch):
    """Do what ``plan.bug`` says, after ``plan.duration_s`` real seconds."""
    if plan.state_machine:
        Path(plan.state_machine + ".new").write_text(f"{os.getpid()} {scratch}")
        os.rename(plan.state_machine + ".new", plan.state_machine)
    time.sleep(plan.duration_s)
    match plan.bug:
        case "loop":
            re.match(r"(a+)+$", "a" * 99 + "b")
        case "die":
            os.kill(os.getpid(), signal.SIGKILL)
        case "exit":
            os._exit(7)
        case "allocate":
            bytes(8 << 30)
    return outcome_of(plan)

"""A crash that takes back a value which was read but never acknowledged has an anomaly of its own."""

from unittest.mock import AsyncMock

import pytest

from telegraft.harness.checks.tests.support import params_of
from telegraft.harness.run.tests.conclusion import idle_run
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.recorder import Recorder

pytestmark = pytest.mark.long


def write_history(path, model, steps):
    """``+1`` is an acknowledged update, ``?2`` one without a reply, ``=1,2`` a read, and ``kill`` a fault."""
    with path.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        process = 0
        for step in steps.split():
            if step.isalpha():
                for phase in ("start", "end"):
                    recorder.nemesis(step, {"phase": phase, "description": step, "nodes": [1]})
                continue
            values = [int(value) for value in step[1:].split(",") if value]
            if step[0] == "=":
                f, request = "read", {"key": "a"}
                reply = {"set": values, "counter": sum(values), "register": max(values, default=None)}[model]
            else:
                f, request, reply = "write" if model == "register" else "add", {"key": "a", "value": values[0]}, None
            recorder.invoke(process, f, request)
            outcome = "info" if step[0] == "?" else "ok"
            process = recorder.complete(process, outcome, {"request": request, "reply": reply, "node": 1})


@pytest.mark.parametrize("model", ["set", "register", "counter"])
@pytest.mark.parametrize(
    ("steps", "is_non_durable"),
    [
        ("+1 ?10 =1,10 =1,10 kill =1", True),
        ("+1 ?10 =1,10 kill =", False),
        ("+1 +10 =1,10 kill =1", False),
        ("+1 ?10 =1,10 pause =1", False),
        ("+1 ?10 =1,10 =1 kill =1", False),
        ("+1 ?10 =1,10 kill =1 +100 kill =1", False),
        ("?1 =1 +10 =1 kill =10", False),
    ],
)
async def test_value_that_was_only_read_is_no_lost_write(tmp_path, model, steps, is_non_durable):
    system = Table(model)
    run = idle_run(params_of(system, checker={"model": model, "partition_by": "key"}), tmp_path, adapter=system)
    history = run.state.folder.history
    write_history(history, model, steps)
    run.clients.check_history = AsyncMock(return_value=check_history(history, 60, model, "key"))

    check = await run.check_history()
    assert check.verdict == "invalid"
    assert (check.violations == {"non-durable-read": 1}) == is_non_durable
    assert ("the value 10 was read" in check.reason) == is_non_durable

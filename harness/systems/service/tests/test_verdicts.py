"""Through a client program, every workload tells a correct store from a faulty one.

One client makes a fixed series of calls, so no verdict depends on timing.
"""

from itertools import chain
from random import Random

import httpx2
import pytest

from telegraft.harness.systems.http_pool import HttpPool
from telegraft.harness.systems.service.tests.line_store import Store
from telegraft.harness.systems.service.tests.local_service import (
    PATIENCE_S,
    PROGRAM,
    http_response,
    http_table,
    local_service,
)
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import FINAL_READ, Client

pytestmark = pytest.mark.long

CALLS = 16


async def verdict_of(service, store, history):
    """Read each key right after a call has used it, and twice more at the end."""
    service.nodes[1].answer = store.answer
    workload = service.system.workload()
    client = Client(Random(1), 1)
    keys = {}

    with history.open("wb") as stream:
        caller = RecordedCaller(service.caller, Recorder(stream, lanes=1), process=0)

        async def call(request, f=None):
            completion = await caller.call(f or request.f, request.recorded, timeout_s=PATIENCE_S)
            client.operations += 1
            if completion.outcome == "ok":
                workload.observe(client, request, completion.value["reply"])

        for _ in range(CALLS):
            request = workload.generate(client)
            await call(request)
            for key in workload.keys_of(request):
                keys[key] = workload.read_request(key)
                await call(keys[key])
        for read in chain.from_iterable(zip(keys.values(), keys.values(), strict=True)):  # one of each two is answered
            await call(read, FINAL_READ if workload.settle_s else None)

    return check_history(history, PATIENCE_S, workload.model, workload.partition_by, workload.check_options).verdict


@pytest.mark.parametrize("model", [model for model in WORKLOADS if model != "bank-total"])  # which allows lost updates
async def test_only_a_store_that_answers_untruthfully_is_invalid(tmp_path, model):
    operations = WORKLOADS[model].operations
    updates = [f for f in operations if f not in ("read", "get")]
    expected = {("none", ""): "valid", ("hides", operations[0]): "invalid"}
    for f in updates:
        expected |= {(flaw, f): "valid" for flaw in ("refuses", "times-out-before", "times-out-after")}
        expected |= {(flaw, f): "invalid" for flaw in ("denies", "forgets")}

    async with local_service(tmp_path, model, PROGRAM) as service:
        found = {flaw: await verdict_of(service, Store(model, *flaw), tmp_path / "history.jsonl") for flaw in expected}
    assert found == expected


@pytest.mark.parametrize("is_refused", [True, False], ids=["connection-refused", "status-says-so"])
async def test_only_a_failure_that_the_service_reported_may_be_recorded_wrongly(tmp_path, monkeypatch, is_refused):
    async def refuse(*arguments, **options):
        raise httpx2.ConnectError("connection refused")

    history = tmp_path / "history.jsonl"
    async with local_service(tmp_path, "register", http_table("write", false=[503])) as service:
        with history.open("wb") as stream:
            caller = RecordedCaller(service.caller, Recorder(stream, lanes=1), process=0)
            service.nodes[1].always(http_response(503))
            with monkeypatch.context() as patch:
                if is_refused:
                    patch.setattr(HttpPool, "request", refuse)
                assert (await caller.call("write", {"key": "a", "value": 7}, timeout_s=PATIENCE_S)).outcome == "fail"
            service.nodes[1].always(http_response(200, "7"))
            await caller.call("read", {"key": "a"}, timeout_s=PATIENCE_S)

    checked = check_history(history, PATIENCE_S, "register", "key")
    assert checked.verdict == "invalid"
    assert ("instead of fail" in checked.reason) != is_refused

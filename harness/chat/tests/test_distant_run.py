"""A real run of the chat on links that stay long and slow."""

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.run import ChatRun
from telegraft.harness.one_run import run
from telegraft.harness.params.shape import Shape
from telegraft.harness.run.display import Display


@pytest.mark.long
async def test_distant_nodes_all_serve_requests(tmp_path):
    wires = []

    class Observed(ChatRun):
        async def after_workload(self):
            wires.extend(self.cluster.links.wires.values())

    round_trip_ms, bandwidth_mbit = distance = sized((30, 20), (200, 5))
    shape = Shape(round_trip_ms=round_trip_ms, bandwidth_mbit=bandwidth_mbit)
    params = ChatParams(name="far", seed=1, duration_s=sized(2, 20), faults=(), shape=shape)
    result = await run(params, tmp_path, Display(), Observed, report=False)
    assert result.record["verdict"] == "valid", result.record["reason"]
    assert sum(wire.distance == distance and wire.carried_bytes > 0 for wire in wires) == 6

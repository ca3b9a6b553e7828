"""A real run of the chat on links that stay long and slow."""

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.chat.checks import Replicas
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.params.shape import Shape
from telegraft.harness.run.display import Display
from telegraft.harness.run.one_run import run


@pytest.mark.long
async def test_distant_nodes_all_serve_requests(tmp_path, monkeypatch):
    wires = []

    async def note_wires(self):
        wires.extend(self.cluster.links.wires.values())

    monkeypatch.setattr(Replicas, "after_stop", note_wires)

    round_trip_ms, bandwidth_mbit = distance = sized((30, 20), (200, 5))
    shape = Shape(round_trip_ms=round_trip_ms, bandwidth_mbit=bandwidth_mbit)
    params = ChatParams(name="far", seed=1, duration_s=sized(2, 20), faults=(), shape=shape)
    result = await run(params, tmp_path, Display(), report=False)
    assert result.record["verdict"] == "valid", result.record["reason"]
    assert sum(wire.distance == distance and wire.carried_bytes > 0 for wire in wires) == 6

"""Fixtures for tests of the log."""

from pathlib import Path

import pytest

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.storage.disk import Disk, RealDisk


@pytest.fixture(params=["simulated", "real"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Disk, Path]:
    if request.param == "real":
        return RealDisk(), tmp_path / "data" / "node-1"
    return SimulatedDisk(), Path("/data/node-1")

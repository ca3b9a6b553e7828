"""A service's file may defer its imports and its annotations."""

import sys

import pytest

from telegraft.harness.simulation.service.attributes import shared_values
from telegraft.harness.simulation.service.loading import load_service

DEFINITION = """
from typing import TYPE_CHECKING

from telegraft.simulation import Service
lazy import json
lazy import not_installed
lazy from math import pi

if TYPE_CHECKING:
    from collections.abc import Sequence

class Area:
    def apply(self, radii: Sequence[int]): return json.dumps(pi * sum(radii))
    def query(self, request: not_installed.Request): ...
    def snapshot(self): ...
    def restore(self, snapshot): ...
    def state_digest(self): ...

async def idle(client): ...

service = Service(Area, idle)
"""


@pytest.mark.parametrize("file", ["deferring_service.py", "lazy_entry.py"])
def test_first_use_of_a_lazy_import_changes_no_shared_state(file, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "deferring_service.py").write_text(DEFINITION)
    (tmp_path / "lazy_entry.py").write_text("lazy from deferring_service import service")

    machine = load_service(str(tmp_path / file)).machine()
    before = shared_values(machine)
    machine.apply([1])
    assert shared_values(machine) == before

"""Fixtures for tests of backups."""

from functools import partial

import pytest

from telegraft.impl.cli.backups import recover, restore
from telegraft.impl.cli.tests.stopped_nodes import SEGMENT_BYTES
from telegraft.impl.node.environment import Environment
from telegraft.impl.runtime.limits import Limits


@pytest.fixture(autouse=True)
def _small_segments(monkeypatch):
    for module in (recover, restore):
        monkeypatch.setattr(module, "Environment", partial(Environment, limits=Limits(segment_bytes=SEGMENT_BYTES)))

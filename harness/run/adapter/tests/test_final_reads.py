"""The restarts that make a damaged node lead must not erase a difference between the members."""

import io
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from telegraft.harness.run.adapter import final_reads
from telegraft.harness.systems.tests.table_system import Table, system_run


@pytest.mark.parametrize("are_equal", [True, False])
async def test_a_damaged_node_is_promoted_only_if_the_digests_are_equal(are_equal, tmp_path, monkeypatch):
    promote = AsyncMock(return_value="node 2 leads")
    monkeypatch.setattr(final_reads, "needs_promotion", lambda target: True)
    monkeypatch.setattr(final_reads, "promote_damaged_node", promote)
    run = system_run(Table(), tmp_path, io.BytesIO())
    reads = final_reads.FinalReads(run.state, Table(), None, None)
    reads._recover_and_read = AsyncMock()
    await reads.execute(SimpleNamespace(wait_until_equal=AsyncMock(return_value=are_equal), wait_until_healthy=None))
    assert promote.await_count == are_equal
    assert ("digests differed" in run.state.course.promotion) != are_equal

"""The adapter of PostgreSQL removes the lock file that a kill has left empty, and no other."""

import pytest

from telegraft.harness.systems.adapters.postgresql import DATA, _Primary
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.table_system import Table


@pytest.mark.parametrize("content", ["", "4711\n"])
async def test_only_an_empty_lock_file_is_removed(tmp_path, content):
    (tmp_path / DATA).mkdir()
    lock = tmp_path / DATA / "postmaster.pid"
    lock.write_text(content)
    node = _Primary(Table(), Site(1, tmp_path, {}, {}, {}), ["true"], tmp_path)
    node.starts = 1
    await node.before_start()
    assert lock.exists() == bool(content)

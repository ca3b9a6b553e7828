"""Every sync in the product flushes the drive's cache on macOS, where that needs ``F_FULLFSYNC``."""

import os
import re
import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from telegraft import impl
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import open_reader
from telegraft.impl.cli import certificates


@pytest.mark.long
def test_only_the_disk_module_calls_fsync():
    root = Path(impl.__file__).parent
    sources = [file for file in root.rglob("*.py") if "tests" not in file.relative_to(root).parts]
    callers = [file for file in sources if re.search(r"\bf(data)?sync\(", file.read_text())]
    assert callers == [root / "storage" / "disk.py"]


def test_the_connections_that_write_or_checkpoint_ask_for_full_syncs(tmp_path):
    settings = set()

    class Watched(sqlite3.Connection):
        def close(self):
            settings.add(self.execute("PRAGMA fullfsync").fetchone())
            super().close()

    connect = partial(sqlite3.connect, factory=Watched)
    with (
        closing(ChatStateMachine.open(tmp_path / "chat.db", connect=connect)) as machine,
        closing(SearchIndex(machine.path, connect=connect)) as index,
        closing(open_reader(machine.path)) as reader,
    ):
        index.step(reader, None, 0)
        assert reader.execute("PRAGMA fullfsync").fetchone() == (1,)
    assert settings == {(1,)}


def test_certificates_are_synced_with_their_directory(tmp_path, monkeypatch):
    flushed = set()
    monkeypatch.setattr("sys.platform", "darwin")
    monkeypatch.setattr("fcntl.F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr("fcntl.fcntl", lambda descriptor, request: flushed.add(os.fstat(descriptor).st_ino))
    certificates.Authority(tmp_path, "chat").certify(1, [])
    assert flushed == {(tmp_path / name).stat().st_ino for name in ("", "ca.key", "ca.pem", "node-1.pem")}

"""Intercepts the operations on SQLite's files that do not go through SQLite, to fail them and to check their order."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from harness.simulation.call_sites import CallSites
from harness.simulation.cluster.database_files import PLENTY_BYTES, simulated_free_space
from harness.simulation.workloads.state.verdict import require
from impl.chat.node import data_directory
from impl.chat.store.snapshots import NEW_SUFFIX
from impl.storage.disk import RealDisk, RealFile


class FileSystem:
    """The disk of the databases. No other task may run while it is ``installed``."""

    def __init__(self, sites: CallSites) -> None:
        self.free_bytes = PLENTY_BYTES
        self.is_over_quota = False
        self.has_unsynced_names = False
        self._sites = sites
        self._synced: object = None  # the id of the last file that was synced

    @contextmanager
    def installed(self) -> Iterator[None]:
        with ExitStack() as patches:
            for kind, name, observe in (
                (RealDisk, "rename", self._on_rename),
                (RealDisk, "remove", self._on_remove),
                (RealDisk, "sync_directory", self._on_directory_sync),
                (RealFile, "sync", self._on_sync),
            ):
                patches.enter_context(patch.object(kind, name, self._intercepted(getattr(kind, name), observe)))
            patches.enter_context(simulated_free_space(lambda: self.free_bytes))
            patches.enter_context(patch.object(data_directory, "full_sync", self._sync_probe))
            yield

    def _intercepted(self, method: Callable[..., None], observe: Callable[..., None]) -> Callable[..., None]:
        def call(*arguments: Any) -> None:
            if name := self._sites.draw(f"file.{method.__name__}", ("EIO", "ENOSPC")):
                raise OSError(getattr(errno, name), name)
            observe(*arguments)
            method(*arguments)

        return call

    def _sync_probe(self, descriptor: int) -> None:
        if self.is_over_quota and os.fstat(descriptor).st_size:
            raise OSError(errno.EDQUOT, "EDQUOT")

    def _on_sync(self, file: RealFile) -> None:
        self._synced = file.file_id

    def _on_directory_sync(self, _: RealDisk, path: Path) -> None:
        self.has_unsynced_names = False

    def _on_remove(self, _: RealDisk, path: Path) -> None:
        self.has_unsynced_names = True  # even if the file is missing: SQLite may just have removed it

    def _on_rename(self, disk: RealDisk, old: Path, new: Path) -> None:
        if old.suffix == NEW_SUFFIX:
            require(disk.file_id(old) == self._synced, "state-durability", "an unsynced database replaces the state")
            is_journal_gone = not self.has_unsynced_names and not Path(f"{new}-wal").exists()
            require(
                is_journal_gone, "state-durability", "a power loss could leave the old -wal file with the new state"
            )
        self.has_unsynced_names = True

"""Reads the free space of a disk. A simulation replaces this through ``Environment.free_bytes``."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

FreeBytes: TypeAlias = Callable[[Path], int]


def real_free_bytes(folder: Path) -> int:
    """Return the free space of the file system that holds ``folder``. Raises ``OSError``."""
    return shutil.disk_usage(folder).free

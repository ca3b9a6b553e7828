"""Checks that the paths in a data directory are short enough for SQLite and for a Unix socket.

SQLite reports a long path only as "unable to open database file", and Python as "AF_UNIX path too long".
"""

import os
import sys
from pathlib import Path

from telegraft.impl.runtime.config import ConfigError, NodeConfig
from telegraft.impl.storage.initialization import STATE_FILE
lazy from telegraft.impl.chat.out_of_process.server import address_of

SQLITE_PATH_MAX_BYTES = 504
"""SQLite's limit for an absolute path with its links resolved: 512 bytes, less the suffix ``-journal``."""

DATA_DIR_MAX_BYTES = SQLITE_PATH_MAX_BYTES - 24
"""Leaves room for the longest database name in a data directory, ``/set-aside/db-99/chat.db``."""

SOCKET_PATH_MAX_BYTES = 107 if sys.platform == "linux" else 103


def long_path_problem(directory: Path) -> str:
    """Return a message if SQLite may be unable to open some of the directory's databases, otherwise ""."""
    if (size_bytes := _size_bytes(directory)) <= DATA_DIR_MAX_BYTES:
        return ""
    return (
        f"the full path of the data directory {directory} has {size_bytes} bytes, but SQLite's limit on paths allows "
        f"only {DATA_DIR_MAX_BYTES}: choose or move it to a shorter path; a symbolic link does not help"
    )


def check_path_length(directory: Path) -> None:
    """Raise ``ConfigError`` if the path is too long. A directory in use is accepted as long as ``chat.db`` opens."""
    database = directory / STATE_FILE
    is_usable = os.path.exists(database) and _size_bytes(database) <= SQLITE_PATH_MAX_BYTES
    if not is_usable and (problem := long_path_problem(directory)):
        raise ConfigError(problem)


def check_paths(config: NodeConfig) -> None:
    """Raise ``ConfigError`` if the node could not open its database, or the socket of its state machine process."""
    check_path_length(config.data_dir)
    if config.chat_process == "none":
        return

    address = address_of(config.data_dir / STATE_FILE)
    if len(os.fsencode(address)) > SOCKET_PATH_MAX_BYTES:
        raise ConfigError(
            f"chat_process needs the socket {address}, but a socket's path may have only {SOCKET_PATH_MAX_BYTES} "
            "bytes: set data_dir to a shorter path"
        )


def _size_bytes(path: Path) -> int:
    return len(os.fsencode(os.path.realpath(path)))

"""The process of the state machine, as the node reaches it."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final

import structlog

from impl.chat.out_of_process.server import address_of
from impl.chat.store.database import StateUnusable

COMMAND: Final = [sys.executable, "-P", "-m", "impl", "statemachine", "--data-dir"]

STANDARD_ERROR: Final = 2

log = structlog.get_logger()


class Process:
    """A child of this process, or one that somebody else starts."""

    def __init__(self, database: Path, *, is_child: bool) -> None:
        self._database = database
        self._is_child = is_child
        self._child: subprocess.Popen[bytes] | None = None
        self._is_missed = False  # the log says so once

    def dial(self) -> socket.socket:
        """Connect to the process. Raises ``OSError`` while there is none, and ``StateUnusable`` if a child cannot do
        its work."""
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.connect(address_of(self._database))
        except OSError:
            connection.close()
            if self._is_child:
                self._start()
            elif not self._is_missed:
                self._is_missed = True
                do = f"telegraft statemachine --data-dir {self._database.parent}"
                log.warning("waiting for the process of the state machine", do=do)
            raise
        self._is_missed = False
        return connection

    def _start(self) -> None:
        """Start the child, unless it runs. It ends with the calling thread."""
        status = None if self._child is None else self._child.poll()
        if status is not None and status > 0:
            raise StateUnusable(f"the process of the state machine has ended with status {status}: the log says why")
        if self._child is None or status is not None:
            # A session of its own: Ctrl-C is for the node, which ends the process.
            self._child = subprocess.Popen(
                [*COMMAND, str(self._database.parent), "--parent-id", str(os.getpid())],
                stdin=subprocess.DEVNULL,
                stdout=STANDARD_ERROR,
                start_new_session=True,
            )

    def end(self) -> None:
        """End the child, if there is one."""
        if self._child is not None:
            self._child.kill()
            self._child.wait()
            Path(address_of(self._database)).unlink(missing_ok=True)

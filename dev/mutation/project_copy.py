"""Runs tests in a temporary copy of the project, so that mutants never touch the working tree.

The copy's import root comes first in ``PYTHONPATH``, so child processes of the tests import the mutant too.
"""

import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

import trio

SERVER = Path(__file__).with_name("fork_server.py")
IMPORT_ROOT = "src"
IGNORED = shutil.ignore_patterns(".*", "runs", "dist", "*.egg-info")


class ProjectCopy:
    """A copy of the project with a fork server that runs its tests, one request at a time."""

    def __init__(self, root: Path, folder: Path) -> None:
        self.root = folder / "project"
        self._folder = folder
        shutil.copytree(root, self.root, ignore=IGNORED, symlinks=True)
        (folder / "tmp").mkdir(parents=True)
        self._written = 0
        self._server: trio.Process | None = None

    def write(self, path: str, source: bytes) -> None:
        """Replace a file, giving it a unique mtime: Python detects stale bytecode only by mtime and size."""
        (self.root / path).write_bytes(source)
        self._written += 1
        os.utime(self.root / path, (self._written, self._written))

    def environment(self) -> dict[str, str]:
        """Return the environment variables with which a process imports this copy."""
        environment = os.environ | {"PYTHONPATH": str(self.root / IMPORT_ROOT), "TMPDIR": str(self._folder / "tmp")}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)  # recompiling takes longer than most tests
        return environment

    async def run_tests(self, request: dict[str, Any]) -> dict[str, Any]:
        """Send a request to the fork server, starting it if needed, and return the response."""
        if self._server is None:
            command = [sys.executable, "-P", str(SERVER), str(self._folder)]
            self._server = await trio.lowlevel.open_process(
                command, stdin=-1, stdout=-1, cwd=self.root, env=self.environment()
            )
        assert self._server.stdio is not None
        await self._server.stdio.send_all(json.dumps(request).encode() + b"\n")
        answer = b""
        while not answer.endswith(b"\n"):
            part = await self._server.stdio.receive_some()
            if not part:
                raise RuntimeError(f"the fork server in {self._folder} exited unexpectedly")
            answer += part
        result: dict[str, Any] = json.loads(answer)
        return result

    async def close(self) -> None:
        """Stop the fork server and any tests that it is running."""
        if self._server is not None:
            with trio.CancelScope(shield=True):
                self._server.terminate()
                await self._server.wait()
            assert self._server.stdio is not None
            await self._server.stdio.aclose()

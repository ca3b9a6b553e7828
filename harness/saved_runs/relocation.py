"""Points the paths and commands that a run has stored at the place where its folder is now."""

import os
import shlex
from pathlib import Path, PurePosixPath

from telegraft.impl.cli.portable_paths import portable

NAMING_PARTS = 2
"""The last parts of a folder's path, as in ``run/20260801T120000Z-7``, are the same from any working directory."""


class Relocation:
    """``stored`` is the path that the run gave its folder, or empty. ``location`` is the path for today's reader."""

    def __init__(self, stored: str, folder: Path) -> None:
        has_moved = not os.path.exists(stored) or Path(stored).resolve() != folder.resolve()
        location = portable(folder.resolve() if has_moved else stored)  # the stored path may lead through a link
        if location.startswith("-"):  # a command would take it for an option
            location = str(folder.resolve())
        self.location = PurePosixPath(location)
        self._name = PurePosixPath(stored).parts[-NAMING_PARTS:]

    def path(self, text: str) -> str:
        """Return the present path of the folder or of a file in it, and any other text as it is."""
        parts = PurePosixPath(text).parts
        for end in range(1, len(parts) + 1):
            if self._name and parts[:end][-NAMING_PARTS:] == self._name:
                return str(self.location.joinpath(*parts[end:]))
        return text

    def command(self, text: str) -> str:
        """Return a shell command with the present paths."""
        try:
            words = shlex.split(text)
        except ValueError:  # the verdict was edited
            return text
        moved = list(map(self.path, words))
        return text if moved == words else shlex.join(moved)

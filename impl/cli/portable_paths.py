"""Spells paths for saved files and printed commands, so that they hold in any checkout of the user's project."""

import os
from pathlib import Path

PROJECT_MARKERS = (".git", ".hg", "pyproject.toml")


def working_directory() -> Path:
    """Return the working directory or, if it was deleted under a long-lived worker, a path that contains no file."""
    try:
        return Path.cwd()
    except FileNotFoundError:
        return Path(os.devnull)


def portable(path: str | Path, workdir: Path | None = None) -> str:
    """Return an absolute path relative to the working directory, if it is below it or in the same project.

    Any other text, such as the name of a built-in system, is returned as it is. A suffix such as ``:NAME`` is kept.
    """
    if not os.path.isabs(path):
        return str(path)

    workdir = workdir or working_directory()
    projects = [folder for folder in workdir.parents if any(os.path.exists(folder / name) for name in PROJECT_MARKERS)]
    if any(Path(path).is_relative_to(folder) for folder in (workdir, *projects)):
        return os.path.relpath(path, workdir)
    return str(path)

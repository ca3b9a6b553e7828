"""Asks git which files a contributor has changed."""

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

BASES = ("@{upstream}", "origin/HEAD", "main")
"""The branches to compare with, unless the contributor names one. The first that exists is used."""


class GitError(Exception):
    """Git is missing, the folder is not a clone, or a revision does not exist."""


@dataclass(frozen=True)
class Changes:
    base: str
    """The name of the revision that the files are compared with."""
    files: frozenset[str]
    """Paths relative to the root. A renamed file is listed under both of its names."""


def changes_in(root: Path, base: str = "") -> Changes:
    """Return the files that are untracked, modified or staged, or that were committed since HEAD left ``base``."""
    base = base or _default_base(root)

    # The base may have moved on since. Its new commits are not the contributor's changes.
    fork = _git(root, "merge-base", "--end-of-options", base, "HEAD").strip()

    diff = ("diff", "--name-only", "--no-renames", "--relative")
    in_work_tree = _paths(root, *diff, "-z", fork, "--")
    staged = _paths(root, *diff, "-z", "--cached", fork, "--")
    untracked = _paths(root, "ls-files", "-z", "--others", "--exclude-standard")
    return Changes(base, in_work_tree | staged | untracked)


def files_in(root: Path) -> frozenset[str]:
    """Return the files of the work tree that git does not ignore."""
    listed = _paths(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    return frozenset(path for path in listed if (root / path).is_file())


def _default_base(root: Path) -> str:
    for base in BASES:
        try:
            return _git(root, "rev-parse", "--verify", "--abbrev-ref", base).strip()
        except GitError:
            continue
    return "HEAD"


def _paths(root: Path, *arguments: str) -> frozenset[str]:
    return frozenset(_git(root, *arguments).split("\0")) - {""}


def _git(root: Path, *arguments: str) -> str:
    try:
        done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=False)
    except OSError as error:
        raise GitError(f"git could not be started: {error.strerror}") from error
    if done.returncode != 0:
        raise GitError(f"`git {' '.join(arguments)}` failed. {os.fsdecode(done.stderr)}".strip())
    return os.fsdecode(done.stdout)

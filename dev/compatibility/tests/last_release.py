"""Installs the last release from the git history, for the tests of upgrades.

Its wheel gets an environment of its own, which cannot import this checkout. The dependencies are those of this
checkout, so no network is needed.
"""

import shlex
import shutil
import subprocess
import zipfile

import pytest

from telegraft.dev.compatibility.stored_formats import released_commits
from telegraft.harness.tests.installation import ROOT, build_wheel, create_environment

LAST_RELEASE = released_commits()[-1]


def unpack_or_skip(folder, *paths):
    """Return a copy of the last release's checkout, or of ``paths`` in it. Skip the test if the commit is missing."""
    _, version, commit = LAST_RELEASE
    not_run = f"NOT RUN: the upgrade from {version} needs"
    if not shutil.which("git"):
        pytest.skip(f"{not_run} git")
    found = subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False)
    if found.returncode:
        pytest.skip(f"{not_run} a clone with commit {commit}; in a shallow one, run `git fetch --unshallow`")

    archive = folder / "release.zip"
    subprocess.run(["git", "archive", "-0", f"--output={archive}", commit, *paths], cwd=ROOT, check=True)
    with zipfile.ZipFile(archive) as files:
        files.extractall(folder / "source")
    return folder / "source"


def install_or_skip(folder):
    """Return the ``telegraft`` command of the last release, or skip the running test if its commit is missing."""
    _, version, commit = LAST_RELEASE
    wheel = build_wheel(unpack_or_skip(folder), folder)
    assert wheel.name.startswith(f"telegraft-{version}-"), f"{commit} is not {version}"
    create_environment(folder / "environment", wheel)

    # With make's PYTHONPYCACHEPREFIX, the dependencies would be compiled again for their new paths.
    program = folder / "environment" / "bin" / "last-release"
    installed = shlex.quote(str(program.with_name("telegraft")))
    program.write_text(f'#!/bin/sh\nunset PYTHONPYCACHEPREFIX PYTHONDONTWRITEBYTECODE\nexec {installed} "$@"\n')
    program.chmod(0o755)
    return program

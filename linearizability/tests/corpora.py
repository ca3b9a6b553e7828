"""Fetches published histories with known verdicts, for ``test_corpora.py``. Needs git and access to GitHub.

The files keep their own licenses, so they are not in this repository. They go to ``corpora/``, or to the folder that
``TELEGRAFT_CORPORA`` names. The exit code is 3 if a file cannot be fetched.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from linearizability import History, formats
from linearizability.verdict import ExitCode
from telegraft.dev import sizes

PROJECT = Path(__file__).resolve().parents[2]
FETCH_COMMAND = "python -m linearizability.tests.corpora"
GIT_TIMEOUT_S = 300

ETCD_LOGS = {number: f"jepsen/etcd_{number:03}.log" for number in range(103) if number != 95}  # 95 is empty
KV_HISTORIES = [f"kv/c{clients:02}-{ending}.txt" for clients in (1, 10, 50) for ending in ("ok", "bad")]


class Source(NamedTuple):
    """The ``files`` to take from one commit of a repository. Their paths there begin with ``prefix``."""

    url: str
    commit: str
    files: Sequence[str]
    prefix: str = ""


SOURCES = {
    "porcupine": Source(
        "https://github.com/anishathalye/porcupine",
        "55508eb201b314c218d7e8412c3ea4b9499a5f53",
        [*ETCD_LOGS.values(), *KV_HISTORIES],
        prefix="test_data/",
    ),
    "elle": Source(
        "https://github.com/jepsen-io/elle",
        "ccdee6fab6c816a605ed24f72723747af054adf8",
        ["histories/huge-scc.edn", "histories/si-without-g-single.edn", "histories/paper-example.edn"],
    ),
    "elle-cli": Source(
        "https://github.com/ligurio/elle-cli",
        "0e3fd6ea923f8c2f1ee89f153e0e413530b1fa43",
        [
            "histories/elle/paper-example.edn",
            "histories/elle/paper-example.json",
            "histories/elle/list-append-gh-30.edn",
        ],
    ),
}


def folders() -> list[Path]:
    """Return the folders to search. Files are fetched into the first; several checkouts can share the second."""
    configured = os.environ.get("TELEGRAFT_CORPORA")
    if configured:
        return [Path(configured)]
    return [PROJECT / "corpora", PROJECT.parent / "shared" / "corpora"]


def locate(source: str, file: str) -> Path | None:
    paths = (folder / source / file for folder in folders())
    return next(filter(Path.is_file, paths), None)


def read_or_skip(source: str, file: str) -> History:
    """Read a published history, or skip the running test if it is missing."""
    assert file in SOURCES[source].files, f"add {file} to SOURCES, or it is never fetched"
    path = locate(source, file)
    if path is None:
        pytest.skip(f"histories of {source} are missing from {folders()[0]}; fetch them with `{FETCH_COMMAND}`")
    return formats.read(path)


def fetch(source: Source, target: Path) -> None:
    with tempfile.TemporaryDirectory() as clone:

        def git(*arguments: str) -> bytes:
            return subprocess.check_output(["git", f"--git-dir={clone}", *arguments], timeout=GIT_TIMEOUT_S)

        git("init", "--quiet", "--bare")
        git("fetch", "--quiet", "--depth=1", source.url, source.commit)
        for file in source.files:
            content = git("cat-file", "blob", f"{source.commit}:{source.prefix}{file}")
            # An interrupted write must not leave half a history under its final name.
            partial = target / f"{file}.partial"
            partial.parent.mkdir(parents=True, exist_ok=True)
            partial.write_bytes(content)
            partial.replace(target / file)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog=FETCH_COMMAND, description=__doc__)
    parser.add_argument("--test", action="store_true", help="then run the tests of these histories, at full size")
    options = parser.parse_args(arguments)

    for name, source in SOURCES.items():
        try:
            if not all(locate(name, file) for file in source.files):
                fetch(source, folders()[0] / name)
        except (OSError, subprocess.SubprocessError) as error:
            print(f"cannot fetch the histories of {source.url}: {error}", file=sys.stderr)
            return ExitCode.UNKNOWN
        print(f"{name}: {len(source.files)} histories")

    if options.test:
        command = [
            sys.executable,
            "-P",
            "-m",
            "pytest",
            "-q",
            "-m",
            "",
            str(Path(__file__).with_name("test_corpora.py")),
        ]
        return subprocess.call(command, env={**os.environ, sizes.VARIABLE: "full"})
    return ExitCode.VALID


if __name__ == "__main__":
    sys.exit(main())

"""Has a release write a chat cluster, an embedded service and two run folders, and saves them with their responses.

    python -m telegraft.dev.compatibility.released_data
    python -m telegraft.dev.compatibility.released_data --format 8 --python old/bin/python

From format 9 on, the release needs the extra ``push``. The runs need Linux with user namespaces. The tool never
replaces what is recorded already.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path

from telegraft.dev.compatibility.released_data import chat, embedded, runs
from telegraft.dev.compatibility.released_data.cluster import running_cluster
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.runtime.formats import FORMAT

FOLDER = Path(__file__).resolve().parents[3] / "harness" / "tests" / "released"
TIMEOUT_S = 600


def record_chat(python: Path, format_number: int, scratch: Path, target: Path) -> None:
    with running_cluster(python, format_number, scratch / "group") as cluster:
        expected = chat.record(cluster, scratch / "chat.backup")
    shutil.copyfile(scratch / "chat.backup", target / "chat.backup")
    (target / "expected.json").write_text(json.dumps(expected, ensure_ascii=False) + "\n", encoding="utf-8")
    _pack(scratch / "group", target)


def record_embedded(python: Path, format_number: int, scratch: Path, target: Path) -> None:
    arguments = map(str, [format_number, *free_ports(embedded.NODES)])
    folder = scratch / "embedded"
    folder.mkdir()
    subprocess.run([python, "-P", embedded.__file__, *arguments], cwd=folder, check=True, timeout=TIMEOUT_S)
    _pack(folder, target)


def record_runs(python: Path, format_number: int, scratch: Path, target: Path) -> None:
    project = scratch.resolve() / "project"
    runs.record(python, project)
    _pack(project, target / runs.archive_name(runs.version_of(python)))


def _pack(folder: Path, target: Path) -> None:
    def portable(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        name = Path(member.name).name
        if name.endswith("lock") or name.startswith("log.reserve-"):  # they hold no data
            return None
        return member.replace(uid=0, gid=0, uname="", gname="", deep=False)

    archive = folder.with_suffix(".tar.xz")
    with tarfile.open(archive, "w:xz", preset=1) as opened:
        opened.add(folder, folder.name, filter=portable)
    shutil.move(archive, target)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        prog="python -m telegraft.dev.compatibility.released_data", description="Record a release."
    )
    parser.add_argument("--format", type=int, default=FORMAT, help="the format of an earlier release")
    parser.add_argument("--python", type=Path, help="an interpreter for which that release is installed")
    options = parser.parse_args(arguments)
    if options.python is not None:
        os.environ.pop("PYTHONPATH", None)  # it could lead that interpreter to this checkout
    elif options.format != FORMAT:
        parser.error(f"this checkout writes format {FORMAT}; pass the --python of the release")
    python = Path(options.python or sys.executable).absolute()

    target = FOLDER / f"format_{options.format}"
    target.mkdir(exist_ok=True)
    recorders = {"group.tar.xz": record_chat}
    if options.format >= embedded.FIRST_FORMAT:
        recorders["embedded.tar.xz"] = record_embedded
    if options.format >= runs.FIRST_FORMAT:
        recorders[runs.archive_name(runs.version_of(python))] = record_runs
    for name, record in recorders.items():
        if (target / name).exists():
            print(f"kept {target / name}")
            continue
        with tempfile.TemporaryDirectory() as scratch:
            record(python, options.format, Path(scratch), target)
        print(f"recorded {target / name}")


if __name__ == "__main__":
    main()

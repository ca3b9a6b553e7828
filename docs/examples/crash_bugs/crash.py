"""Crashes a store without Telegraft, and prints what a new process reads afterwards.

A kill needs strace, which only picks the moment. Its control is a kill after the writer has finished.
A power loss needs root: it copies the file behind a loop device with ext4. Its control syncs before that copy.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

SCRIPT = [sys.executable, str(Path(sys.argv[0]).resolve())]

JOURNAL_COMMIT_S = 7
"""By then, ext4 has saved new names, but not yet unsynced data."""


class Crash(NamedTuple):
    calls: str = ""  # the writer is killed as it enters one of these system calls
    file: str = ""  # on this file; a pattern must match after `prepare`
    cut_after_s: float | None = None  # if set, the power fails this long after the writer has stopped


def main(
    prepare: Callable[[], object], write: Callable[[], object], read: Callable[[], object], **crashes: Crash
) -> None:
    """Run each step in a process of its own. `write` returns the store, so that its files stay open."""
    match sys.argv[1:]:
        case ["prepare"]:
            prepare()
        case ["write"]:
            _store = write()
            print("finished", flush=True)
            sys.stdin.read()
            signal.raise_signal(signal.SIGKILL)
        case ["read"]:
            print(read())
        case [name] if name in crashes:
            for label in ("crash", "control"):
                with TemporaryDirectory() as folder:
                    attempt = kill if crashes[name].cut_after_s is None else cut_power
                    print(f"{label}: {attempt(Path(folder), crashes[name], label == 'control')}")
        case _:
            sys.exit(f"usage: {sys.argv[0]} {'|'.join(crashes)}")


def kill(folder: Path, crash: Crash, is_control: bool) -> str:
    with writer(folder, Crash() if is_control else crash):
        pass
    return recover(folder)


def cut_power(folder: Path, crash: Crash, is_control: bool) -> str:
    disk = folder / "live.img"
    copy = folder / "copy.img"
    run("mkfs.ext4", "-q", "-b", "4096", disk, "256M")
    with mounted(disk) as live, writer(live, crash):
        if is_control:
            run("sync", "--file-system", live)
        time.sleep(crash.cut_after_s or 0)
        run("cp", disk, copy)
    with mounted(copy) as survivor:
        return recover(survivor)


@contextmanager
def writer(folder: Path, crash: Crash) -> Iterator[None]:
    """Enter once the writer has finished or was killed. What `prepare` has stored is safely on the disk."""
    subprocess.run([*SCRIPT, "prepare"], cwd=folder, check=True)
    run("sync", "--file-system", folder)

    command = [*SCRIPT, "write"]
    if crash.calls:
        file = next(folder.glob(crash.file), folder / crash.file)
        paths = ["-P", str(file), "-P", str(file.relative_to(folder))]
        injection = f"--inject={crash.calls}:signal=KILL"
        command = ["strace", "-f", "--quiet=all", "-o", os.devnull, *paths, injection, *command]

    with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        has_finished = b"finished\n" in (process.stdout or ())
        yield
    if process.returncode != -signal.SIGKILL or has_finished == bool(crash.calls):
        sys.exit("the writer did not stop at the intended place")


def recover(folder: Path) -> str:
    reader = subprocess.run([*SCRIPT, "read"], cwd=folder, capture_output=True, text=True, check=False)
    if reader.returncode == 0:
        return reader.stdout.strip()
    last_line = (reader.stdout + reader.stderr).strip().rpartition("\n")[2]
    return f"exit code {reader.returncode}: {last_line}"


@contextmanager
def mounted(disk: Path) -> Iterator[Path]:
    folder = disk.with_suffix("")
    folder.mkdir()
    run("mount", "-o", "loop", disk, folder)
    try:
        yield folder
    finally:
        run("umount", folder)


def run(*command: str | Path) -> None:
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)

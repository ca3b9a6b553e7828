"""Crashes a store without Telegraft, and prints what a new process reads afterwards.

A kill needs strace, which only picks the moment. Its control is a kill after the writer has finished.
A power loss needs root: it copies the file behind a loop device with ext4. Its control syncs before that copy.
A failed call needs strace, which injects the error. Its control runs the same steps without the error.
"""

import json
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory, TemporaryFile
from typing import Any, NamedTuple
from urllib.request import ProxyHandler, Request, build_opener

SCRIPT = [sys.executable, str(Path(sys.argv[0]).resolve())]

JOURNAL_COMMIT_S = 7
"""By then, ext4 has saved new names, but not yet unsynced data."""

START_TIMEOUT_S = 60


class Crash(NamedTuple):
    calls: str = ""  # the writer is killed as it enters one of these system calls
    file: str = ""  # on this file; a pattern must match after `prepare`
    cut_after_s: float | None = None  # if set, the power fails this long after the writer has stopped
    before_cut: Callable[[Path], None] | None = None  # forces part of the writer's folder to the disk
    error: str = ""  # if set, the calls fail with this error instead, and the writer continues


class ServerKilledError(Exception):
    """strace has killed a server, which counts as a kill of the writer that started it."""


def main(
    prepare: Callable[[], object], write: Callable[[], object], read: Callable[[], object], **crashes: Crash
) -> None:
    """Run each step in a process of its own. `write` returns the store, so that its files stay open."""
    match sys.argv[1:]:
        case ["prepare"]:
            prepare()
        case ["write"]:
            with suppress(ServerKilledError):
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
        if crash.before_cut:
            crash.before_cut(live)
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

    with NamedTemporaryFile("r") as trace:
        command = [*SCRIPT, "write"]
        if crash.calls:
            file = next(folder.glob(crash.file), folder / crash.file)
            paths = ["-P", str(file), "-P", str(file.relative_to(folder))]
            fault = f"error={crash.error}" if crash.error else "signal=KILL"
            injection = f"--inject={crash.calls}:{fault}"
            command = ["strace", "-f", "--quiet=all", "-o", trace.name, *paths, injection, *command]

        with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            has_finished = b"finished\n" in (process.stdout or ())
            yield
        failed_calls = trace.read().count("(INJECTED)")

    if crash.error:
        if not failed_calls:
            sys.exit("the writer did not make the intended call")
        print(f"calls that failed with {crash.error}: {failed_calls}", flush=True)
    elif process.returncode != -signal.SIGKILL or has_finished == bool(crash.calls):
        sys.exit("the writer did not stop at the intended place")


def recover(folder: Path) -> str:
    """Repeat a failed read once, to show whether the failure lasts."""
    results = []
    for _ in range(2):
        reader = subprocess.run([*SCRIPT, "read"], cwd=folder, capture_output=True, text=True, check=False)
        if reader.returncode == 0:
            results.append(reader.stdout.strip())
            break
        last_line = (reader.stdout + reader.stderr).strip().rpartition("\n")[2]
        results.append(f"exit code {reader.returncode}: {last_line}")
    return "\n  next attempt: ".join(results)


@contextmanager
def server(command: str, port: int, probe: Callable[[], object]) -> Iterator[None]:
    """Enter once `probe` returns a true value, and kill the server on leaving. Exit with its error if it fails."""
    socket.create_server(("127.0.0.1", port)).close()  # fails if another program has the port
    with TemporaryFile("w+") as log, subprocess.Popen(command.split(), stdout=log, stderr=log) as process:
        try:
            wait_until(lambda: process.poll() is not None or probe())
            if process.returncode is None:
                yield
        except OSError:
            with suppress(subprocess.TimeoutExpired):
                process.wait(timeout=2)
            if process.returncode is None:
                raise
        finally:
            status = process.poll()
            process.kill()

        if status == -signal.SIGKILL:
            raise ServerKilledError
        if status is not None:
            log.seek(0)
            errors = re.findall(r"(?:Caused by:|panic:| C \|) .*", log.read()) or ["no error in its log"]
            sys.exit(f"the server exited with {status}: {errors[0].strip()}")


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    sys.exit(f"no progress in {START_TIMEOUT_S} s")


def exchange(port: int, request: str, reply: str) -> str:
    """Send `request` on a new connection. Return the first group of the pattern `reply`, or "" if no line matches."""
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection, connection.makefile() as lines:
        connection.sendall(request.encode() + b"\r\n")
        return next((match[1] for line in lines if (match := re.match(reply, line))), "")


def http(port: int, path: str, body: object = None, **headers: str) -> Any:
    """GET JSON, or POST `body`. A status of 400 or more raises `HTTPError`."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json", **headers})
    with build_opener(ProxyHandler({})).open(request, timeout=30) as response:
        return json.load(response)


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

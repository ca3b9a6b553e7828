"""On Windows, histories and models are checked, and every other command says in one sentence what it needs."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

WINDOWS = """
import os, signal, sys

# Libraries know Windows by themselves; Python imports some of its own modules late.
import asyncio, click, httpx2, multiprocessing.connection, pydantic, rich.console, sqlite3, zoneinfo
import starlette.applications, structlog, subprocess, trio, typer.main, typer.rich_utils, typer.testing

MISSING = {"fcntl", "grp", "posix", "pwd", "resource", "syslog", "termios", "tty"}
FUNCTIONS = '''fork getloadavg getppid getuid killpg posix_fadvise posix_fallocate pread pwrite sched_getaffinity setsid
    statvfs sysconf O_CLOEXEC O_DIRECTORY'''

class Windows:
    def find_spec(self, name, path=None, target=None):
        if name in MISSING:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

sys.meta_path.insert(0, Windows())
for name in MISSING:
    sys.modules.pop(name, None)
for name in FUNCTIONS.split():
    delattr(os, name)
for name in ("SIGKILL", "SIGSTOP", "SIGCONT", "SIGHUP", "SIGCHLD", "SIGPIPE", "SIGUSR1"):
    delattr(signal, name)
sys.platform = "win32"

from telegraft.impl.__main__ import main

for line in sys.argv[1:]:
    sys.argv = ["telegraft", *line.split()]
    try:
        main()
    except SystemExit as end:
        print(f"{line.split()[0]} ended with {end.code}", flush=True)
"""

HISTORY = [
    {"index": 0, "time": 0, "process": 0, "type": "invoke", "f": "write", "value": 1},
    {"index": 1, "time": 1, "process": 0, "type": "ok", "f": "write", "value": 1},
    {"index": 2, "time": 2, "process": 1, "type": "invoke", "f": "read", "value": None},
    {"index": 3, "time": 3, "process": 1, "type": "ok", "f": "read", "value": 0},
]

ELSEWHERE = ["init --config x", "cluster up", "demo", "bench core"]


def test_commands_that_need_unix_report_it(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text("".join(json.dumps(record) + "\n" for record in HISTORY))
    works = ["check history.jsonl --model register", "model check --profile two-phase-3 --jobs 2"]
    command = [sys.executable, "-P", "-c", WINDOWS, *works, *ELSEWHERE]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    ends = [line for line in done.stdout.splitlines() if " ended with " in line]
    assert ends == [
        "check ended with 1",
        "model ended with 0",
        *(f"{line.split()[0]} ended with 2" for line in ELSEWHERE),
    ]
    output = done.stderr.splitlines()
    assert output[-len(ELSEWHERE) :] == [output[-1]] * len(ELSEWHERE)
    assert output[-1].startswith("error: this command needs Linux or macOS")
    assert [path.name for path in tmp_path.iterdir()] == ["history.jsonl"]

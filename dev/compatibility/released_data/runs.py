"""Has a release record short runs: a valid one of the chat, an invalid one of a service, and one with ``load``."""

import shutil
import subprocess
import sys
from pathlib import Path

FIRST_FORMAT = 10
"""Each release with this format or a later one has its runs in the test data."""

TIMEOUT_S = 300

SERVER = '''"""Keeps registers in a file. The nodes never talk to each other, so reads are stale."""

import dbm.dumb
from http.server import BaseHTTPRequestHandler, HTTPServer

registers = dbm.dumb.open("registers")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(registers.get(self.path, b"null"))

    def do_PUT(self):
        key, _, value = self.path.partition("=")
        registers[key] = value
        self.answer(b"null")

    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass


HTTPServer(("0.0.0.0", 8000), Handler).serve_forever()
'''

SERVICE = """command = "python3 $here/server.py"
port = 8000

[http]
write.request = "PUT /$key=$value"
read.request = "GET /$key"
healthy.request = "GET /"
"""

CALL = """import os
from urllib.request import urlopen

urlopen(f"http://{os.environ['HOST']}:{os.environ['PORT']}/").close()
"""

APPLICATION = """command = "python3 $here/server.py"
port = 8000
load = "python3 $here/call.py"
check = "python3 $here/call.py"
"""

RUNS = {
    "chat": ("--faults kill --duration 8 --clients 2 --chats 2 --rate 15", 0),
    "service": ("--faults pause --duration 6 --clients 3 --rate 10 --system service.toml", 1),
    "load": ("--faults none --duration 2 --nodes 1 --clients 1 --rate 3 --system application.toml", 0),
}
"""By the name of its folder, the options of each run and its exit code."""


def version_of(python: Path) -> str:
    program = "from importlib.metadata import version; print(version('telegraft'))"
    return subprocess.check_output([python, "-P", "-c", program], text=True, timeout=TIMEOUT_S).strip()


def archive_name(version: str) -> str:
    """Return the name of a release's archive. It has the version, because several releases may share a format."""
    return f"runs-{version}.tar.xz"


def record(python: Path, project: Path) -> None:
    """Fill the new folder ``project`` with the service's files, and with one run folder in each of ``runs/NAME``."""
    project.mkdir()
    (project / "server.py").write_text(SERVER, encoding="utf-8")
    (project / "service.toml").write_text(SERVICE, encoding="utf-8")
    (project / "call.py").write_text(CALL, encoding="utf-8")
    (project / "application.toml").write_text(APPLICATION, encoding="utf-8")

    for name, (options, exit_code) in RUNS.items():
        command = ["harness", "run", "--name", name, "--seed", "3", "--no-report", *options.split()]
        done = subprocess.run(
            [python, "-P", "-m", "telegraft.impl", *command], cwd=project, check=False, timeout=TIMEOUT_S
        )
        if done.returncode != exit_code:
            sys.exit(f"the run {name} exited with {done.returncode}, not {exit_code}; try again on an idle machine")

    _drop_what_no_command_reads(project)
    _replace_paths(project, {project: "/project", python.parent: "/venv/bin"})


def _drop_what_no_command_reads(project: Path) -> None:
    for link in list(project.rglob("latest")):
        link.unlink()
    for entry in list(project.glob("runs/*/*/nodes/*")):
        if entry.is_dir():  # a node's data
            shutil.rmtree(entry)


def _replace_paths(project: Path, stand_ins: dict[Path, str]) -> None:
    """Remove the paths of this machine, which the nodes' command lines and configurations have."""
    for file in filter(Path.is_file, project.rglob("*")):
        content = file.read_bytes()
        for path, stand_in in stand_ins.items():
            content = content.replace(bytes(path), stand_in.encode())
        file.write_bytes(content)

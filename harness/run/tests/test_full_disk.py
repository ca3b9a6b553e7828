"""A run whose folder takes no more data. A limit on the size of files stands in for the full disk."""

import errno
import json
import resource
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.cluster.machines.private_network import describe_obstacle
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.workloads.history_file import HistoryFile


@contextmanager
def largest_file(size):
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


def test_history_ends_with_its_last_whole_record(tmp_path):
    errors = []
    with HistoryFile(tmp_path / "history", errors.append) as file:
        with largest_file(10):
            file.write(b"first\n")
            file.write(b"second\n")
        file.write(b"third\n")
    assert (tmp_path / "history").read_bytes() == b"first\n"
    assert [error.errno for error in errors] == [errno.EFBIG]


def test_verdict_that_does_not_fit_leaves_the_earlier_one(tmp_path, capsys):
    folder = RunFolder(tmp_path, tmp_path)
    assert folder.save_verdict("short")
    with largest_file(10):
        is_saved = folder.save_verdict("much too long")
    assert not is_saved
    assert [path.read_text() for path in tmp_path.iterdir()] == ['"short"\n']
    assert "verdict.json cannot be written" in capsys.readouterr().err


SERVICE = """
command = "{python} -I -S $here/server.py {copies}"
port = 8000
model = "set"
http.healthy.request = "GET /any"
http.add.request = "GET /$key/$value"
http.read.request = "GET /$key"
"""

SERVER = """
import json, sys
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, HTTPServer

sets = defaultdict(list)

class Handler(BaseHTTPRequestHandler):
    log_message = lambda *arguments: None

    def do_GET(self):
        key, *values = self.path[1:].split("/")
        sets[key] += map(int, values * int(sys.argv[1]))
        body = json.dumps(sets[key]).encode()
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Length: %d\\r\\n\\r\\n%s" % (len(body), body))

HTTPServer.request_queue_size = 128
HTTPServer(("0.0.0.0", 8000), Handler).serve_forever()
"""

ON_SMALL_DISK = 'mkdir runs && mount -t tmpfs -o size=64k none runs && exec "$@"'


@pytest.fixture
def command(tmp_path):
    if obstacle := describe_obstacle():
        pytest.skip(obstacle)

    def command(copies, *flags):
        """The server stores each add this many times."""
        (tmp_path / "app.toml").write_text(SERVICE.format(python=sys.executable, copies=copies))
        (tmp_path / "server.py").write_text(SERVER)
        program = str(Path(sys.executable).with_name("telegraft"))
        return [program, "harness", "run", "--system=app.toml", "--nodes=1", "--faults=none", "--duration=20", *flags]

    return command


@sampled("2-invalid-1---seed=1")
@pytest.mark.long
@pytest.mark.parametrize("seeds", ["--seed=1", "--seeds=1..1"])
@pytest.mark.parametrize(("copies", "verdict", "status"), [(1, "unknown", 3), (2, "invalid", 1)])
def test_verdict_is_printed_on_a_full_disk(tmp_path, command, seeds, copies, verdict, status):
    line = ["unshare", "--map-root-user", "--mount", "sh", "-c", ON_SMALL_DISK, "sh", *command(copies, seeds, "--json")]
    done = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stderr
    assert json.loads(done.stdout)["verdict"] == verdict
    assert "No space left on device" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.long
def test_violation_sets_the_exit_code_if_nothing_can_be_printed(tmp_path, command):
    with Path("/dev/full").open("w") as full:
        assert subprocess.call(command(2, "--seed=1"), cwd=tmp_path, stdout=full, stderr=full) == 1

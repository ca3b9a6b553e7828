"""Child processes exit with the command that started them, even if it is killed.

Small programs replace TLC, Porcupine and the other tools. Each connects to the test, and sends a second message if it
outlives its command.
"""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from telegraft.harness.bench.tests.tla_sketch import SKETCH

pytestmark = pytest.mark.long

PATIENCE_S = 120.0

STAND_IN = """#!{python} -I
import socket, time
with socket.create_connection(("127.0.0.1", {port})) as test:
    test.sendall(b"begun")
    time.sleep(60)
    test.sendall(b"finished")
"""

BEGINNING = """
import sys
from pathlib import Path
from types import SimpleNamespace
"""

CALLS = {
    "tlc": "from telegraft.harness.bench.explorer import TWO_SERVERS, run_tlc; "
    "run_tlc(Path('x.jar'), '', TWO_SERVERS, symmetry=False, workers=1)",
    "any program of a benchmark": (
        "from telegraft.harness.bench.framework import run; run('java', ['java'], timeout_s=100.0)"
    ),
    "the explorer": "from telegraft.harness.bench.explorer import TWO_SERVERS, run_explorer; "
    "run_explorer(TWO_SERVERS, symmetry=False, workers=1)",
    "a scaling case": (
        "from telegraft.harness.bench.checker import scaling; scaling.measure(scaling.QUICK, rounds=1, log=print)"
    ),
    "log recovery": "from telegraft.harness.bench import storage; storage._recover_in_new_processes(Path('.'), 1)",
    "a run": (
        "from telegraft.harness.campaign.track_record import expected_verdicts as v; "
        "v.run_once('etcd', '', 1, 1.0, Path('out'))"
    ),
}
"""Code that starts a process and waits for it."""

WORKERS = """
import os
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.tests.toys import Counting

began_in = os.getpid()
limits = Limits(interrupted=lambda: os.getpid() != began_in and fake_program())
explore(Counting(2, 30), None, workers=2, fork_threshold=50, limits=limits)
"""

CONTRACT = """
from telegraft.model_checks.contracts.run import explore_in_worker

explore_in_worker(SimpleNamespace(predicate=SimpleNamespace(__module__="fake_program"), name="any"), 100.0)
"""


@pytest.fixture
def server() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(PATIENCE_S)
        yield listening


@pytest.fixture
def fake_program(server: socket.socket, tmp_path: Path) -> str:
    """The source of the stand-in; as ``java``, it is on the path of the commands."""
    source = STAND_IN.format(python=sys.executable, port=server.getsockname()[1])
    (tmp_path / "java").write_text(source)
    (tmp_path / "java").chmod(0o755)
    return source


def output_after_exit(command, number: signal.Signals, server: socket.socket, folder: Path) -> bytes:
    """Signal the command once its child has started, and return the child's later output."""
    environment = {
        **os.environ,
        "PATH": f"{folder}:{os.environ['PATH']}",
        "TMPDIR": str(folder),
        "PYTHONPATH": str(folder),
    }
    with subprocess.Popen(command, cwd=folder, env=environment) as process:
        try:
            child, _ = server.accept()
            with child:
                child.settimeout(PATIENCE_S)
                assert child.recv(5) == b"begun"
                process.send_signal(number)
                process.wait(PATIENCE_S)
                return child.recv(100)
        finally:
            process.kill()


if sys.platform == "linux":  # no other kernel ends a process with its parent

    @pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
    def test_a_process_ends_with_the_command_that_waits_for_it(call, server, fake_program, tmp_path):
        code = f"{BEGINNING}\nsys.executable = {str(tmp_path / 'java')!r}\n{call}"
        command = [sys.executable, "-P", "-c", code]
        assert output_after_exit(command, signal.SIGKILL, server, tmp_path) == b""

    def test_the_workers_of_a_search_end_with_it(server, fake_program, tmp_path):
        lines = "\n    ".join(fake_program.splitlines())
        command = [sys.executable, "-P", "-c", f"def fake_program():\n    {lines}\n{WORKERS}"]
        assert output_after_exit(command, signal.SIGKILL, server, tmp_path) == b""

    def test_the_exploration_of_a_contract_ends_with_its_command(server, fake_program, tmp_path):
        (tmp_path / "fake_program.py").write_text(fake_program)
        command = [sys.executable, "-P", "-c", BEGINNING + CONTRACT]
        assert output_after_exit(command, signal.SIGKILL, server, tmp_path) == b""


@pytest.mark.usefixtures("fake_program")
@pytest.mark.parametrize("ctrl_c", ["default_int_handler", "SIG_IGN"], ids=["terminal", "background"])
def test_a_benchmark_that_is_terminated_leaves_neither_processes_nor_files(ctrl_c, server, tmp_path):
    """As ``kill`` and supervisors do."""
    (tmp_path / "raft.tla").write_text(SKETCH)
    (tmp_path / "tla2tools.jar").write_bytes(b"")
    before = sorted(tmp_path.iterdir())
    code = (
        f"import signal; signal.signal(signal.SIGINT, signal.{ctrl_c}); "
        "from telegraft.harness.bench import cli, explorer; explorer.run_explorer = lambda *_, **__: None; "
        "cli.bench_app(['model', '--quick', '--tlc', 'tla2tools.jar', '--raft-tla', 'raft.tla'])"
    )
    assert output_after_exit([sys.executable, "-P", "-c", code], signal.SIGTERM, server, tmp_path) == b""
    assert sorted(tmp_path.iterdir()) == before

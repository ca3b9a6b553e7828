"""Real programs under the tracer that lists and disturbs the file calls of a start."""

import shlex
import shutil
import subprocess
import sys
from errno import EIO, EMFILE, ENOMEM, ENOSPC

import pytest

from telegraft.harness.cluster.tracer.messages import KILL, CallSeries, TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk

pytestmark = pytest.mark.long

EVERY_CALL = """
import mmap, os
os.stat("."), os.stat("../outside"), open("../outside").read()
os.stat("log")
log = os.open("log", os.O_RDWR)
os.fstat(log), os.lseek(log, 0, 0), os.read(log, 1), mmap.mmap(log, 1)
os.listdir(".")
os.write(os.open("new.1", os.O_CREAT | os.O_WRONLY), b"x")
os.write(os.open("new.2", os.O_CREAT | os.O_WRONLY), b"x")
os.fsync(log)
try:
    os.mkdir("log")
except FileExistsError:
    pass
"""

TWO_READS = """
log = open("log", "rb", buffering=0)
for _ in range(2):
    try:
        print(log.read(1))
    except OSError as error:
        print(error.errno)
"""


@pytest.fixture
def start(tmp_path):
    """Runs a command in a directory that has the file ``log``, and returns the trace and the output."""
    directory = tmp_path.resolve() / "node"
    directory.mkdir()
    (directory / "log").write_text("ab")
    (tmp_path / "outside").write_text("c")
    disk = TracedDisk(TracerSettings(directory, tmp_path / "control")).for_starts()

    def start(command, fault=None, *, is_over=False):
        def spawn(before_exec):
            return subprocess.Popen(command, cwd=directory, preexec_fn=before_exec, stdout=subprocess.PIPE, text=True)

        disk.watch_start(fault, lists_errors=True)
        if is_over:
            disk.end_start()
        disk.begin()
        output, _ = disk.spawn(spawn).communicate()
        return disk.end_start(), output.split()

    yield start
    disk.close()


def python(code):
    return [sys.executable, "-I", "-S", "-c", code]


def test_each_kind_of_call_inside_is_listed_once_with_an_error_that_it_can_return(start):
    trace, _ = start(python(EVERY_CALL))
    errors = [(fault.kind.split()[1], fault.error, fault.is_rare) for fault in trace.possible if fault.error != KILL]
    assert errors == [
        ("log", EIO, True),
        ("log", EMFILE, False),
        ("log", EIO, False),
        ("log", ENOMEM, False),
        (".", EMFILE, False),
        (".", EIO, False),
        ("new.#", ENOSPC, False),
        ("new.#", ENOSPC, False),
        ("log", EIO, False),
        ("log", EIO, True),
    ]
    assert not trace.hit


def test_only_the_chosen_call_of_a_kind_fails_and_only_during_the_start(start):
    trace, _ = start(python(TWO_READS))
    read = next(fault for fault in trace.possible if fault.kind == "read log")

    trace, output = start(python(TWO_READS), read)
    assert (trace.hit, output) == ("read log", [str(EIO), "b'a'"])
    trace, output = start(python(TWO_READS), read._replace(skip=1))
    assert (trace.hit, output) == ("read log", ["b'a'", str(EIO)])
    trace, output = start(python(TWO_READS), read, is_over=True)
    assert (trace.hit, output) == ("", ["b'a'", "b'b'"])


def test_listing_counts_the_calls_of_a_kind_and_finds_the_first_on_the_last_file(start):
    trace, _ = start(python("import os\nfor n in '11222': os.write(os.open('wal.' + n, os.O_CREAT | os.O_RDWR), b'x')"))
    assert {series for fault, series in trace.possible.items() if fault.kind == "write wal.#"} == {CallSeries(5, 2)}


def test_shell_gets_no_error_but_is_killed_with_its_children_before_its_change(start, tmp_path):
    command = ["sh", "-c", "[ -s log ] && echo new > log; exit"]
    trace, _ = start(command)
    assert {fault.error for fault in trace.possible} == {KILL}

    command[-1] = f"setsid sleep 1000 & {command[-1]}"  # which would keep the pipe open
    trace, _ = start(command, list(trace.possible)[-1])
    assert trace.hit == "write log"
    assert (tmp_path / "node/log").read_text() == ""


def in_shell(program, name, following, is_replaced):
    look = f"[ -e {name}.%s ]"
    run = f"{'exec ' * is_replaced}{shlex.join(following)}"
    return [program, "-c", f"{look % 'before'}; {run}; {look % 'after'}"]


def in_python(program, name, following, is_replaced):
    look = f"os.access('{name}.%s', 0)"
    run = "os.execv(c[0], c)" if is_replaced else "os.waitpid(os.posix_spawn(c[0], c, {}), 0)"
    code = f"import posix as os; c = {following}; {look % 'before'}; {run}; {look % 'after'}"
    return [program, *python(code)[1:]]


@pytest.mark.parametrize("is_replaced", [True, False], ids=["exec", "child"])
def test_a_call_can_fail_exactly_if_no_shell_makes_it_whatever_ran_before(is_replaced, start, tmp_path):
    """Shells and Python start each other, and each looks up a name before and after. Both have misleading names."""
    (tmp_path / "store").symlink_to(shutil.which("sh"))
    (tmp_path / "sh").symlink_to(sys.executable)
    command = [shutil.which("true")]
    expected = set()
    for name, wrap in zip("abcde", (in_python, in_shell, in_shell, in_python, in_shell), strict=True):
        command = wrap(str(tmp_path / ("store" if wrap is in_shell else "sh")), name, command, is_replaced)
        if wrap is in_python:
            expected |= {f"{name}.before"} if is_replaced else {f"{name}.before", f"{name}.after"}

    trace, _ = start(command)
    assert {fault.kind.split()[1] for fault in trace.possible} == expected

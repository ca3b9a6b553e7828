"""The tracer holds and fails syncs on request, and otherwise changes nothing that a program can notice."""

import ctypes
import errno
import os
import signal
import struct
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.disk_control import DiskState
from telegraft.harness.cluster.fault_interface import FaultUnsupported, NodeFailed
from telegraft.harness.cluster.node import SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.tracer.system_calls import seccomp, sync_calls
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.tests.traced_programs import PRELUDE, proceed, wait_until
from telegraft.harness.faults.families.disk import DiskSlow
from telegraft.harness.faults.family import FaultMissed
from telegraft.harness.faults.tests.support import plan

SYNCS = [
    "os.fsync(put('f', b'new'))",
    "put('f', b'new', os.O_DSYNC)",
    "m = mmap.mmap(put('f', b'new'), 0); m.flush()",
]


@pytest.mark.long
@pytest.mark.parametrize("sync", SYNCS)
def test_a_sync_that_has_not_returned_makes_nothing_durable(sync, machine, home):
    (home / "f").write_bytes(b"old")
    with machine.running(f"input(); put('g', b''); {sync}") as program:
        machine.disk.hold_syncs()
        proceed(program)
        machine.wait_until_held(1)
        machine.disk.power_off()
    assert machine.files() == {"f": b"old"}
    assert machine.disk.status.losses_during_sync == 1


@pytest.mark.long
def test_successive_power_losses_strike_different_syncs(machine, home):
    (home / "f").touch()
    kept = []
    for _ in range(4):
        with machine.running("input()\nfor n in range(1, 9): os.fsync(put('f', b'%d' % n))") as program:
            machine.disk.hold_syncs()
            proceed(program)
            machine.wait_until_held(1)
        machine.disk.power_off()
        kept.append(machine.files().get("f"))
    assert kept == [b"", b"1", b"1", b"2"]


@pytest.mark.long
def test_a_hung_sync_returns_when_the_fault_heals_and_covers_no_later_write(machine, home):
    (home / "f").touch()
    body = """
import threading
f = put("f", b"before")
syncing = threading.Thread(target=os.fsync, args=[f])
syncing.start()
input()
os.write(f, b" and during")
say("written")
syncing.join()
"""
    machine.control.hold("test", DiskState(hung=True))
    with machine.running(body) as program:
        machine.wait_until_held(1)
        proceed(program)
        assert program.stdout.readline() == b"written\n"
        machine.control.release("test")
        assert program.stdout.readline() == b"ready\n"
    machine.disk.power_off()
    assert machine.files() == {"f": b"before"}
    assert [machine.disk.take_affected("hung") for _ in range(2)] == [1, 0]


@pytest.mark.long
@pytest.mark.parametrize("sync", SYNCS)
def test_a_slow_disk_delays_every_kind_of_sync_also_without_power_loss(sync, make_machine):
    machine = make_machine(loses_unsynced=False)
    machine.control.hold("test", DiskState(slow_ms=40))
    machine.lose(f"began = time.monotonic(); {sync}; assert time.monotonic() - began >= 0.04; put('g', b'kept')")
    assert machine.disk.take_affected("slow") == 1
    assert machine.files() == {"f": b"new", "g": b"kept"}


@pytest.mark.long
def test_a_node_that_simulates_a_hung_disk_is_not_held_as_well(make_machine):
    machine = make_machine(delays_syncs=False)
    (machine.home / "f").touch()
    machine.control.hold("test", DiskState(hung=True))
    assert machine.lose(SYNCS[0]) == 0


@pytest.mark.long
@pytest.mark.parametrize("sync", SYNCS)
def test_a_failed_sync_reports_eio_and_makes_nothing_durable(sync, machine, home):
    (home / "f").write_bytes(b"old")
    machine.control.hold("test", DiskState(failing=True))
    with machine.running(f"try:\n  {sync}\nexcept OSError as error:\n  say(error.errno)") as program:
        assert int(program.stdout.readline()) == errno.EIO
    machine.disk.power_off()
    assert machine.files() == {"f": b"old"}


@pytest.mark.long
def test_signals_interrupt_no_traced_call(machine):
    machine.control.hold("test", DiskState(slow_ms=1))
    machine.run("""
import signal
signal.signal(signal.SIGALRM, lambda *_: None)  # without SA_RESTART
signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)
for _ in range(40):
    f = raw("openat", -100, b"f", os.O_CREAT | os.O_RDWR | os.O_DSYNC, 0o600)
    assert raw("write", f, b"data", 4) == 4
    assert raw("fsync", f) == 0
    assert raw("renameat", -100, b"f", -100, b"g") == 0
    assert raw("linkat", -100, b"g", -100, b"h", 0) == 0
    assert raw("unlinkat", -100, b"h", 0) == 0
""")


@pytest.mark.long
@pytest.mark.skipif(os.uname().machine != "x86_64", reason="aarch64 decides about a restart before the tracer can")
def test_an_ignored_signal_does_not_interrupt_a_wait(machine):
    machine.run("""
poller = libc.epoll_create1(0)
if not os.fork():
    time.sleep(0.02)
    os._exit(0)
assert libc.epoll_wait(poller, ctypes.create_string_buffer(16), 1, 100) == 0
""")


WAITING_CALLS = {"x86_64": ("232", "281", "128"), "aarch64": ("22", "137")}
"""The numbers of ``epoll_wait``, ``epoll_pwait`` and ``rt_sigtimedwait``."""

WAITERS = """
import signal, threading
def wait_for_events():
    return libc.epoll_wait(libc.epoll_create1(0), ctypes.create_string_buffer(16), 1, 10_000)
def wait_for_signal():
    return libc.sigtimedwait(bytes(128), None, struct.pack("qq", 10, 0))
def report(wait):
    say(ctypes.get_errno() if wait() < 0 else 0)
os.setpgid(0, 0)  # an orphaned group would discard SIGTSTP
threads = [threading.Thread(target=report, args=[wait]) for wait in (wait_for_events, wait_for_signal)]
for thread in threads: thread.start()
say("started")
report(wait_for_events)
for thread in threads: thread.join()
"""


def wait_until_all_wait(program):
    def count():
        calls = [path.read_text().split()[0] for path in Path(f"/proc/{program.pid}/task").glob("*/syscall")]
        return sum(call in WAITING_CALLS[os.uname().machine] for call in calls)

    assert program.stdout.readline() == b"started\n"
    wait_until(lambda: count() == 3)


@pytest.mark.long
@pytest.mark.parametrize("stop", [signal.SIGSTOP, signal.SIGTSTP])
def test_a_pause_interrupts_the_wait_of_every_thread_as_without_a_tracer(stop, machine):
    with machine.running(WAITERS) as program:
        wait_until_all_wait(program)
        program.send_signal(stop)
        assert os.WIFSTOPPED(os.waitpid(program.pid, os.WUNTRACED)[1])
        program.send_signal(signal.SIGCONT)
        assert [int(program.stdout.readline()) for _ in range(3)] == [errno.EINTR] * 3


@pytest.mark.long
@pytest.mark.skipif(os.uname().machine != "x86_64", reason="aarch64 decides about a restart before the tracer can")
@pytest.mark.parametrize("number", [signal.SIGCONT, signal.SIGTSTP])
def test_a_signal_that_pauses_nothing_interrupts_no_wait(number, machine):
    machine.run(f"""
import signal
signal.signal(signal.SIGTSTP, signal.SIG_IGN)
if not os.fork():
    time.sleep(0.02)
    os.kill(os.getppid(), {number:d})
    os._exit(0)
assert libc.epoll_wait(libc.epoll_create1(0), ctypes.create_string_buffer(16), 1, 100) == 0
""")


MAP_FILE = """
def map_file(mode, protection=mmap.PROT_READ):
    size = ctypes.c_long(PAGE)
    libc.mmap.restype = ctypes.c_long
    return libc.mmap(None, size, protection, mmap.MAP_SHARED, os.open("f", mode), ctypes.c_long(0))
put("f", b"new")
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("mapping", "kept"),
    [
        ("map_file(os.O_RDONLY)", b"old"),
        ("[map_file(os.O_RDWR), map_file(os.O_RDONLY), map_file(os.O_RDWR, 3)][1]", b"old"),
        ("map_file(os.O_RDWR)", b"new"),
        ("[map_file(os.O_RDONLY), map_file(os.O_RDWR, 0), map_file(os.O_RDONLY)][1]", b"new"),
    ],
)
def test_msync_saves_a_file_only_if_the_descriptor_of_that_mapping_could_write(mapping, kept, machine, home):
    (home / "f").write_bytes(b"old")
    machine.lose(f"{MAP_FILE}\nassert raw('msync', {mapping}, PAGE, 4) == 0")
    assert machine.files() == {"f": kept}


@pytest.mark.long
def test_an_msync_that_writes_nothing_back_does_not_fail_with_the_disk(machine):
    machine.control.hold("test", DiskState(failing=True))
    machine.run(f"{MAP_FILE}\nassert raw('msync', map_file(os.O_RDONLY), PAGE, 4) == 0")
    assert machine.disk.take_affected("failed") == 0


@pytest.mark.long
def test_calls_with_bad_arguments_fail_as_usual(machine):
    machine.run("""
assert raw("renameat", -100, 8, -100, -1) == -1
assert raw("openat2", -100, b"f", 8, 24) == -1
assert raw("write", -7, b"", 0) == -1
assert raw("mkdirat", 999, b"d", 0) == -1
assert raw("truncate", b"x" * 5000, 0) == -1
assert raw("unlinkat", -100, b"/", 0) == -1
assert raw("unlinkat", -100, b"/proc/self/comm/below", 0) == -1
assert raw("msync", 0, -1, 4) <= 0
""")
    assert machine.disk.query().problem == ""


@pytest.mark.long
def test_exec_from_a_thread_and_exit_statuses_work_as_usual(machine):
    machine.run("""
import subprocess, sys
replaced = "import os, threading; threading.Thread(target=os.execv, args=['/bin/sh', ['sh', '-c', 'exit 7']]).start()"
assert subprocess.call([sys.executable, "-I", "-S", "-c", replaced]) == 7
assert subprocess.call(["/bin/sh", "-c", "kill -TRAP $$"], cwd="/proc") == -5
""")
    machine.disk.power_off()
    assert machine.disk.status.problem == ""


def test_a_path_that_may_not_be_searched_is_the_programs_own_error(monkeypatch):
    def refuse(path):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)

    monkeypatch.setattr(sync_calls, "OpenFile", refuse)  # root may search every directory
    path = ctypes.create_string_buffer(b"/closed/directory/name")
    call = Call("unlink", os.getpid(), (ctypes.addressof(path),))

    assert sync_calls.name_of(call, sync_calls.PathArgument(0)) is None
    assert sync_calls.named_file(call) is None
    with pytest.raises(PermissionError):
        sync_calls.any_file(call, 0)


@pytest.mark.long
async def test_syncs_that_an_earlier_fault_affected_do_not_confirm_the_next(machine):
    node = node_of(machine, "")
    target = SimpleNamespace(cluster=SupervisedCluster({1: node}))
    machine.control.hold("earlier", DiskState(slow_ms=1))
    machine.run(SYNCS[0])

    await DiskSlow().start(plan("disk-slow", "one"), (1,), target)
    with pytest.raises(FaultMissed):
        await DiskSlow().confirm(plan("disk-slow", "one"), (1,), target)


@pytest.mark.long
@pytest.mark.parametrize("call", ["io_uring_setup", "io_setup"])
def test_asynchronous_io_is_reported_as_not_implemented(call, machine):
    machine.lose(f"assert raw({call!r}, 1, bytes(120)) == -1 and ctypes.get_errno() == errno.ENOSYS")
    assert machine.disk.status.problem == ""
    assert machine.disk.status.refused_calls == {call}

    machine.lose("assert raw('ptrace', 0, 0, 0, 0) == -1")
    assert machine.disk.status.refused_calls == {"ptrace"}


@pytest.mark.long
def test_a_paused_program_stays_paused_until_it_is_continued(machine):
    with machine.running("import signal; os.kill(os.getpid(), signal.SIGSTOP); put('f', b'')") as program:
        assert os.WIFSTOPPED(os.waitpid(program.pid, os.WUNTRACED)[1])
        assert machine.files() == {}
        program.send_signal(signal.SIGCONT)
        assert program.stdout.readline() == b"ready\n"


@pytest.mark.long
def test_a_power_loss_also_ends_daemons(machine):
    daemon = """
if not os.fork():
    os.setsid()
    if os.fork():
        os._exit(0)
    put("f", b"new")
    say("daemon")
    libc.pause()
"""
    with machine.running(daemon) as program:
        assert {program.stdout.readline(), program.stdout.readline()} == {b"daemon\n", b"ready\n"}
        machine.disk.power_off()
        assert program.stdout.read() == b""
    assert (machine.files(), machine.disk.status.problem) == ({}, "")


@pytest.mark.long
def test_a_tracer_that_dies_is_a_problem(machine):
    with machine.running("") as program:
        machine.disk.process.kill()
        assert program.wait() == -signal.SIGKILL
    assert "tracer process has exited" in machine.disk.query().problem


def node_of(machine, body):
    program = f"{PRELUDE}\n{body}\nsay('ready'); libc.pause()"
    command = [sys.executable, "-I", "-S", "-c", program]
    node = SupervisedNode(1, machine.home.parent / "log", lambda: [command], directory=machine.home, is_ready_line=bool)
    node.traced_disk = machine.disk
    return node


@pytest.mark.long
async def test_a_node_whose_syncs_cannot_be_tracked_ends_the_run(make_machine):
    machine = make_machine(max_data_bytes=1)
    cluster = SupervisedCluster({1: node_of(machine, SYNCS[0])})
    try:
        await cluster.start()
        with pytest.raises(FaultUnsupported, match=r"node 1: --lose-unsynced is not supported .* bytes of data"):
            await cluster.check_fault_support()
    finally:
        await cluster.stop()


@pytest.mark.long
@pytest.mark.parametrize(("body", "failures"), [("sync_directory()", 0), ("os._exit(1)", 1)])
async def test_only_a_failed_sync_excuses_an_exit(body, failures, machine):
    machine.control.hold("test", DiskState(failing=True))
    node = node_of(machine, f"say('ready'); time.sleep(0.1); {body}")
    cluster = SupervisedCluster({1: node})
    with suppress(NodeFailed):
        await cluster.start()
    wait_until(lambda: node.note_crash() or node.state == "down")
    await cluster.stop()
    assert len(cluster.take_failures()) == failures


@pytest.mark.long
async def test_a_kernel_without_the_feature_is_named(machine, monkeypatch):
    monkeypatch.setattr(seccomp, "MODE_FILTER", 99)
    with pytest.raises(NodeFailed, match="needs ptrace and seccomp filters"):
        await node_of(machine, "").start()


def run_filter(machine, architecture, number, *arguments):
    """Interpret the BPF program, so that both machines' filters are tested on either."""
    data = struct.pack("=II8x6Q", number, architecture, *arguments, *[0] * (6 - len(arguments)))
    program = list(struct.iter_unpack("=HBBI", seccomp.filter_program(sync_calls.RULES, machine)))
    at = value = 0
    while True:
        code, if_true, if_false, constant = program[at]
        at += 1
        if code == seccomp.RETURN:
            return constant
        if code == seccomp.LOAD:
            (value,) = struct.unpack_from("=I", data, constant)
        else:
            at += if_true if (value == constant if code == seccomp.IF_EQUAL else value & constant) else if_false


@pytest.mark.parametrize(
    ("processor", "architecture", "read", "fsync", "mmap", "openat"),
    [("x86_64", 0xC000003E, 0, 74, 9, 257), ("aarch64", 0xC00000B7, 63, 82, 222, 56)],
)
def test_the_filter_stops_only_at_changes_and_foreign_calls(processor, architecture, read, fsync, mmap, openat):
    assert run_filter(processor, architecture, fsync) == seccomp.TRACE
    assert run_filter(processor, architecture, openat, 0, 0, os.O_CREAT) == seccomp.TRACE
    assert run_filter(processor, 0x40000003, read) == seccomp.TRACE
    assert run_filter(processor, architecture, 425) == seccomp.TRACE
    assert run_filter(processor, architecture, openat, 0, 0, os.O_RDWR) == seccomp.ALLOW
    assert run_filter(processor, architecture, mmap, 0, 0, 0, sync_calls.MAP_ANONYMOUS) == seccomp.ALLOW
    assert run_filter(processor, architecture, read) == seccomp.ALLOW

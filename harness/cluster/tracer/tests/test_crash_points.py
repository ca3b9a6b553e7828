"""A node stops at its crash point, keeps unsynced writes across a plain kill, and runs even if it cannot be aimed."""

import errno
import os
import shutil
import signal
from collections import Counter

import pytest
import trio

from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.cluster.tracer.crash_points import CallCounts, CrashPoint, DiskCall, Trigger
from telegraft.harness.cluster.tracer.system_calls import seccomp
from telegraft.harness.cluster.tracer.tests.test_tracer import node_of
from telegraft.harness.cluster.tracer.tests.traced_programs import PATIENCE_S, proceed, wait_until

NOBODY = 65534


@pytest.fixture
def aiming_machine(make_machine):
    return make_machine(loses_unsynced=False, only_aims=True)


def calls_of_round(number):
    yield from [DiskCall("sync", f"log-{number:04x}")] * 50
    yield DiskCall("sync", f"tmp{'x' * number}")
    yield DiskCall("rename", "manifest")


def test_rare_calls_are_hit_as_often_as_the_sync_of_the_log():
    counts = CallCounts()
    counts.note_start()
    for _ in range(5):
        counts.add(DiskCall("sync", "only-at-startup"), now_s=0)
    for number in range(1, 12):
        for call in calls_of_round(number):
            counts.add(call, now_s=number)

    triggers = [Trigger(CrashPoint(group=group), counts, is_recovery=False) for group in range(30)]
    hits = Counter(next(filter(trigger.fires_at, calls_of_round(12))).path[:3] for trigger in triggers)
    assert hits == {"log": 10, "tmp": 10, "man": 10}


@pytest.mark.long
@pytest.mark.parametrize(("moment", "name"), [("before", "new"), ("after", "state")])
def test_a_node_that_is_traced_only_for_aim_stops_at_a_rename(moment, name, aiming_machine):
    disk = aiming_machine.disk
    disk.begin()
    disk.end()
    disk.aim(CrashPoint(moment, "rename"))
    with aiming_machine.running("os.fsync(put('new', b'1')); os.rename('new', 'state'); put('late', b'')") as program:
        wait_until(lambda: disk.query().reached)
        assert str(disk.status.reached) == "a rename to state"
        assert aiming_machine.files() == {name: b"1"}

        disk.aim(None)
        assert program.stdout.readline() == b"ready\n"


@pytest.mark.long
@pytest.mark.parametrize(("moment", "hold_ms", "kept"), [("before", 0, b"1"), ("after", 0, b"2"), ("after", 50, b"2")])
def test_a_power_loss_keeps_a_sync_only_if_it_strikes_after_it(moment, hold_ms, kept, machine, home):
    (home / "f").write_bytes(b"0")
    with machine.running("input()\nfor n in range(1, 9): os.fsync(put('f', b'%d' % n))") as program:
        machine.disk.aim(CrashPoint(moment, skip=1, hold_ms=hold_ms))
        proceed(program)
        wait_until(lambda: machine.disk.query().reached)
        if hold_ms:
            machine.wait_until_held(1)
        machine.disk.power_off()
    assert machine.files() == {"f": kept}


@pytest.mark.long
@pytest.mark.parametrize("restarts", [True, False])
def test_a_power_loss_after_a_plain_kill_discards_the_nodes_writes_but_not_the_adapters(restarts, machine, home):
    for name in ("log", "config", "stale"):
        (home / name).write_bytes(b"old")
    machine.run("put('log', b'new'); os.fsync(put('config', b'own')); put('unsynced', b'')")
    machine.disk.end()
    assert machine.files()["log"] == b"new"

    (home / "config").write_bytes(b"new")
    (home / "stale").unlink()
    (home / "keys").mkdir()
    (home / "keys" / "key").write_bytes(b"new")
    if restarts:
        machine.run("")
    machine.disk.power_off()
    assert machine.files() == {"log": b"old", "config": b"new", "keys/key": b"new"}


@pytest.mark.long
def test_tracing_for_aim_neither_stops_writes_nor_refuses_asynchronous_io(aiming_machine):
    body = "say('up'); input(); put('f', b'1'); os.mkdir('d'); raw('io_setup', 0, 0); say(ctypes.get_errno())"
    with aiming_machine.running(body) as program:
        program.stdout.readline()
        aiming_machine.disk.process.send_signal(signal.SIGSTOP)
        proceed(program)
        assert int(program.stdout.readline()) == errno.EFAULT
        aiming_machine.disk.process.send_signal(signal.SIGCONT)


@pytest.mark.long
async def test_a_node_runs_untraced_if_the_filter_is_rejected(aiming_machine, monkeypatch):
    def reject(rules):
        raise OSError

    monkeypatch.setattr(seccomp, "install_filter", reject)
    node = node_of(aiming_machine, "sync_directory()")
    cluster = SupervisedCluster({1: node})
    try:
        for _ in range(2):
            await cluster.start()
            await cluster.check_fault_support()
            await node.kill()
    finally:
        await cluster.stop()
    assert (node.starts, node.failures) == (2, [])


@pytest.mark.long
@pytest.mark.parametrize(("aims_kills", "starts"), [(True, 2), (False, 1)])
async def test_a_node_that_runs_a_setuid_program_during_the_workload_restarts_only_if_kills_are_aimed(
    make_machine, tmp_path, aims_kills, starts
):
    aiming_machine = make_machine(loses_unsynced=False, only_aims=True, stops_at_syncs=aims_kills)
    program = shutil.which("su")
    if os.geteuid() == 0:  # root gains nothing from su
        program = shutil.copy(shutil.which("true"), tmp_path)
        os.chown(program, NOBODY, NOBODY)
        os.chmod(program, 0o4755)
    body = f"say('up'); os.spawnl(os.P_WAIT, {program!r}, 'program', '--version'); put('done', b'')"
    node = node_of(aiming_machine, body)
    cluster = SupervisedCluster({1: node})
    aiming_machine.disk.begin()  # it starts the tracer
    aiming_machine.disk.begin_workload()

    crashes = []
    try:
        await cluster.start()
        with trio.fail_after(PATIENCE_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cluster.watch_for_crashes, crashes.append)
                await trio.to_thread.run_sync(wait_until, (aiming_machine.home / "done").exists)
                nursery.cancel_scope.cancel()
    finally:
        await cluster.stop()
    assert (node.starts, crashes) == (starts, [])


@pytest.mark.long
def test_a_loss_after_the_timer_waits_for_a_sync_during_an_unsynced_copy(machine, home):
    (home / "0").write_bytes(b"data")
    body = """for n in (1, 2):
    input()
    for _ in range(3): os.fsync(os.open('.', os.O_RDONLY))
    copy = put(str(n), b'data'); os.remove(str(n - 1)); os.fsync(copy)
    print(flush=True)"""
    with machine.running(body) as program:
        machine.disk.begin_workload()
        proceed(program)
        program.stdout.readline()
        machine.disk.aim(CrashPoint("after", group=0, after_timer=True))
        proceed(program)
        wait_until(lambda: machine.disk.query().reached)
        machine.disk.power_off()
    assert machine.files() == {"2": b""}

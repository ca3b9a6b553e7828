"""Nodes on simulated machines: kills and pauses inside disk operations, full databases, and what stays outside."""

import pytest
import trio

from telegraft.harness.simulation.chat.database_files import DatabaseFiles
from telegraft.harness.simulation.chat.http_transport import SmallTransport
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.cluster.machines import Machine
from telegraft.harness.simulation.runtime.guard import forbid_escapes
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.chat.commands import CreateUser, Rejected
from telegraft.impl.client.http.connections import open_http


def simulate(folder, test, voters=1, **options):
    """Run ``test(cluster)`` once the cluster has a leader, and return its result."""
    cluster = ChatCluster(VirtualClock(), folder, voters, **options)

    async def main():
        with forbid_escapes(), trio.fail_after(60):
            async with cluster.running():
                await trio.sleep(2.0)
                return await test(cluster)

    return run_deterministically(main, cluster.clock, 0)


async def create_user(cluster, name, txn_id="t"):
    return await cluster.nodes[cluster.leader_id()].execute(CreateUser(txn_id, name), timeout_s=10.0)


def inside(operation, machine, action):
    """Call ``action`` once, in the machine's next disk operation of this kind."""

    def observe(_, name, __):
        if name == operation:
            machine.disk.observe = None
            action()

    machine.disk.observe = observe


@pytest.mark.long
@pytest.mark.parametrize(("operation", "is_written"), [("write", False), ("sync", True)])
def test_a_kill_inside_a_disk_operation_keeps_exactly_the_earlier_ones(operation, is_written, tmp_path):
    async def test(cluster):
        machine = cluster.machines[1]
        inside(operation, machine, machine.kill)
        with trio.move_on_after(1.0):
            await create_user(cluster, "ann")
            pytest.fail("a killed node has responded")
        assert machine.process is None
        machine.start()
        await trio.sleep(2.0)
        assert isinstance(await create_user(cluster, "ann", "other"), Rejected) == is_written

    simulate(tmp_path, test)


def test_a_power_loss_as_faults_inject_it_reaches_the_database(tmp_path, monkeypatch):
    folders = []
    monkeypatch.setattr(DatabaseFiles, "lose_power", lambda _, folder, __: folders.append(folder))

    async def test(cluster):
        machine = cluster.machines[1]
        Machine.power_off(machine)
        assert folders == [machine.database_dir]

    simulate(tmp_path, test)


def test_a_pause_inside_a_disk_operation_delays_the_response(tmp_path):
    async def test(cluster):
        machine = cluster.machines[1]
        inside("sync", machine, machine.process.pause)
        cluster.clock.call_at(5.0, machine.process.resume)
        await create_user(cluster, "ann")
        assert cluster.clock.now == 5.0

    simulate(tmp_path, test)


def test_a_full_database_blocks_commits_until_there_is_space(tmp_path):
    async def test(cluster):
        machine, raft = cluster.machines[1], cluster.nodes[1].raft
        machine.is_database_full = True
        await create_user(cluster, "ann")
        await trio.sleep(1.0)
        assert raft.statistics().disk_full
        machine.is_database_full = False
        await trio.sleep(1.0)
        assert (raft.statistics().disk_full, raft.machine.uncommitted) == (False, 0)
        assert isinstance(await create_user(cluster, "ann", "other"), Rejected)

    simulate(tmp_path, test)


@pytest.mark.long
def test_a_full_database_blocks_the_import_of_a_snapshot(tmp_path):
    async def test(cluster):
        machine = cluster.machines[cluster.leader_id() % 3 + 1]
        machine.kill()
        await trio.sleep(1.0)
        for number in range(12):
            await create_user(cluster, f"user{number}", f"t{number}")
        machine.is_database_full = True
        machine.start()
        for is_full, restored in ((True, 0), (False, 1)):
            machine.is_database_full = is_full
            await trio.sleep(2.0)
            statistics = machine.process.node.statistics()
            assert (statistics.disk_full, statistics.applier.restored) == (is_full, restored)

    simulate(tmp_path, test, 3, options={"snapshot_entries": 4, "keep_entries": 0})


@pytest.mark.long
def test_a_power_loss_undoes_commits_and_the_log_replays_them(tmp_path):
    async def test(cluster):
        machine, lost = cluster.machines[1], []
        cluster.on_start.append(lambda process: lost.append(applied - process.node.raft.machine.applied_index))
        for number in range(5):
            await create_user(cluster, f"user{number}", f"t{number}")
            await trio.sleep(0.5)
            applied = cluster.nodes[1].raft.machine.applied_index
            machine.power_off()
            machine.start()
            await trio.sleep(1.0)
        assert isinstance(await create_user(cluster, "user0", "other"), Rejected)
        assert max(lost) > 0

    simulate(tmp_path, test)


@pytest.mark.long
@pytest.mark.parametrize("tls", [False, True])
def test_responses_repeat_and_ignore_the_real_environment(tls, tmp_path, monkeypatch):
    async def test(cluster):
        lengths, account = [], {"username": "ann", "password": "quartz-lantern-41-drift"}
        cluster.network.on_send.append(lambda _, data: lengths.append((cluster.clock.now, len(data))))
        url = cluster.machines[1].url
        async with open_http(5.0, SmallTransport(cluster.tls)) as http:
            responses = [await http.post(f"{url}/v1/{path}", json=account) for path in ("users", "sessions")]
            await trio.sleep(3.0)  # the nodes poll their certificates
            responses += [await http.get(f"{url}/{path}") for path in ("v1/status", "metrics")]
        assert [response.status_code for response in responses] == [201, 201, 200, 200]
        assert responses[0].headers["date"] == "Fri, 15 Jan 2027 08:00:02 GMT"
        return lengths, [(response.headers.raw, response.content) for response in responses]

    first = simulate(tmp_path / "first", test, 2, tls=tls)
    monkeypatch.setenv("TELEGRAFT_TICK_MS", "7")
    monkeypatch.setattr("resource.getrlimit", lambda _: (200, 200))
    assert simulate(tmp_path / "second", test, 2, tls=tls) == first

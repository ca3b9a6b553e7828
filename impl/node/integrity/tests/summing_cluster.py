"""A scripted cluster whose state is a few numbers that can go wrong in every way that a comparison tells apart."""

from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from types import SimpleNamespace

import msgspec
import trio
from msgspec.structs import replace

from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.alarms import DIVERGED
from telegraft.impl.node.comparison.rounds import MAX_RUNNING_ROUNDS
from telegraft.impl.node.disk.data_directory import open_directory
from telegraft.impl.node.disk.state_marker import MARKER_FILE
from telegraft.impl.node.node import Node
from telegraft.impl.node.state_machine import Application, SnapshotAbandoned, StateDigest
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ScriptedMachine, direct
from telegraft.impl.runtime.limits import Limits

PERIOD_S = 3.0
SNAPSHOT_ENTRIES = 6
TICKS = {"tick_ms": 200, "heartbeat_ticks": 2, "election_ticks": 5}
LIMITS = Limits(
    snapshot_chunk_bytes=300,
    comparison_period_s=PERIOD_S,
    snapshot_pause_s=1.0,
    disk_check_s=20.0,
    retry_pause_s=0.2,
    transfer_active_s=0.3,
)

SLACK_S = 0.9
"""A node looks for a due round at every other tick, and a follower learns of a commit with the next heartbeat."""

DELIVERY_S = 0.02
"""The time for a few round trips."""

PADDING = b" " * 600
"""Makes a snapshot several chunks long."""


class Content(msgspec.Struct, frozen=True):
    applied_index: int = 0
    index_sum: int = 0
    error: int = 0  # makes the state wrong
    layout: int = 0  # changes the exported bytes, but not the state


class Unreadable(Exception):
    """The state is corrupt."""


class Busy(Exception):
    """The state cannot be read just now."""


@dataclass
class Exports:
    """How the exports of an intact state behave."""

    busy_at: str = ""  # "open" or "export"
    abandons: int = 0
    duration_s: float = 0.0
    method: str = "sum"


class _View:
    def __init__(self, state, verifies):
        self._state = state
        self._content = state.content
        self._is_unreadable = state.unreadable_at == "export" or (verifies and state.unreadable_at == "verify")
        self.applied_index = state.applied_index

    def write_to(self, write):
        machine = self._state.machine
        machine.worked_s += machine.exports.duration_s / 2
        write(msgspec.json.encode(self._content))
        if self._is_unreadable:
            raise Unreadable
        if machine.exports.busy_at == "export":
            raise Busy
        if machine.exports.abandons:
            machine.exports.abandons -= 1
            raise SnapshotAbandoned
        write(PADDING)

    def digest(self, exported):
        method = self._state.machine.exports.method
        return StateDigest(repr((method, replace(self._content, layout=0))).encode(), method)

    def close(self):
        self._state.views.discard(self)


class _State:
    """The ``StateMachine`` of one process."""

    uncommitted = 0
    unreadable_at = ""  # "open", "export" or "verify"

    def __init__(self, machine, content):
        self.machine = machine
        self.content = content
        self.views = set()
        self.verified_s = []
        """The times at which it was opened for a full round."""

    @property
    def applied_index(self):
        return self.content.applied_index

    def apply(self, entries, *, commit):
        for entry in entries:
            assert entry.index == self.applied_index + 1
            index_sum = self.content.index_sum + entry.index
            self.content = replace(self.content, applied_index=entry.index, index_sum=index_sum)
        return [entry.payload or None for entry in entries]

    def open_snapshot(self, *, verify=False):
        machine = self.machine
        machine.worked_s += machine.exports.duration_s / 2
        if self.unreadable_at == "open":
            raise Unreadable
        if machine.exports.busy_at == "open":
            raise Busy
        if verify:
            self.verified_s.append(machine.cluster.clock.now)
            machine.is_verified = True

        view = _View(self, verify)
        self.views.add(view)
        assert len(self.views) <= MAX_RUNNING_ROUNDS + 1  # one is for a snapshot of its own
        return view

    def restore(self, blocks):
        self.content = msgspec.json.decode(b"".join(blocks), type=Content)
        self.unreadable_at = ""
        assert not self.content.error, "a wrong state has spread"

    def rebuild(self, blocks):
        assert self.machine.has_marker, "a restart must keep the node out of service"
        self.restore(blocks)
        self.machine.rebuilds.append(self.applied_index)
        self.machine.is_verified = False

    def commit(self):
        pass

    def close(self):
        pass


class SummingMachine(ScriptedMachine):
    """Runs a generic node without HTTP. Its state outlasts a restart, as a database does."""

    disk_delay_s = 0.001
    was_damaged = False
    is_verified = True
    """Whether a full round has read the state since it was last rebuilt."""

    def __init__(self, cluster, node_id):
        super().__init__(cluster, node_id)
        self.exports = Exports()
        self.state = _State(self, Content())
        self.rebuilds = []
        """The index of the state that each rebuild has installed."""

    @property
    def is_wrong(self):
        return bool(self.state.content.error or self.state.unreadable_at)

    @property
    def serves(self):
        return DIVERGED not in self.raft.alarms

    @property
    def has_marker(self):
        return MARKER_FILE in self.files_in("")

    def files_in(self, folder):
        with suppress(FileNotFoundError):
            return self.disk.list_directory(DATA_DIR / folder)
        return []

    def stored_content(self):
        """Return the state in the newest snapshot."""
        file = self.disk.read_file(self.raft.snapshots.newest.path)
        return msgspec.json.decode(file[file.index(b'{"applied_index"') : file.index(PADDING[:100])], type=Content)

    def damage(self, unreadable_at=""):
        self.was_damaged = True
        self.state.unreadable_at = unreadable_at
        if not unreadable_at:
            self.state.content = replace(self.state.content, error=self.node_id)

    async def compare(self):
        """Request a comparison. Return the results of the machines that it does not confirm, or else its error."""
        with trio.fail_after(40):
            view = await self.call(self.raft.compare)
        if isinstance(view, Exception):
            return view
        results = {machine: view.members[node_id] for node_id, machine in self.cluster.machines.items()}
        return {machine: result for machine, result in results.items() if result != "confirmed"}

    def open_server(self, environment):
        application = Application(
            to_entry=bytes,
            encode_command=bytes,
            decode_command=bytes,
            encode_response=bytes,
            decode_response=bytes,
            storage_errors=(Unreadable, Busy),
            is_disk_full=lambda error: False,
            is_damage=lambda error: isinstance(error, Unreadable),
            digest=_View.digest,
        )
        config = self.config()
        opened = open_directory(self.disk, config, self._open_state, limits=environment.limits)
        raft = Node(config, environment, opened, application)
        assert (DIVERGED in raft.alarms) == self.has_marker
        self._served = not self.has_marker
        self._newest = raft.snapshots.newest
        raft.alarms.on_change.append(self._check_service)
        raft.driver.on_step.append(self._check_snapshot)

        node = self.routed(SimpleNamespace(raft=raft, config=config, status=raft.status))
        network = raft.tcp_network(None)

        async def run(task_status):
            async with trio.open_nursery() as nursery:
                await nursery.start(raft.run, network)
                await nursery.start(network.run)
                task_status.started()

        return SimpleNamespace(node=node, network=network, run=run)

    def _open_state(self, _identity, base, _entries, read_blocks):
        self.state = _State(self, self.state.content)
        if self.state.applied_index < base.index or isinstance(self.exit_error, Unreadable):
            self.state.restore(read_blocks() or [b"{}"])
        return self.state

    def _check_service(self):
        if not self.serves:
            assert self.was_damaged, "a right state leaves service"
        elif not self._served:
            assert not self.is_wrong, "a wrong state returns to service"
            assert self.is_verified, "a rebuilt state serves before a full comparison"
        self._served = self.serves

    def _check_snapshot(self, *_):
        newest = self.process and self.raft.snapshots.newest
        if newest not in (None, self._newest):
            self._newest = newest
            content = self.stored_content()
            assert (content.applied_index, content.error) == (newest.base.index, 0)


class SummingCluster(ScriptedCluster):
    machine_class = SummingMachine

    async def write(self, entries=1):
        for _ in range(entries):
            machine = self.machines[self.leader_id() or min(self.nodes)]
            await machine.call(machine.raft.execute, b"write", trio.current_time() + 0.5)

    def set_routes(self, route):
        for machine in self.machines.values():
            machine.route = route

    async def slow_down(self, export_s):
        """Make each export take this long, and let all members find that out."""
        for machine in self.machines.values():
            machine.exports.duration_s = export_s
        assert await self.machines[self.leader_id()].compare() == {}
        await trio.sleep(DELIVERY_S)

    async def recover(self):
        """End all faults, and wait until the cluster is healthy by itself. Then have a comparison confirm that."""
        self.set_routes(direct)
        for machine in self.machines.values():
            machine.exports = Exports()
            machine.start()
        await self.by_role()
        assert await wait_out(self._remains, 40) == []
        with trio.fail_after(40):
            while await self.machines[1].compare() != {}:
                await trio.sleep(SLACK_S)
        await trio.sleep(DELIVERY_S)

    def _remains(self):
        remains = []
        for machine in self.machines.values():
            traces = {
                "wrong state": machine.is_wrong,
                "alarm": machine.raft.alarms.details(),
                "marker": machine.has_marker,
                "fetched snapshot": machine.files_in("snapshots.fetched"),
                "open view": machine.state.views,
                "due snapshot": machine.raft.snapshotter.statistics().entries_since >= SNAPSHOT_ENTRIES,
            }
            remains += [(machine, name) for name, is_left in traces.items() if is_left]
        return remains


@asynccontextmanager
async def summing(folder):
    """Yield a healthy cluster, its leader and its two followers. After the block it must recover by itself."""
    cluster = SummingCluster(folder, 3, limits=LIMITS, snapshot_entries=SNAPSHOT_ENTRIES, keep_entries=100, **TICKS)
    async with cluster.running():
        await cluster.recover()
        yield cluster, *await cluster.by_role()
        await cluster.recover()

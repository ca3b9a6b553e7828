"""Administers an embedded cluster through the methods of its nodes, and checks their responses.

The operator does one thing at a time, and repeats each call until it succeeds, if need be after the faults have ended.
"""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple

import trio

from telegraft.harness.simulation.cluster.machines import MAX_MACHINES
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.harness.simulation.service import coverage
from telegraft.harness.simulation.service.clients import ServiceClients
from telegraft.harness.simulation.service.machines import ServiceCluster, peer_address
from telegraft.impl.embedded.node import Node
from telegraft.impl.embedded.records import decode_state
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.storage.errors import is_out_of_space
from telegraft.impl.storage.snapshot_file import payload

RETRY_S = 0.1
TIMEOUT_S = 2.0


class Backup(NamedTuple):
    content: bytes
    last_index: int


class ServiceOperator:
    """The administrator of a service's first cluster."""

    def __init__(self, cluster: ServiceCluster, clients: ServiceClients) -> None:
        self._cluster = cluster
        self._clients = clients
        self._journal = clients.journal
        self._files = (Path(f"/backup-{number}") for number in count())
        self._removed = ExitStack()  # keeps replaced machines down
        self.outage = ExitStack()
        """Keeps a machine down until it is replaced. The end of the faults closes it: a repair may need its vote."""
        self.has_faults = True
        self.problem = ""
        """Why the last call failed."""

    async def _insist[T](self, call: Callable[[Node], Awaitable[T]], random: Random, avoided: int = 0) -> T:
        """Repeat a call on random members, other than ``avoided``, until it succeeds."""
        members = [node_id for node_id in self._cluster.members if node_id != avoided]
        while True:
            node_id = random.choice(members)
            try:
                return await self._cluster.machine(node_id).call(call)
            except (NotDone, OutcomeUnknown) as error:
                self.problem = f"node {node_id} responds: {error}"
            await trio.sleep(RETRY_S)

    def _note(self, text: str, *nodes: int) -> None:
        self._journal.note("operator", f"the operator {text}", *nodes)

    async def _change(self, call: Callable[[Node], Awaitable[None]], injection: Injection, members: list[int]) -> None:
        """Make a membership change, and wait until the cluster shows these voters."""
        self._cluster.fault_model.requested_voters = lambda: [members]
        await self._insist(call, injection.random, injection.target.node_id)
        self._cluster.members = sorted(members)

        # A deposed leader may still show the earlier ones.
        async def voters(node: Node) -> list[int]:
            view = await node.members(timeout_s=TIMEOUT_S)
            return sorted(member.node_id for member in view.members if member.role == "voter")

        while (shown := await self._insist(voters, injection.random)) != self._cluster.members:
            self.problem = f"a change to the voters {self._cluster.members} is reported as done, but they are {shown}"
            await trio.sleep(RETRY_S)

    def _others(self, injection: Injection) -> list[int]:
        """Return the members besides the target. If that is not a member, redirect the action to one that is."""
        members = self._cluster.members
        if injection.target.node_id not in members:
            injection.target = self._cluster.machine(injection.random.choice(members))
        return [node_id for node_id in members if node_id != injection.target.node_id]

    async def replace_node(self, injection: Injection) -> None:
        """Replace the target, which is usually dead, with a new machine."""
        others = self._others(injection)
        if not others or len(self._cluster.machines) >= MAX_MACHINES:
            return

        old = injection.target
        if len(others) > 1 and self.has_faults and injection.random.random() < 0.7:
            self._journal.note("fault", f"node {old.node_id} dies", old.node_id)
            self.outage.enter_context(injection.supervisor.holding(old))
            old.kill()

        new_id = self._cluster.add_machine().node_id
        self._note(f"adds node {new_id} in place of node {old.node_id}", new_id, old.node_id)
        injection.supervisor.start(self._cluster.machine(new_id))
        call = partial(
            Node.replace_member, old_id=old.node_id, new_id=new_id, address=peer_address(new_id), timeout_s=TIMEOUT_S
        )
        await self._change(call, injection, [*others, new_id])

        self._removed.enter_context(injection.supervisor.holding(old))
        self.outage.close()
        old.kill()
        self._journal.coverage[coverage.REPLACED] += 1

    async def replace_disk(self, injection: Injection) -> None:
        """Remove the target, and add it again with an empty disk."""
        others = self._others(injection)
        if len(others) < 2:
            return

        machine = injection.target
        node_id = machine.node_id
        self._note(f"removes node {node_id}", node_id)
        await self._change(partial(Node.remove_member, node_id=node_id, timeout_s=TIMEOUT_S), injection, others)

        self._note(f"adds node {node_id} with a new disk", node_id)
        with injection.supervisor.holding(machine):
            machine.kill()
            machine.format(joins=True)
        add = partial(Node.add_member, node_id=node_id, address=peer_address(node_id), timeout_s=TIMEOUT_S)
        await self._change(add, injection, [*others, node_id])
        self._journal.coverage[coverage.REPLACED] += 1

    async def upgrade(self, injection: Injection) -> None:
        """Restart one member after the other with the next version, if there is one."""
        cluster = self._cluster
        if cluster.version + 1 not in cluster.commands.reference.twins:
            return

        self._journal.cover_if(coverage.UPGRADED, has_occurred=False)
        for node_id in injection.random.sample(cluster.members, len(cluster.members)):
            self._note(f"restarts node {node_id} with version {cluster.version + 1}", node_id)
            cluster.upgraded.add(node_id)
            await self._restart(injection, node_id)
            await trio.sleep(injection.fault.duration_s)
        cluster.version += 1
        cluster.upgraded.clear()

    async def _restart(self, injection: Injection, node_id: int) -> None:
        machine = self._cluster.machine(node_id)
        process = machine.process
        with injection.supervisor.holding(machine):
            if process is not None and injection.random.random() < 0.5:
                injection.supervisor.terminate(process)
                await process.ended.wait()
            else:
                machine.kill()  # without a last snapshot, so the new code replays old commands
        await wait_out(lambda: not machine.is_open, TIMEOUT_S)

    async def back_up(self, random: Random) -> Backup:
        """Take a backup on some member."""
        self._note("takes a backup")
        return await self._insist(self._checked_backup, random)

    async def _checked_backup(self, node: Node) -> Backup:
        """Take a backup, and check that it is durable and has every acknowledged command."""
        machine = self._cluster.machine(node.status().node_id)
        process = machine.process
        required_index = self._clients.acknowledged_index
        file = next(self._files)
        try:
            view = await node.backup(file, timeout_s=TIMEOUT_S)
        except OSError as error:
            if not is_out_of_space(error):
                raise
            raise OutcomeUnknown(str(error)) from error
        if machine.process is not process:
            raise OutcomeUnknown("its program has ended")

        fail = partial(self._journal.fail, "operator-response")
        name = f"a backup of node {machine.node_id} at entry {view.index}"
        state = decode_state(b"".join(payload(machine.disk, file)))
        requests = self._cluster.commands.by_request
        if view.index < required_index:
            fail(f"{name} lacks entry {required_index}, which was acknowledged before")
        if state.responses.keys() != {key for key, execution in requests.items() if execution.index <= view.index}:
            fail(f"{name} has other commands than the log up to that entry")
        if not machine.disk.is_durable(file):
            fail(f"{name} would not survive a power loss")
        return Backup(machine.disk.read_file(file), view.index)


SERVICE_ACTIONS: dict[str, Callable[[ServiceOperator, Injection], Awaitable[object]]] = {
    "replace-node": ServiceOperator.replace_node,
    "replace-disk": ServiceOperator.replace_disk,
    "upgrade": ServiceOperator.upgrade,
    "backup": lambda operator, injection: operator.back_up(injection.random),
}

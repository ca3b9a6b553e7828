"""Runs embedded nodes on real disks and loopback sockets."""

import json
from contextlib import asynccontextmanager

import trio

from telegraft.embedded import NotDone, OutcomeUnknown, Refused, open_node
from telegraft.impl.transport.tests.endpoints import free_port
from telegraft.impl.transport.tls.tests.authority import CLUSTER, files_of_node

PATIENCE_S = 60


class Journal:
    """Records every command that it applies. Some commands and queries misbehave."""

    def __init__(self):
        self.items = []
        self.restored = 0

    def apply(self, command):
        if command == "refuse":
            raise Refused(f"no, at {len(self.items)}")
        self.items.append(command)
        if command == "crash":
            raise KeyError("bug")
        return {"object": object(), "huge": bytes(2**20)}.get(str(command), len(self.items))

    def query(self, query):
        return {None: self.items, "object": object()}[query]

    def snapshot(self):
        return json.dumps(self.items).encode()

    def restore(self, snapshot):
        self.items = json.loads(snapshot)
        self.restored += 1

    def state_digest(self):
        return self.items


async def retried(call, *arguments, **options):
    """Repeat a call until it has a definite outcome, as a user does with a request id."""
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                return await call(*arguments, **options)
            except NotDone, OutcomeUnknown:
                await trio.sleep(0.02)


class Cluster:
    def __init__(self, folder, nursery, count, options):
        self.peers = {node_id: f"127.0.0.1:{free_port()}" for node_id in range(1, count + 1)}
        self.folder = folder
        self.nursery = nursery
        self.options = options
        self.nodes = {}
        self.machines = {}
        self.scopes = {}
        self.stopped = {}

    async def _run(self, node_id, options, task_status):
        self.machines[node_id] = options.pop("machine", Journal)()
        self.stopped[node_id] = trio.Event()
        if options.pop("tls", False):
            files = files_of_node(self.folder, node_id)
            options |= dict(zip(("peer_certificate", "peer_key", "peer_ca"), files, strict=True), cluster=CLUSTER)
        with trio.CancelScope() as self.scopes[node_id]:
            async with open_node(self.machines[node_id], node_id=node_id, **options) as self.nodes[node_id]:
                task_status.started()
                await trio.sleep_forever()
        self.stopped[node_id].set()

    async def start(self, node_id, **options):
        usual = {"peers": self.peers, "data_dir": self.folder / str(node_id), "bootstrap": True}
        await self.nursery.start(self._run, node_id, usual | self.options | options)
        return self.nodes[node_id]

    async def join(self, node_id, **options):
        """Start a node that knows only its own address, and return that."""
        address = f"127.0.0.1:{free_port()}"
        await self.start(node_id, **{"peers": {node_id: address}, "bootstrap": False, "join": True} | options)
        return address

    async def restart(self, node_id, **options):
        """Restart a node, and wait until it has caught up."""
        await self.stop(node_id)
        node = await self.start(node_id, **options)
        await node.wait_for_status(lambda status: status.leader_id and not status.refuses_reads, timeout_s=PATIENCE_S)
        return node

    async def stop(self, node_id):
        """Stop a node without handing over leadership."""
        del self.nodes[node_id]
        self.scopes[node_id].cancel()
        await self.stopped[node_id].wait()

    async def leader(self):
        view = await retried(next(iter(self.nodes.values())).members)
        return view.leader_id


@asynccontextmanager
async def running(folder, count=3, **options):
    async with trio.open_nursery() as nursery:
        cluster = Cluster(folder, nursery, count, options)
        for node_id in cluster.peers:
            await cluster.start(node_id)
        await cluster.leader()
        yield cluster
        nursery.cancel_scope.cancel()


def alone(folder, machine=None, **options):
    options = {"node_id": 1, "peers": {1: f"127.0.0.1:{free_port()}"}, "bootstrap": True, "tick_ms": 2} | options
    return open_node(machine or Journal(), data_dir=folder, **options)

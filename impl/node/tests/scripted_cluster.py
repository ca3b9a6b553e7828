"""Conveniences for tests that drive a ``ChatCluster`` step by step. They need the ``virtual_clock`` fixture.

The tests call the nodes directly. Disks take no time unless a test slows them.
"""

from collections import defaultdict
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from itertools import product

import httpx2
import outcome
import trio
from msgspec import structs
from structlog.testing import capture_logs

from telegraft.harness.simulation.chat.http_transport import SmallTransport
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatMachine
from telegraft.harness.simulation.cluster.environment import SimulatedThreads, SimulatedWorker
from telegraft.harness.simulation.cluster.machines import (
    DATA_DIR,
    PEER_PORT,
    SIMULATED_LIMITS,
    node_host,
)
from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS, VirtualClock, wait_out
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.cli.node.node_process import NodeServer
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.membership.cluster_clock import CHECK_INTERVAL_MS
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft.messages import Member
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.impl.storage.identity import IDENTITY_FILE
from telegraft.impl.transport.framing import Forward, FrameReader, Hello, Ping, PingHello

OPTIONS = {"check_invariants": True, "tick_ms": 20, "heartbeat_ticks": 3, "election_ticks": 15}
"""The production timeouts with half as many ticks."""

QUIET_LIMITS = replace(SIMULATED_LIMITS, retry_pause_s=0.1, comparison_period_s=1000.0, search_index_period_s=1000.0)
QUIET = {"tick_ms": 100, "heartbeat_ticks": 3, "election_ticks": 9, "limits": QUIET_LIMITS}
"""Settings for tests in which many seconds pass. Periodic work would be most of their cost."""

BEHIND_PROXY = {"proxies": ["127.0.3.1"]}
"""Options with which a new cluster requires login from its start."""

MAX_NODES = 9


async def ask(node, command, timeout_s=3.0):
    return await node.execute(command, timeout_s=timeout_s)


async def until(condition, within_s=20.0):
    is_late = await wait_out(lambda: not condition(), within_s)
    assert not is_late, f"still false after {within_s:g} s"


def direct(message):
    return [(0.0, message)]


def altering(kinds, alter):
    """Return a route that is ``alter`` for the requests and notices of these kinds, and direct for other messages."""
    return lambda message: alter(message) if isinstance(message, Forward) and message.kind in kinds else direct(message)


def delaying(kind, *delays_s):
    """Return a route on which one copy of each message of a kind arrives after each delay."""
    return altering([kind], lambda message: [(delay_s, message) for delay_s in delays_s])


def losing(*kinds):
    return altering(kinds, lambda _: [])


def capture_node_logs():
    """Capture log lines, each with the ``machine`` that wrote it."""
    return capture_logs([lambda _, __, line: line | {"machine": getattr(CURRENT_PROCESS.get(None), "machine", None)}])


class ScriptedMachine(ChatMachine):
    """A machine whose disk, clocks and messages a test controls exactly, while the node runs."""

    disk_delay_s = 0.0
    """The duration of each blocking call."""
    clock_ahead_ms = 0
    suspended_ms = 0
    """Time that has passed on the wall clock and on the monotonic clock, but not for the node's timers."""
    worked_s = 0.0
    """Time that computations have taken. Only the node's stopwatch shows it."""
    route = staticmethod(direct)
    """Returns what arrives of a message that this node sends: any number of copies, each with its delay."""
    release = None
    """Fields that replace those of its handshakes, so that peers take it for another release."""
    may_exit = False
    """Whether an error that stops the node becomes ``exit_error`` instead of failing the test."""
    exit_error = None

    def __repr__(self):
        return f"node {self.node_id}"

    @property
    def node(self):
        return self.process.node

    @property
    def raft(self):
        return self.node.raft

    @property
    def database(self):
        """The file of the state machine. Each process has its own copy."""
        return self.database_dir / "chat.db"

    def config(self):
        return self.cluster.config(self.node_id)

    def _environment(self, process):
        environment, threads = super()._environment(process), SimulatedThreads(process, lambda: self.disk_delay_s)

        def clock_ms():
            return environment.clock_ms() + self.clock_ahead_ms + self.suspended_ms

        parts = {
            "clock_ms": clock_ms,
            "monotonic_ms": lambda: environment.monotonic_ms() + self.suspended_ms,
            "timer_s": lambda: environment.timer_s() + self.worked_s,
            "worker": lambda *_: SimulatedWorker(threads),
            "thread_pool": lambda _: threads,
        }
        return replace(environment, **parts | self.cluster.environment)

    def open_server(self, environment):
        return NodeServer(self.config(), environment, lambda *arguments: self.routed(ChatNode(*arguments)))

    def routed(self, node):
        """Subject a node that has no transport yet to ``route``, ``release`` and the cluster's ``dropped``."""
        deliver = node.raft.deliver
        introduce = node.raft.introduce

        async def deliver_later(delay_s, message):
            await trio.sleep(delay_s)
            await deliver(message)

        async def deliver_by_route(message):
            if (message.source, message.target) in self.cluster.dropped:
                return
            sender = self.cluster.machines.get(message.source)
            for delay_s, copy in sender.route(message) if sender else direct(message):
                if delay_s:
                    self._nursery.start_soon(deliver_later, delay_s, copy)
                else:
                    await deliver(copy)

        node.raft.deliver = deliver_by_route
        node.raft.introduce = lambda peer: structs.replace(introduce(peer), **self.release or {})
        return node

    async def _serve(self, process):
        process.server = self.open_server(self._environment(process))
        del process.server.node.raft.deliver  # only the transport keeps the routed one, so a test's own messages arrive
        process.announce(process.server.node, process.server.network)
        async with trio.open_nursery() as self._nursery:
            await self._nursery.start(process.server.run)
            process.is_serving = True

    async def call(self, function, *arguments, **options):
        """Run a request in the node's process, and return its result, ``NotDone`` or ``OutcomeUnknown``."""
        try:
            return await self.cluster.while_up(self.node_id, lambda: function(*arguments, **options))
        except (NotDone, OutcomeUnknown) as error:
            return error

    async def execute(self, command, timeout_s=2.0, **options):
        return await self.call(self.node.execute, command, timeout_s=timeout_s, **options)

    async def backup(self):
        async with self.node.backup(fresh=True, timeout_s=10.0) as reader:
            return await reader.read(0, reader.view.size_bytes)

    async def http(self, method, path, *, stream=False, **arguments):
        """Send a request on a new connection. With ``stream``, the response's body is left unread."""
        request = httpx2.Request(method, self.url + path, extensions={"timeout": {"read": 20.0}}, **arguments)
        request.headers["Connection"] = "close"
        response = await SmallTransport().handle_async_request(request)
        if not stream:
            await response.aread()
        return response

    # --- faults ------------------------------------------------------------------------------------------------------

    def kill(self):
        self.cluster.cancel_requests(self.process)
        super().kill()

    def restart(self, *, loses_power=False):
        """Kill the node and start it again, without waiting for it."""
        if loses_power:
            self.power_off()
        self.kill()
        self.start()

    def set_full(self, is_full):
        """Take or return the space for all files but the database."""
        self.disk.capacity_bytes = self.disk.used_bytes if is_full else None
        self.disk.copies_on_write = is_full

    def fill_briefly(self):
        self.set_full(True)
        self.cluster.clock.call_later(1.5, self.set_full, False)

    def before_operation_on(self, stem, number, strike):
        """Call ``strike`` just before this operation, counted from 1, on a file or its draft."""

        def observe(_count, _operation, path):
            nonlocal number
            if path.stem == stem:
                number -= 1
                if number == 0:
                    strike()

        self.disk.observe = observe

    @contextmanager
    def down(self):
        self.kill()
        yield
        self.start()

    @contextmanager
    def paused(self):
        self.process.pause()
        yield
        self.process.resume()

    @contextmanager
    def isolated(self):
        self.cluster.isolate(self.node_id)
        yield
        self.cluster.heal()

    @contextmanager
    def without_space(self):
        self.set_full(True)
        yield
        self.set_full(False)

    @contextmanager
    def without_identity(self):
        """Move an essential file away, which takes the node out of service."""
        self.disk.rename(DATA_DIR / IDENTITY_FILE, DATA_DIR / "moved")
        yield
        self.disk.rename(DATA_DIR / "moved", DATA_DIR / IDENTITY_FILE)


class ScriptedCluster(ChatCluster):
    """A cluster with ``count`` initial members. ``options`` go into the configuration of every node."""

    machine_class = ScriptedMachine

    def __init__(self, folder, count, seed=1, limits=SIMULATED_LIMITS, **options):
        limits = replace(limits, segment_bytes=min(limits.segment_bytes, SIMULATED_LIMITS.segment_bytes))
        super().__init__(trio.lowlevel.current_clock(), folder, 0, seed=seed, options=OPTIONS | options, limits=limits)
        self.environment = {}
        """Fields of ``Environment`` that replace the simulated ones."""
        self.initial_members = tuple(range(1, count + 1))
        self.machines |= {node_id: self.machine_class(self, node_id) for node_id in self.initial_members}
        self.joiners_know_peers = False
        """Whether joining nodes are configured with the initial members' addresses."""
        self.dropped = set()
        """The pairs of sender and receiver whose messages are lost, while their connection stays up."""
        self.observe_send = None
        """Called with the sender and each message that it writes to a main stream."""
        self._serving = {}  # node id -> its process, once that listens
        self._starting = defaultdict(lambda: trio.open_memory_channel(1))  # process -> the outcome of its start
        self._requests = defaultdict(set)  # process -> the scopes of ``while_up``
        self._cut = []
        self._frames = defaultdict(FrameReader)
        self.on_start.append(self._prepare)
        self.on_exit = self._report_exit
        self.network.on_send.append(self._decode)

    def config(self, node_id):
        config = ChatMachine.config(self.machines[node_id])
        knows_peers = self.joiners_know_peers or node_id in self.initial_members
        peers = {one: f"{node_host(one)}:{PEER_PORT}" for one in self.initial_members if knows_peers and one != node_id}
        urls = {one: self.machines[one].url for one in self.initial_members}
        return config.model_copy(update={"peers": peers, "peer_urls": urls})

    # --- processes ---------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def running(self):
        assert isinstance(self.clock, VirtualClock), "the test needs the virtual_clock fixture"
        async with super().running():
            for process in [machine.process for machine in self.machines.values()]:
                await self._started(process)
            yield self

    @property
    def nodes(self):
        """The nodes that serve."""
        return {node_id: process.node for node_id, process in sorted(self._serving.items()) if not process.has_ended}

    def format(self, node_id, *, joins=True):
        """Give a stopped or new machine an empty data directory."""
        if node_id not in self.machines:
            self.machines[node_id] = self.machine_class(self, node_id)
        self.machines[node_id].format(joins=joins)

    async def start(self, node_id):
        """Start a node and return it once it listens. Raises the error with which it refuses to start."""
        self.machines[node_id].start()
        return await self._started(self.machines[node_id].process)

    async def _started(self, process):
        return (await self._starting[process][1].receive()).unwrap()

    def _prepare(self, process):
        run = process.server.run

        async def run_and_report(task_status):
            async with trio.open_nursery() as nursery:
                await nursery.start(run)
                task_status.started()
                self._serving[process.node_id] = process
                self._starting[process][0].send_nowait(outcome.Value(process.node))

        process.server.run = run_and_report

    def _report_exit(self, process, error):
        if error is None:
            return
        cause = next(iter(leaf_exceptions(error)))
        if process.server is None:
            self._starting[process][0].send_nowait(outcome.Error(cause))
        elif process.machine.may_exit and not isinstance(cause, AssertionError):
            process.machine.exit_error = cause
        else:
            raise error

    def cancel_requests(self, process):
        for scope in self._requests.pop(process, ()):
            scope.cancel()

    def _withdraw(self, node_id):
        process = self._serving.pop(node_id)
        self.cancel_requests(process)
        return process

    async def stop(self, node_id):
        """Make a node sync and close its files and exit. A leader does not transfer leadership first."""
        process = self._withdraw(node_id)
        process.cancel_scope.cancel()
        await process.ended.wait()

    async def crash(self, node_id):
        """Cut the power of a node's machine."""
        self._withdraw(node_id).machine.power_off()
        await trio.lowlevel.cancel_shielded_checkpoint()

    async def set_clocks(self, ahead_ms):
        """Set the wall clocks of all machines, and wait until the nodes have noticed."""
        for machine in self.machines.values():
            machine.clock_ahead_ms = ahead_ms
        await trio.sleep(2 * CHECK_INTERVAL_MS / 1000)

    def unstarted_node(self, node_id):
        """Open a node's data directory with real threads and clocks, for a test that does not run the cluster."""
        machine = self.machines[node_id]
        return ChatNode(self.config(node_id), Environment(disk=machine.disk, database_dir=machine.database_dir))

    # --- the network -------------------------------------------------------------------------------------------------

    def partition(self, group):
        """Cut ``group`` off from all other nodes. As in TCP, bytes wait for ``heal`` unless their connection breaks."""
        pairs = product(range(1, MAX_NODES + 1), repeat=2)
        routes = [(node_host(one), node_host(other)) for one, other in pairs if (one in group) != (other in group)]
        self.network.cut(routes)
        self._cut += routes

    def isolate(self, node_id):
        self.partition({node_id})

    def drop_messages_of(self, node_id):
        """Lose every message from and to a node."""
        self.dropped |= {pair for pair in product(range(1, MAX_NODES + 1), repeat=2) if node_id in pair}

    def heal(self):
        """End all partitions and stop dropping messages."""
        self.network.heal(self._cut)
        self._cut.clear()
        self.dropped.clear()

    def peers_of(self, node_id):
        """Return the ids of the nodes to which a node's transport keeps permanent links."""
        return self.machines[node_id].process.server.network._links.peers

    def _decode(self, sock, data):
        if self.observe_send is not None and sock.getpeername()[1] == PEER_PORT:
            for message in self._frames[sock].feed(data):
                if not isinstance(message, Hello | PingHello | Ping):
                    self.observe_send(message.source, message)

    # --- requests ----------------------------------------------------------------------------------------------------

    async def while_up(self, node_id, work):
        """Run ``work`` inside a node's process, like a request. Raises ``OutcomeUnknown`` if the node stops."""
        process = self._serving[node_id]
        requests = self._requests[process]
        with process.entered(), trio.CancelScope() as scope:
            requests.add(scope)
            try:
                return await work()
            finally:
                requests.discard(scope)
        raise OutcomeUnknown("the node has ended")

    async def request(self, node_id, command, timeout_s):
        return await self.while_up(node_id, lambda: ask(self.nodes[node_id], command, timeout_s))

    async def commit(self, command, *, is_forwarded=False):
        """Repeat a command on the current leader until it gets a reply, and return that.

        A write that ``is_forwarded`` skips the leader's check of logins, as one from a trusting node does.
        """
        with trio.fail_after(20):
            while True:
                if self.leader_id() in self.nodes:
                    leader = self.machines[self.leader_id()]
                    if is_forwarded:
                        reply = await leader.call(leader.raft.execute, command, trio.current_time() + 2.0)
                    else:
                        reply = await leader.execute(command)
                    if not isinstance(reply, Exception):
                        return reply
                await trio.sleep(0.05)

    def on_proposal(self, observe):
        """Call ``observe`` with each leader's machine and each entry that it appends, before it sends or writes it."""

        def watch(process):
            def step(core, _event, effects):
                for accepted in effects.accepted:
                    if not process.has_ended:
                        observe(process.machine, *core.log.slice(accepted.index, accepted.index))

            process.node.raft.driver.on_step.append(step)

        self.on_start.append(watch)
        for process in self.processes():
            watch(process)

    def member(self, node_id):
        """Return the record that adds a node to a configuration."""
        machine = self.machines[node_id]
        return Member(node_id, machine.incarnation, f"{machine.host}:{PEER_PORT}", machine.url)

    async def change(self, *, add=(), remove=(), promote=(), demote=(), through=None, timeout_s=5.0):
        """Change the membership through any node, and return the new configuration's index. Adds nodes as learners."""
        node = through or await self.leader()
        view = await node.cluster(timeout_s=timeout_s)
        members = {one.node_id: Member(one.node_id, one.incarnation, one.peer, one.url) for one in view.members}
        members |= {node_id: self.member(node_id) for node_id in add}
        voters = {one.node_id for one in view.members if one.role == "voter"}.union(promote).difference(remove, demote)
        kept = tuple(member for node_id, member in sorted(members.items()) if node_id not in remove)
        change = view.configuration_index, view.configuration_term, kept, tuple(sorted(voters))
        return await self.while_up(node.config.node_id, lambda: node.reconfigure(*change, timeout_s=timeout_s))

    async def join(self, node_id, *, votes=True):
        """Format and start a node and add it to the cluster; with ``votes``, promote it once it has caught up."""
        self.format(node_id)
        node = await self.start(node_id)
        await self.change(add=[node_id])
        if votes:
            with trio.fail_after(20):
                while await self._is_behind(node_id):
                    await trio.sleep(0.05)
            await self.change(promote=[node_id])
        return node

    async def _is_behind(self, node_id):
        members = (await (await self.leader()).cluster(timeout_s=2.0)).members
        return any(not one.match_index or one.behind > 5 for one in members if one.node_id == node_id)

    async def leader(self, *, among=None, within_s=5.0):
        """Wait for a node (of those in ``among``, if given) that considers itself the leader, and return it."""
        with trio.fail_after(within_s):
            while True:
                for node_id, node in self.nodes.items():
                    if node.status().role == "leader" and (among is None or node_id in among):
                        return node
                await trio.sleep(0.01)

    async def settled(self, within_s=10.0):
        """Wait until there is one leader and all nodes follow it and have applied its whole log."""
        with trio.fail_after(within_s):
            while True:
                status = [node.status() for node in self.nodes.values()]
                leads = [one for one in status if one.role == "leader" and one.commit_index == one.last_index]
                progress = {(one.leader_id, one.applied_index) for one in status}
                if len(leads) == 1 and progress == {(leads[0].node_id, leads[0].last_index)}:
                    return
                await trio.sleep(0.02)

    async def by_role(self):
        """Wait until the started nodes have settled. Return the leader's machine, and then the others."""
        started = [machine for machine in self.machines.values() if machine.process]
        await until(lambda: len(self.nodes) == len(started))
        await self.settled(within_s=20)
        return sorted(started, key=lambda machine: machine.node_id != self.leader_id())

    def digests(self):
        """Return the digest of each node's state machine."""
        return {node_id: node.raft.machine.digest() for node_id, node in self.nodes.items()}


@asynccontextmanager
async def node_in_real_time(folder, **options):
    """Run the only member of a cluster with real threads, and yield it once it leads. It opens no socket."""
    node = ScriptedCluster(folder, 1, **options).unstarted_node(1)
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run, node.raft.tcp_network(None))
        with trio.fail_after(60):
            while node.status().role != "leader":
                await trio.sleep(0.01)
        yield node
        nursery.cancel_scope.cancel()

"""Runs a cluster of whole nodes that belongs to one workload, on a network of its own.

A plan's cluster is bootstrapped once, runs one release, and has one history. These clusters can be created, upgraded
and restored at will. Their workload causes all their faults, so it knows exactly what each node must report.
"""

from __future__ import annotations

import tempfile
import traceback
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any, NamedTuple, Self, TypeVar

import httpx2
import trio
from msgspec import structs

from harness.randomness import deck
from harness.simulation.checks.liveness import unsettled
from harness.simulation.checks.membership import observe_membership
from harness.simulation.checks.status import Statuses
from harness.simulation.cluster.http_transport import SmallTransport
from harness.simulation.cluster.machines import (
    DATA_DIR,
    SIMULATED_LIMITS,
    Machine,
    NodeProcess,
    SimulatedCluster,
    client_host,
)
from harness.simulation.runtime.scheduler import POLL_S, Process, wait_out
from harness.simulation.workloads.operations.history import History
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.node.node import ChatNode
from impl.chat.secrets import digest_of, new_secret
from impl.cli.node_process import NodeServer
from impl.node.environment import Environment
from impl.node.service import NotDone, OutcomeUnknown
from impl.raft import Core
from impl.raft.events import Effects, Event
from impl.raft.messages import Entry
from impl.runtime.config import NodeConfig
from impl.runtime.output import leaf_exceptions
from impl.storage.identity import IDENTITY_FILE

T = TypeVar("T")

OPTIONS: dict[str, Any] = {"tick_ms": 100, "heartbeat_ticks": 3, "election_ticks": 9}

LIMITS = replace(
    SIMULATED_LIMITS, retry_pause_s=0.1, comparison_period_s=1000.0, search_index_period_s=1000.0, disk_check_s=1000.0
)
"""Periodic work that other plans cover would be most of the cost."""

RECOVERY_S = 20.0
"""The time in which a cluster without faults must reconnect, elect a leader and serve."""

MAX_WORKLOAD_S = 200.0
"""No step begins after this time, so that any number of steps ends before the run is given up."""


def dealt(workload: Workload, cards: Sequence[T]) -> Iterator[T]:
    """Yield a card for each step of a workload. Every card is dealt once before any is repeated."""
    end_s = trio.current_time() + MAX_WORKLOAD_S
    for card in islice(deck(workload.random, cards), workload.steps):
        if trio.current_time() < end_s:
            yield card


class Release(NamedTuple):
    """What a node announces that it can read."""

    format: int
    schema: int


class Account(NamedTuple):
    """A user and its chat. Without a session, ``session_id`` is 0."""

    user_id: int
    chat_id: int
    session_id: int = 0
    token: str = ""

    def signed(self, write: commands.PlainWrite) -> commands.Write:
        return commands.WriteInSession(self.session_id, write) if self.session_id else write


class OperatedMachine(Machine):
    """A machine whose node builds its HTTP routes only when they are needed."""

    cluster: OperatedCluster

    def __init__(self, cluster: OperatedCluster, node_id: int) -> None:
        super().__init__(cluster, node_id)
        self.release: Release | None = None
        """The earlier release that its next process announces, although it runs today's code."""
        self.lines: list[dict[str, Any]] = []
        """What its nodes have logged."""
        self._calls: list[trio.CancelScope] = []

    def __str__(self) -> str:
        return f"node {self.node_id}"

    @property
    def node(self) -> ChatNode:
        assert self.process is not None
        return self.process.node

    async def _serve(self, process: NodeProcess) -> None:
        release = self.release

        class AnnouncingNode(ChatNode):
            def __init__(self, config: NodeConfig, environment: Environment) -> None:
                super().__init__(config, environment)
                raft: Any = self.raft
                introduce = raft.introduce
                if release is not None:
                    raft.introduce = lambda peer: structs.replace(introduce(peer), **release._asdict())

        process.network = self.cluster.network
        process.on_log = self._check_line
        process.server = NodeServer(self.config(), self._environment(process), AnnouncingNode)
        for observe in self.cluster.on_start:
            observe(process)
        await process.server.run()

    def _check_line(self, level: str, fields: dict[str, Any]) -> None:
        self.lines.append(fields)
        text = " ".join([fields["event"], *(str(fields[name]) for name in ("alarm", "peer") if name in fields)])
        if level != "info":
            self.cluster.journal.note("internal", f"{self} logs: {text}", self.node_id)

        if fields.get("exc_info"):
            self.cluster.journal.fail("exception", f"{self} logs: {text}", traceback=traceback.format_exc())
        elif level == "error" and not text.startswith(tuple(self.cluster.expected_errors)):
            self.cluster.journal.fail("logged-error", f"{self} logs: {text}")

    def logged(self, message: str) -> list[dict[str, Any]]:
        return [fields for fields in self.lines if fields["event"].startswith(message)]

    def kill(self) -> None:
        super().kill()
        for scope in self._calls:
            scope.cancel()

    async def call(self, function: Callable[[ChatNode], Awaitable[T]]) -> T | NotDone | OutcomeUnknown:
        """Call the node as its HTTP server would, and return the result or the error."""
        process = self.process
        if process is None or process.server is None:
            return NotDone("down", f"{self} is down")

        with process.entered(), trio.CancelScope() as scope:
            self._calls.append(scope)
            try:
                await trio.lowlevel.checkpoint()
                return await function(process.node)
            except (NotDone, OutcomeUnknown) as error:
                return error
            finally:
                self._calls.remove(scope)
        return OutcomeUnknown(f"{self} was killed")

    async def execute(self, command: commands.Command, timeout_s: float = 2.0) -> Any:
        return await self.call(lambda node: node.execute(command, timeout_s=timeout_s))

    async def open(self, method: str, path: str, **arguments: Any) -> httpx2.Response:
        """Send an HTTP request on a new connection, and return the response with its body unread."""
        request = httpx2.Request(method, self.url + path, extensions={"timeout": {"read": RECOVERY_S}}, **arguments)
        request.headers["Connection"] = "close"
        with self.cluster.operator.entered():
            return await SmallTransport().handle_async_request(request)

    async def request(self, method: str, path: str, **arguments: Any) -> httpx2.Response:
        response = await self.open(method, path, **arguments)
        await response.aread()
        return response

    def write_file(self, path: Path, content: bytes) -> None:
        """Durably create or overwrite a file, as its operator."""
        file = self.disk.open_file(path, create=path.name not in self.disk.list_directory(path.parent))
        file.truncate(0)
        file.write(0, content)
        file.sync()
        file.close()
        self.disk.sync_directory(path.parent)

    # --- faults ------------------------------------------------------------------------------------------------------

    @contextmanager
    def _noted(self, condition: str) -> Iterator[None]:
        self.cluster.journal.note("fault", f"{self} is {condition}", self.node_id)
        yield
        self.cluster.journal.note("heal", f"{self} is no longer {condition}", self.node_id)

    @contextmanager
    def down(self) -> Iterator[None]:
        self.kill()
        with self._noted("down"):
            yield
        self.start()

    @contextmanager
    def paused(self) -> Iterator[None]:
        process = self.process
        assert process is not None
        process.pause()
        with self._noted("paused"):
            yield
        process.resume()

    @contextmanager
    def isolated(self) -> Iterator[None]:
        routes = [(self.host, other.host) for other in self.cluster.members if other is not self]
        routes += [(far, near) for near, far in routes]
        self.cluster.network.cut(routes)
        with self._noted("cut off"):
            yield
        self.cluster.network.heal(routes)

    def set_full(self, is_full: bool) -> None:
        """Take or return the space for all files but the database."""
        self.disk.capacity_bytes = self.disk.used_bytes if is_full else None
        self.disk.copies_on_write = is_full

    @contextmanager
    def without_space(self) -> Iterator[None]:
        self.set_full(True)
        with self._noted("without disk space"):
            yield
        self.set_full(False)

    @contextmanager
    def without_database_space(self) -> Iterator[None]:
        self.is_database_full = True
        with self._noted("without space for its database"):
            yield
        self.is_database_full = False

    @contextmanager
    def without_identity(self) -> Iterator[None]:
        """Move an essential file away, which takes the node out of service."""
        self.cluster.expected_errors.append("alarm raised files-missing")
        self.disk.rename(DATA_DIR / IDENTITY_FILE, DATA_DIR / "moved")
        with self._noted(f"without its file {IDENTITY_FILE}"):
            yield
        self.disk.rename(DATA_DIR / "moved", DATA_DIR / IDENTITY_FILE)

    def lose_messages(self, kind: int, duration_s: float) -> None:
        """Make the node miss the one-way messages of one kind, as if they had met a full queue."""
        self.cluster.journal.note("fault", f"{self} misses messages of kind {kind} for {duration_s:g} s", self.node_id)
        handlers = self.node.raft.on_broadcast
        self.cluster.clock.call_later(duration_s, handlers.update, {kind: handlers[kind]})
        handlers[kind] = lambda *_: None

    def restart(self, *, loses_power: bool = False) -> None:
        event = "loses power" if loses_power else "is killed"
        self.cluster.journal.note("fault", f"{self} {event}, and starts again", self.node_id)
        if loses_power:
            self.power_off()
        else:
            self.kill()
        self.start()


class OperatedCluster(SimulatedCluster):
    """A cluster of stopped, formatted machines. Leaving its ``with`` block ends their processes."""

    def __init__(self, workload: Workload, node_ids: Iterable[int], options: dict[str, Any] | None = None) -> None:
        super().__init__(
            workload.cluster.clock,
            Path(tempfile.mkdtemp(dir=workload.cluster.folder)),
            0,
            seed=workload.random.getrandbits(32),
            timing_seed=workload.plan.timing_seed,
            options=OPTIONS | (options or {}),
            limits=LIMITS,
        )
        self.nursery = workload.cluster.nursery
        self.journal = workload.journal
        self.random = workload.random
        self.operator = Process(self.clock, client_host(0))
        self.operator.network = self.network
        self.expected_errors: list[str] = []
        """The beginnings of the errors that nodes may log."""
        self.on_proposal: Callable[[OperatedMachine, Entry], None] = lambda *_: None
        """Called when a leader has appended a command, before it sends or writes it."""
        self.proposed_s = 0.0
        """The time of the latest proposal."""
        self._transactions = count()

        self.initial_members = tuple(node_ids)
        self.members = [OperatedMachine(self, node_id) for node_id in self.initial_members]
        self.machines = {machine.node_id: machine for machine in self.members}

        self.history = History(self, self.journal)
        observe_membership(self, self.journal)
        Statuses(self, self.journal)
        self.on_start.append(lambda process: process.node.raft.driver.on_step.append(partial(self._step, process)))
        self.on_exit = self._fail_on_exit
        self.network.on_send.append(lambda _, data: self.journal.digest.update(data))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def watch_files(self) -> None:
        """Make the nodes that start from now on check their files as often as in production."""
        self.limits = replace(self.limits, disk_check_s=SIMULATED_LIMITS.disk_check_s)

    def start(self) -> None:
        for machine in self.members:
            machine.start()

    def stop(self) -> None:
        for machine in self.machines.values():
            machine.kill()

    def _step(self, process: NodeProcess, core: Core, _event: Event, effects: Effects) -> None:
        for accepted in effects.accepted:
            if isinstance(process.machine, OperatedMachine) and not process.has_ended:
                (entry,) = core.log.slice(accepted.index, accepted.index)
                self.proposed_s = self.clock.now
                self.on_proposal(process.machine, entry)

    def _fail_on_exit(self, process: NodeProcess, error: Exception | None) -> None:
        cause = next(iter(leaf_exceptions(error))) if error else None
        trace = "".join(traceback.format_exception(cause)) if cause else ""
        self.journal.fail("unexpected-exit", f"node {process.node_id} stops with {cause!r}", traceback=trace)

    # --- verdicts ----------------------------------------------------------------------------------------------------

    def expect(self, name: str, subject: str, actual: object, expected: object) -> None:
        """Report a violation of the property ``name`` unless two values are equal."""
        if actual != expected:
            self.journal.fail(name, f"{subject} must be {expected!r}, but is {actual!r}")

    async def expect_soon(
        self, name: str, subject: str, read: Callable[[], object], expected: object, limit_s: float = RECOVERY_S
    ) -> None:
        await wait_out(lambda: read() != expected, limit_s)
        self.expect(name, f"after {limit_s:g} s, {subject}", read(), expected)
        await trio.lowlevel.checkpoint_if_cancelled()

    def expect_refusal(self, request: str, outcome: object, reason: str) -> None:
        """Check that the result of a call, or an HTTP response, is a refusal for this reason."""
        actual = getattr(outcome, "reason", outcome)
        if isinstance(outcome, httpx2.Response) and outcome.is_error:
            actual = outcome.json().get("reason")
        self.expect("missing-refusal", f"the outcome of {request}", actual, reason)

    # --- requests ----------------------------------------------------------------------------------------------------

    def live_members(self) -> list[OperatedMachine]:
        return [machine for machine in self.members if machine.process and not machine.process.is_paused]

    async def settled(self) -> list[OperatedMachine]:
        """Wait until the running members have applied a leader's log. Return that leader, and then the others."""
        await trio.sleep(POLL_S)

        def problem() -> str:
            return unsettled(self, [machine.node_id for machine in self.live_members()], {})

        if remaining := await wait_out(problem, RECOVERY_S):
            self.journal.fail("liveness", f"{RECOVERY_S:g} s after the last fault or action, {remaining}")
            await trio.lowlevel.checkpoint()  # the failure has canceled the run

        machines = self.random.sample(self.live_members(), len(self.live_members()))
        return sorted(machines, key=lambda machine: machine.node_id != self.leader_id())

    async def commit(self, command: commands.Command) -> Any:
        """Repeat a command on the leader until it gets a reply, and return that."""
        outcome: object = "there is no leader"
        deadline_s = self.clock.now + RECOVERY_S
        while self.clock.now < deadline_s:
            leader = self.machines.get(self.leader_id())
            if isinstance(leader, OperatedMachine):
                outcome = await leader.execute(command)
                if not isinstance(outcome, Exception):
                    return outcome
            await trio.sleep(POLL_S)

        self.journal.fail("liveness", f"{type(command).__name__} gets no reply in {RECOVERY_S:g} s: {outcome}")
        await trio.lowlevel.checkpoint()  # the failure has canceled the run
        return outcome

    def new_txn_id(self) -> str:
        return f"{self.seed:x}-{next(self._transactions)}"

    async def create_user(self) -> Account:
        """Create a user without a password, and its chat. Every release can do that."""
        created = await self.commit(commands.CreateUser(self.new_txn_id(), self.new_txn_id()))
        chat = await self.commit(commands.CreateChat(created.user_id, self.new_txn_id(), "chat"))
        return Account(created.user_id, chat.chat_id)

    async def register(self) -> Account:
        """Create a user with a session, and its chat."""
        secret = new_secret(self.random)
        created = await self.commit(commands.Register(self.new_txn_id(), self.new_txn_id(), "hash"))
        opened = await self.commit(commands.LogIn(created.user_id, "hash", digest_of(secret), ""))
        account = Account(created.user_id, 0, opened.session_id, f"tgs_{opened.session_id}_{secret}")
        chat = await self.commit(account.signed(commands.CreateChat(created.user_id, self.new_txn_id(), "chat")))
        return account._replace(chat_id=chat.chat_id)

    def new_message(self, account: Account, text: str = "text") -> commands.Write:
        return account.signed(commands.Send(account.user_id, account.chat_id, self.new_txn_id(), text))

    async def send(self, account: Account, text: str = "text") -> int:
        """Commit a message, and return its id."""
        posted = await self.commit(self.new_message(account, text))
        return int(posted.message_id)

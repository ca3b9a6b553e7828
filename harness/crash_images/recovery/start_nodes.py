"""Starts nodes on the files that a crash has left, reads every key, and writes once more.

A failure is blamed on those files by the rules of ``telegraft.harness.checks.nodes.failed_restarts``: it recurs at
another start, and not after a kill in an empty directory. A node that runs may only be slow, so it must also call
itself healthy, and answer with errors for all of ``patience_s``. Neither timeouts nor errors that say to wait count.

``telegraft.harness.crash_images.recovery.cluster_recovery`` adds the rules for several nodes that depend on each other.
"""

import io
import re
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import aclosing, suppress
from functools import partial
from itertools import count, cycle, islice
from typing import Any, Literal, NamedTuple

import trio

from linearizability.shared_output.formatting import visible
from telegraft.harness.checks.commands.check_command import CheckCommand, Complaint, evidence_of
from telegraft.harness.checks.commands.digest_calls import Sample
from telegraft.harness.checks.nodes.failed_restarts import exit_error, run_control, stop_quietly
from telegraft.harness.checks.system_check import SystemView
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.log_errors import LINES_SEARCHED, NUMBER
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.crash_images.recovery.recovery_clients import RecoveryClients
from telegraft.harness.params.shape import KeyPool
from telegraft.harness.randomness import substream
from telegraft.harness.systems.adapter_calls import SystemCaller, call_adapter
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.checked_workload import CheckedWorkload
from telegraft.harness.workloads.keyed_workload import CLOSING_OPERATIONS, progress_key
from telegraft.harness.workloads.recorded_calls import RETRY_PAUSE_S, Caller, RecordedCaller
from telegraft.harness.workloads.recorder import Recorder, Value
from telegraft.harness.workloads.workload import FINAL_READ, Client, Request

HEALTH_POLL_S = 0.02

MIN_ERRORS = 3
"""The first call after a start may fail only because of an old connection."""

MAX_DEQUEUES = 100_000
"""A damaged queue may never become empty."""

FIRST_PROCESS = 10**7
"""Above the process numbers of the run's clients, some of whose calls stay pending."""

STATUS = re.compile(
    r"\b(?:status(?: code)?|HTTP(?:/[\d.]+| Error)?):? ([45]\d\d)\b|\b([45]\d\d) (?:Internal |Server |Client )+Error",
    re.IGNORECASE,
)
"""An HTTP status, as ``[http]`` and common libraries quote it."""

WAIT_STATUSES = (429, 502, 503, 504)

NAMES_RECOVERY = re.compile(
    r"""
      \b(recovering | in\ recovery | replaying | rebuilding | warming | in\ progress | not\ ready | not\ yet)\b
    | \b(leader | quorum | peers?)\b
    | timed?\ ?out | connection\ ?refused
    | \bstarting\b(?!\ (at|from|with)\b)                               # not "string starting at line 1"
    | (?<!error\ )(?<!while\ )(?<!failed\ )\b(loading|initializing)\b  # not "error loading the index"
    """,
    re.IGNORECASE | re.VERBOSE,
)

ASKS_TO_WAIT = re.compile(r"\b(try again|retry|later|please wait|temporarily|busy|unavailable)\b", re.IGNORECASE)
"""In a protocol without statuses, these words stand for 503. An error page has them whatever has happened."""

GENERIC_ERROR = re.compile(r"something went wrong|internal (server )?error|unexpected error", re.IGNORECASE)
"""The text of an error page, which a client may quote without its status."""

Verb = Literal["restart", "rejoin", "read its data", "write", "pass `check`", "agree on `digest`"]

PASS_CHECK: Verb = "pass `check`"
AGREE: Verb = "agree on `digest`"


class Symptom(NamedTuple):
    """What a node cannot do. Unless that ``is_certain``, it may only need more time."""

    verb: Verb
    error: str
    is_certain: bool = True
    output: tuple[str, ...] = ()  # of ``check``
    keys: tuple[Any, ...] = ()  # of the operation that the node has refused
    is_wrong_answer: bool = False  # ``check`` has printed rows, although `check_always` promises that it never does
    node: int = 0  # the one that fails, unless all together are not healthy
    has_recurred: bool = False  # it has outlasted a further start already
    digests: dict[int, list[str]] | None = None  # the lines to show for members that differ
    sample: Sample | None = None  # their whole outputs, which may be large, and are kept only after a patient wait


def not_healthy(after_s: float) -> Symptom:
    return Symptom("restart", f"it was not healthy after {after_s:.0f} s", is_certain=False)


def signature(symptom: Symptom) -> str:
    """Return what the symptoms of one bug have in common."""
    if symptom.verb == AGREE:  # each image has other digests
        return symptom.verb
    return f"{symptom.verb} {NUMBER.sub('', symptom.error)}"


def is_refusal(failure: Value) -> bool:
    """Return whether an unsuccessful call has reached the node, and got an error that does not ask to wait."""
    has_answer = failure.get("method") == "ask" and not failure["timed_out"] and "is_beyond_limit" not in failure
    return has_answer and not _asks_to_wait(str(failure["detail"]))


def _asks_to_wait(error: str) -> bool:
    if NAMES_RECOVERY.search(error):
        return True
    if status := STATUS.search(error):
        return int(status[1] or status[2]) in WAIT_STATUSES
    return bool(ASKS_TO_WAIT.search(error)) and not GENERIC_ERROR.search(error)


class _Stuck(Exception):
    def __init__(self, symptom: Symptom) -> None:
        self.symptom = symptom


class Recovery:
    """Stands in for some nodes of a run whose clients have stopped. Those nodes must be down."""

    def __init__(
        self,
        run: SystemView,
        system: System,
        numbers: Iterable[int],
        check: CheckCommand | None = None,
        clients: RecoveryClients | None = None,
    ) -> None:
        assert run.course.workload is not None
        cluster = run.cluster
        self._run = run
        self._check = check
        self.clients = clients
        """Needed if the node's files are older than the run's clients."""
        self._system = system
        self._cluster = cluster
        self._sites = {number: cluster.sites[number] for number in numbers}
        self._reads = run.course.workload.reads
        self._timeout_s = run.params.operation_timeout_s * run.time_scale
        self._slow_s = 0.0
        self._errors_s = 0.0
        self.is_supervised = any(cluster.nodes[number].restart_policy for number in self._sites)
        self.workload = CheckedWorkload(run.course.workload)
        self.nodes: dict[int, SupervisedNode] = {}
        for number, site in self._sites.items():
            self.nodes[number] = cluster.nodes[number].for_recoveries(site.directory.with_suffix(".recovery.txt"))
            self.nodes[number].starts = cluster.nodes[number].starts  # a first start may create the database
        self.node = self.nodes[min(self.nodes)]
        """The first, or the only one."""
        self.answers: dict[int, str] = {}
        """The last error of each node in ``serving``."""
        self.after_reads: Callable[[], Awaitable[object]] = trio.lowlevel.checkpoint
        """Is called in each attempt that gets as far as its closing update."""
        self.key_suffix = ""
        """Makes the key of that update differ from the usual one."""
        self._begin_history()

    @property
    def has_exited(self) -> bool:
        """Whether a node has ended by itself since its last start."""
        return any(node.crashed for node in self.nodes.values())

    def subject(self, symptom: Symptom | None) -> str:
        """Return how a sentence names what has this symptom."""
        if len(self.nodes) == 1:
            return "the node"
        return self.nodes[symptom.node].label if symptom and symptom.node else "the cluster"

    def has_taken_port(self) -> bool:
        return any(map(self._cluster.has_taken_port, self.nodes))

    def logs(self) -> dict[int, str]:
        """Return the end of each node's output."""
        return {number: node.log_tail(LINES_SEARCHED) for number, node in self.nodes.items()}

    def forget_logs(self) -> None:
        for node in self.nodes.values():
            node.log_path.unlink(missing_ok=True)

    def forget_calls(self) -> None:
        """Begin a new ``history``, with clients that remember no earlier one."""
        if self.clients:
            self.clients.renew()
        self._begin_history()

    def _begin_history(self) -> None:
        self.history = io.BytesIO()
        self._recorder = Recorder(self.history, lanes=1)
        params = self._run.params
        pool = KeyPool(params.shape, self._run.course.first_generation)
        number = 3 * params.clients - 1  # unused, as in ``KeyedWorkload.control_lane``, so its values are new
        self._client = Client(substream(params.seed, "recovery"), number, pool=pool)

    async def attempt(self, keys: Collection[Any], *, slow_s: float, errors_s: float) -> Symptom | None:
        """Start the nodes unless they run, and use them. A step may stall for ``slow_s``, or fail for ``errors_s``."""
        self._slow_s = slow_s
        self._errors_s = errors_s
        try:
            await self._start()
            await self._wait_until_healthy()
            await self._require_pass()  # before any write, which may repair the damage
            async with aclosing(SystemCaller(self._system, self._sites, 0, self._reads)) as caller:
                await self._read_and_write(caller, keys)
            await self._require_pass()
        except _Stuck as stuck:
            return stuck.symptom
        return None

    async def start(self, slow_s: float) -> bool:
        """Start the node without using it, and return whether it is healthy within ``slow_s``."""
        self._slow_s = slow_s
        with suppress(_Stuck):
            await self._start()
            await self._poll(self._system.is_healthy, bool)
            return True
        return False

    async def stop(self) -> None:
        with trio.CancelScope(shield=True):
            await self._at_each_node(lambda number: stop_quietly(self.nodes[number]))

    async def serving(self, numbers: Iterable[int]) -> set[int]:
        """Return those of these nodes through which one operation succeeds."""
        own_key = progress_key(self._client.pool)
        read = self.workload.read_request(own_key)
        changes_data = read is None or self.workload.read_removes
        serving = set()

        async def ask(caller: Caller, number: int) -> None:
            self._client.operations += 1
            request = read or self.workload.update_request(self._client, own_key)
            done = await caller.call(request.f, request.recorded, node=number, timeout_s=self._timeout_s)
            if done.outcome == "ok":
                serving.add(number)
            else:
                self.answers[number] = visible(str(done.value["detail"]))

        async with aclosing(SystemCaller(self._system, self._sites, 0, self._reads)) as caller:
            await self._at_each_node(partial(ask, self._recorded(caller) if changes_data else caller), numbers)
        return serving

    async def _at_each_node(self, step: Callable[[int], Awaitable[None]], numbers: Iterable[int] | None = None) -> None:
        """Take a step at all nodes at once, or at these. The first that gets stuck ends the others."""
        stuck = []

        async def take(number: int) -> None:
            try:
                await step(number)
            except _Stuck as error:
                stuck.append(error)
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for number in self.nodes if numbers is None else numbers:
                nursery.start_soon(take, number)
        if stuck:
            raise stuck[0]

    async def control(self) -> Symptom | None:
        """Set the nodes up in empty directories, kill them, and return what they cannot do after that."""
        self._slow_s = patience_s = self._system.patience_s
        await self.stop()
        self.forget_calls()
        restart = partial(self.attempt, (), slow_s=patience_s, errors_s=patience_s)
        nodes = {self._sites[number].directory: node for number, node in self.nodes.items()}
        return await run_control(nodes, self._set_up, restart)

    async def _set_up(self) -> Symptom | None:
        try:
            await self._start()
            if not self._system.set_up_first:
                await self._wait_until_healthy()
            await self._poll(self._system.set_up, lambda result: True)
            await self._wait_until_healthy()
        except _Stuck as stuck:
            return stuck.symptom
        return None

    async def _start(self) -> None:
        for number, node in self.nodes.items():
            try:
                await node.start()
            except NodeFailed as failure:
                if not node.crashed:
                    raise _Stuck(Symptom("restart", str(failure), is_certain=False, node=number)) from None

    def _exits(self, verb: Verb = "restart") -> dict[int, Symptom]:
        for node in self.nodes.values():
            node.note_crash()
        exited = {number: node for number, node in self.nodes.items() if node.crashed}
        return {number: Symptom(verb, exit_error(node), node=number) for number, node in exited.items()}

    def _require_running(self, verb: Verb) -> None:
        for symptom in self._exits(verb).values():
            raise _Stuck(symptom)

    async def _wait_until_healthy(self) -> None:
        await self._poll(self._system.is_healthy, bool)
        if isinstance(system := self._system, DescribedService):
            with trio.move_on_after(self._timeout_s):
                await self._at_each_node(lambda number: system.reconnect(self._sites[number]))

    async def _require_pass(self) -> None:
        for number in self.nodes:
            await self._require_pass_at(number)

    async def _require_pass_at(self, number: int) -> None:
        if self._check is None:
            return
        result = await self._check.wait_for_pass(number, self._errors_s)
        if isinstance(result, Complaint) and result.doubt and self._errors_s < self._slow_s:
            result = await self._check.wait_for_pass(number, self._slow_s)
        if isinstance(result, Complaint):
            self._require_running("read its data")
            error = str(result.doubt) or result.last.complaint
            symptom = Symptom(PASS_CHECK, error, not result.doubt, tuple(evidence_of(result.last)), node=number)
            is_strict = self._check.system.description.check_always
            raise _Stuck(symptom._replace(is_wrong_answer=is_strict and result.last.has_rows and not result.doubt))

    async def _poll(self, method: Callable[..., Any], is_done: Callable[[Any], bool]) -> None:
        with self.node.move_on_after(self._slow_s):
            for attempt in count(1):
                with trio.move_on_after(attempt * self._timeout_s), suppress(Exception):
                    if is_done(await call_adapter(method, self._sites)):
                        return
                self._require_running("restart")
                await trio.sleep(HEALTH_POLL_S)
        self._require_running("restart")
        raise _Stuck(not_healthy(self._slow_s))

    def _recorded(self, caller: Caller) -> RecordedCaller:
        return RecordedCaller(caller, self._recorder, FIRST_PROCESS + self._recorder.records)

    def _keys_of(self, node: int, keys: Collection[Any]) -> list[Any]:
        """Return those that are read through this node."""
        return list(keys)

    @property
    def may_lag(self) -> bool:
        """Whether the model lets a read lack an acknowledged update, so that only the last reads count."""
        return bool(self.workload.settle_s) or self._run.params.allows_stale_reads

    async def _read_and_write(self, caller: Caller, keys: Collection[Any]) -> None:
        """Reads alone would miss a stale lock."""
        workload = self.workload
        recorded = self._recorded(caller)
        own_key = progress_key(self._client.pool) + self.key_suffix

        async def read_all(node: int) -> None:
            for key in dict.fromkeys([*self._keys_of(node, keys), own_key]):  # an earlier start may have written it
                if key != own_key or not self.may_lag:
                    await self._read(recorded, key, node)

        await self._at_each_node(read_all)
        is_examined = workload.read_request(own_key) or self._run.params.has_load
        for node in islice(cycle(self.nodes), 0 if is_examined else CLOSING_OPERATIONS):
            await self._until_done(recorded, "write", partial(workload.generate, self._client), node)

        await self.after_reads()
        update = partial(workload.update_request, self._client, own_key)
        if self.may_lag:  # this update may show only later, so it stays out of the history
            await self._at_each_node(partial(self._until_done, caller, "write", update))
        else:
            await self._at_each_node(partial(self._until_done, recorded, "write", update))
            await self._at_each_node(partial(self._read, recorded, own_key))

    async def _read(self, caller: Caller, key: Any, node: int) -> None:
        if read := self.workload.read_request(key):
            for _ in range(MAX_DEQUEUES if self.workload.read_removes else 1):
                if await self._until_done(caller, "read its data", lambda: read, node) is None:
                    return

    async def _until_done(self, caller: Caller, verb: Verb, next_request: Callable[[], Request], node: int) -> Any:
        """Repeat an operation until it succeeds, and return its reply. Raises ``_Stuck``."""
        scale = self._run.time_scale
        began_s = errors_began_s = trio.current_time()
        errors = 0  # consecutive ones that do not ask to wait
        pause_s = HEALTH_POLL_S
        while True:
            self._client.operations += 1
            request = next_request()
            f = FINAL_READ if self.workload.settle_s and request.f == "read" else request.f
            done = await caller.call(f, request.recorded, node=node, timeout_s=self._timeout_s)
            if done.outcome == "ok":
                self.workload.observe(self._client, request, done.reply)
                return done.reply

            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, 10 * RETRY_PAUSE_S)  # each update of unknown outcome makes the check harder
            self._require_running(verb)
            error = visible(str(done.value["detail"]))
            now_s = trio.current_time()
            if is_refusal(done.value) and not self._run.params.has_load:  # a script may trip over its own leftovers
                errors += 1
                if errors >= MIN_ERRORS and now_s - errors_began_s >= self._errors_s * scale:
                    raise _Stuck(Symptom(verb, error, keys=tuple(self.workload.keys_of(request)), node=node))
                continue

            errors = 0
            errors_began_s = now_s
            if now_s - began_s >= self._slow_s * scale:
                raise _Stuck(Symptom(verb, error, is_certain=False, node=node))

"""Follows the committed log of an embedded cluster, and compares every node's state machine with the reference.

The reference runs each command before any node does, so a bug of the service is never blamed on Telegraft.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from msgspec import msgpack

from telegraft.harness.simulation.cluster.machines import START_MS, NodeProcess
from telegraft.harness.simulation.cluster.outcome import Event, Journal
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.harness.simulation.service.definition import Service
from telegraft.harness.simulation.service.diagnosis import Diagnosis, user_traceback
from telegraft.harness.simulation.service.instance import Instance, Result, Step
from telegraft.harness.simulation.service.reference import Reference, reduce_steps
from telegraft.impl.embedded.machine import Context
from telegraft.impl.embedded.member import EmbeddedMember
from telegraft.impl.embedded.records import FIRST_VERSION, Command, Request, decode_entry
from telegraft.impl.embedded.values import short_hash
from telegraft.impl.raft.messages import NORMAL, Entry

MAX_EVIDENCE = 12


@dataclass
class Execution:
    """The only time that a request is applied."""

    index: int
    step: Step
    result: Result
    serializations: set[bytes] = field(default_factory=set)
    """The result as each node has stored it."""


@dataclass
class Question:
    """A query on its way through a node, which records each answer with the log index of the state that gave it."""

    query: Any
    answers: list[tuple[int, Result]] = field(default_factory=list)


class CommittedCommands:
    """What the log demands: each request is applied once, at its first entry."""

    def __init__(self, service: Service, clock: VirtualClock, journal: Journal) -> None:
        self.service = service
        self.journal = journal
        self._clock = clock
        self.by_request: dict[str, Execution] = {}
        self.by_index: dict[int, Execution] = {}
        self.on_execution: list[Callable[[str], None]] = []
        """Observers of the id of each request that is committed."""
        self.saved_digests: defaultdict[bytes, set[bytes]] = defaultdict(set)
        """By the hash of each snapshot that a node has taken, the hashes of the digests that went with it."""
        self._contexts = [Context(0, 0, FIRST_VERSION)]  # by log index
        self._times_s: dict[int, float] = {}  # by the id of each step of the reference
        with self.diagnosing():
            self.reference = Reference(service)

    def follow(self, entries: Sequence[Entry]) -> None:
        """Run the reference on those of the entries that no node has applied yet."""
        for entry in entries:
            if entry.index == len(self._contexts):
                self._append(entry)

    def _append(self, entry: Entry) -> None:
        record = decode_entry(entry.payload) if entry.kind == NORMAL and entry.payload else None
        last = self._contexts[-1]
        context = Context(entry.index, last.time_ms, last.version)
        if isinstance(record, Command):
            context = Context(entry.index, max(last.time_ms, record.time_ms), max(last.version, record.version))
        self._contexts.append(context)
        if not isinstance(record, Request) or record.request_id in self.by_request:
            return

        step = Step(record.command, context)
        result = self.run(step)
        if result is not None:
            execution = Execution(entry.index, step, result)
            self.by_index[entry.index] = execution
            self.by_request[record.request_id] = execution
            for observe in self.on_execution:
                observe(record.request_id)

    def continue_from(self, index: int) -> None:
        """Follow a cluster that is restored from a backup, which has all commands so far and ends at ``index``."""
        del self._contexts[index + 1 :]

    def last_command_up_to(self, index: int) -> int:
        return next((earlier for earlier in reversed(self.by_index) if earlier <= index), 0)

    def run(self, step: Step) -> Result | None:
        """Return the correct result of a step in the latest state, or None if the run has failed."""
        if self.journal.failure is not None:
            return None
        self._times_s[id(step)] = self._clock.now
        try:
            return self.reference.run(step)
        except Diagnosis as found:
            steps, reduced = reduce_steps(self.service, self.reference.steps, found)
            self.journal.fail(reduced.name, reduced.detail, self._evidence(steps), reduced.traceback)
            return None

    def _evidence(self, steps: Sequence[Step]) -> tuple[Event, ...]:
        events = []
        for step in steps[-MAX_EVIDENCE:]:
            text = str(step)
            if step.context is not None:
                time_ms = step.context.time_ms - START_MS
                text += f" as entry {step.context.index}, at {time_ms:+} ms, under version {step.context.version}"
            events.append(Event(self._times_s[id(step)], "client", text, client="service"))
        return tuple(events)

    @contextmanager
    def diagnosing(self) -> Iterator[None]:
        """Fail the run if the block raises a diagnosis."""
        try:
            yield
        except Diagnosis as found:
            self.journal.fail(found.name, found.detail, self._evidence(found.steps), found.traceback)


class ObservedMachine:
    """The state machine of one node process. It passes each call on to the user's, and checks the result."""

    def __init__(self, commands: CommittedCommands, process: NodeProcess, version: int) -> None:
        self._commands = commands
        self._process = process
        self._version = version
        self._twins = commands.reference.twins[version]
        self._instance = Instance(self._twins.factory)
        self._was_restored = False
        self.is_damaged = False
        self._applied: list[int] = []  # the indexes of the commands in the current batch

    def observe(self, member: EmbeddedMember) -> None:
        """Check that the replica passes on exactly the commands that the log demands."""
        self._replica = member.replica
        self._replica.on_batch.append(self._begin_batch)
        self._commands.journal.observe(member.raft.on_applied, self._check_batch)

    def _begin_batch(self, entries: Sequence[Entry]) -> None:
        if not self._is_judged:
            return
        if entries[0].index != self._replica.applied_index + 1:
            self._fail("apply-order", f"applies entry {entries[0].index} after entry {self._replica.applied_index}")

        self._applied = []
        try:
            self._commands.follow(entries)
        except Exception as error:
            if user_traceback(error):
                raise  # the reference runs the user's code, whose errors are not those of a check
            self._commands.journal.fail_check(error)

    def _check_batch(self, entries: Sequence[Entry], _responses: object) -> None:
        expected = [entry.index for entry in entries if entry.index in self._commands.by_index]
        if self._is_judged and self._applied != expected:
            self._fail("exactly-once", f"applies the commands at {self._applied}, but the new ones are {expected}")

    @property
    def _is_judged(self) -> bool:
        return not self._process.has_ended and self._commands.journal.failure is None

    def _fail(self, name: str, detail: str) -> None:
        self._commands.journal.fail(name, f"node {self._process.node_id} {detail}")

    def apply(self, command: Any, context: Context) -> Any:
        step = Step(msgpack.encode(command), context)
        result = self._instance.run(step)
        self._applied.append(context.index)

        execution = self._commands.by_index.get(context.index)
        if execution is not None and self._is_judged and not self.is_damaged:
            if context != execution.step.context or context.version > self._version:
                self._fail("wrong-context", f"gets {context}, but the log has {execution.step.context}")
            if step.request != msgpack.encode(msgpack.decode(execution.step.request)):
                self._fail("state-machine-safety", f"calls {step}, but entry {context.index} is {execution.step}")
            execution.serializations.add(result.data)
            self._compare(step, result, execution.result)
        return _unwrapped(result)

    def query(self, question: Question) -> Any:
        step = Step(question.query)
        index = self._replica.applied_index
        result = self._instance.run(step)
        question.answers.append((index, result))
        if self._is_judged:
            self._commands.run(step)
            self._compare(step, result, self._twins.answer(step, index))
        return _unwrapped(result)

    def _compare(self, step: Step, result: Result, expected: Result) -> None:
        if result != expected and self._is_judged:
            symptom = f"{step} {expected.text}, but on node {self._process.node_id} it {result.text}"
            with self._commands.diagnosing():
                raise self._twins.explain(symptom, self._instance, was_restored=self._was_restored)

    def snapshot(self) -> bytes:
        with self._commands.diagnosing():
            snapshot = self._instance.snapshot()
            self._commands.saved_digests[short_hash(snapshot)].add(short_hash(self._instance.digest()))
            return snapshot
        return b""  # the run has failed

    def state_digest(self) -> bytes:
        with self._commands.diagnosing():
            return self._instance.digest()
        return b""  # the run has failed

    def damage(self, snapshot: bytes) -> None:
        """Replace the state without telling the node. None of its results may reach a client until it is restored."""
        self._instance.restore(snapshot)
        self.is_damaged = True

    def restore(self, snapshot: bytes) -> None:
        self.is_damaged = False
        self._was_restored = True
        with self._commands.diagnosing():
            self._instance.restore(snapshot)
            # The node would stop next, which must be blamed on the service.
            other_digests = self._commands.saved_digests[short_hash(snapshot)] - {short_hash(self._instance.digest())}
            if other_digests and self._is_judged:
                symptom = f"after restore(), node {self._process.node_id} has another state_digest() than its snapshot"
                raise self._twins.explain(symptom, self._instance, was_restored=True)


def _unwrapped(result: Result) -> Any:
    if isinstance(result.error, Exception):
        raise result.error
    return result.value

"""Carries out the commands of a golden trace on a ``World`` and tells what happens.

Theory of operation
-------------------
The world checks every invariant after every step, so a trace is a test even before its text is compared. A command
leaves steps of cores; ``trace_transcript`` writes them as lines.

A script that asks for what is not there (a message, a node, a name), or expects what does not hold, fails with the
line of the file; so does a breach of an invariant.
"""

import difflib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import ProtocolViolation, Token
from telegraft.impl.raft.messages import Entry, HardState, Message, NodeId
from telegraft.impl.raft.tests import trace_formatting as words
from telegraft.impl.raft.tests.trace_expectations import Expectations
from telegraft.impl.raft.tests.trace_language import Command, Trace, TraceError
from telegraft.impl.raft.tests.trace_transcript import Transcript, observed
from telegraft.impl.raft.tests.trace_world import TraceWorld
from telegraft.model_checks.raft_cores.invariants import Violation

SETTINGS = {
    "election": "election_ticks",
    "heartbeat": "heartbeat_ticks",
    "batch": "max_entries_per_append",
    "batch-bytes": "max_append_bytes",
    "window": "max_in_flight_appends",
    "uncommitted": "max_uncommitted_entries",
    "reads": "max_pending_reads",
    "window-bytes": "max_in_flight_bytes",
    "learners": "learners",
    "spare": "spare",
    "lease-ms": "lease_ms",
    "snapshot": "snapshot_bytes",
    "piece": "snapshot_chunk_bytes",
    "pieces": "max_in_flight_chunks",
}
"""What ``cluster`` may set, and the world's name for it."""


@dataclass(slots=True)
class Runner:
    """One run of one file."""

    trace: Trace
    core_class: type[Core] = Core
    world: TraceWorld = field(init=False)
    _transcript: Transcript = field(init=False, default_factory=Transcript)
    _lines: list[str] = field(init=False, default_factory=list)
    _tokens: dict[str, Token] = field(init=False, default_factory=dict)
    _held: dict[str, Message] = field(init=False, default_factory=dict)
    _used: set[str] = field(init=False, default_factory=set)  # of those that are held
    _founding: dict[tuple[int, int], Token] = field(init=False, default_factory=dict)  # entries of ``recover``

    def outputs(self) -> list[list[str]]:
        """The output of each block. Raises ``TraceError`` for a script that cannot go on, ``Violation`` for a breach,
        both with the line of the file."""
        result = []
        for block in self.trace.blocks:
            self._lines = []
            for command, following in zip(block.commands, [*block.commands[1:], None], strict=True):
                self._carry_out(command)
                if command.quiet and not (following and following.quiet):
                    self._lines.extend(self._transcript.state(node_id) for node_id in self.world.members)
            result.append(self._lines)
        unused = set(self._held) - self._used
        if unused:
            raise TraceError(self.trace.path, self.trace.blocks[-1].line, f"held and never used: {sorted(unused)}")
        return result

    def text(self) -> str:
        """The file as it should be."""
        return self.trace.text(self.outputs())

    # --- one command -----------------------------------------------------------------------------------------------

    def _carry_out(self, command: Command) -> None:
        self._transcript.clear()
        method: Callable[[Command], None] = getattr(self, f"_do_{command.name.replace('-', '_')}")
        try:
            method(command)
        except Violation as violation:
            where = f"{self.trace.path.name}:{command.line}: {command.text}"
            raise Violation(violation.invariant, f"{where}: {violation}") from violation
        except (KeyError, ValueError) as error:
            raise TraceError(self.trace.path, command.line, f"{command.text!r}: {error}") from error
        told = self._transcript.lines()  # in any case: it keeps account of requests
        if not command.quiet:
            self._lines.extend(told)

    def _say(self, line: str) -> None:
        """Something that happened outside the cores, after the steps so far."""
        self._lines.extend(self._transcript.lines())
        self._transcript.steps.clear()
        self._lines.append(line)

    def _named(self, names: Sequence[str]) -> None:
        """The next tokens of the world have these names."""
        for offset, name in enumerate(names):
            if name in self._tokens:
                raise ValueError(f"the name {name} is used already")
            token = self.world._next_token + offset
            self._tokens[name] = token
            self._transcript.names[token] = name

    def _token(self, name: str) -> Token:
        if name not in self._tokens:
            raise ValueError(f"nothing is named {name}; there are: {', '.join(self._tokens) or 'no names yet'}")
        return self._tokens[name]

    def _options(self, command: Command, **defaults: int | None) -> dict[str, int | None]:
        unknown = [key for key in command.options if key not in defaults]
        if unknown:
            raise ValueError(f"no such option: {', '.join(unknown)}; there are: {', '.join(defaults)}")
        return {**defaults, **command.options}

    def _nodes(self, command: Command) -> list[NodeId]:
        nodes = command.nodes(list(self.world.members))
        for node_id in nodes:
            self._member(node_id)
        return nodes

    def _member(self, node_id: NodeId) -> NodeId:
        if node_id not in self.world.members:
            raise ValueError(f"there is no node {node_id}; there are: {', '.join(map(str, self.world.members))}")
        return node_id

    # --- set-up ----------------------------------------------------------------------------------------------------

    def _do_cluster(self, command: Command) -> None:
        options = self._options(command, nodes=None, **dict.fromkeys(SETTINGS))
        size = options.pop("nodes")
        if size is None or not 1 <= size <= 9:
            raise ValueError("nodes= must be 1 to 9")
        known: dict[str, Any] = {SETTINGS[key]: value for key, value in options.items() if value is not None}
        self.world = TraceWorld(size, observed(self.core_class, self._transcript.steps), **known)
        self._transcript.world = self.world

    def _do_recover(self, command: Command) -> None:
        member = self.world.members[self._member(command.node)]
        log_terms = [int(word) for word in command.words["terms"].split()]
        options = self._options(command, term=max(log_terms, default=0), vote=0)
        entries = []
        before = 0
        for index, term in enumerate(log_terms, start=1):
            token = self._founding.get((index, term))
            if token is None:
                self._named([f"e{index}-{term}"])
                token = self._founding[index, term] = self.world._next_token
                self.world._next_token += 1
            entries.append(Entry(index, term, b"%d" % token))
            self.world.known.setdefault((index, term), (before, entries[-1].payload))
            before = term
        member.up = False
        member.pending.clear()
        member.disk_hard_state = HardState(options["term"] or 0, options["vote"] or 0)
        member.disk_entries = entries
        self.world.restart(command.node)
        self._say(self._transcript.state(command.node))

    def _do_elect(self, command: Command) -> None:
        self.world.elect(self._member(command.node), self._nodes(command) if "nodes" in command.words else None)

    def _do_win(self, command: Command) -> None:
        self.world.win(self._member(command.node), self._nodes(command))

    # --- time ------------------------------------------------------------------------------------------------------

    def _do_tick(self, command: Command) -> None:
        timeout = self._options(command, timeout=self.world.election_ticks)["timeout"]
        assert timeout is not None
        entropy = timeout - self.world.election_ticks
        if not 0 <= entropy < self.world.election_ticks:
            raise ValueError(
                f"timeouts are {self.world.election_ticks} to {2 * self.world.election_ticks - 1} ticks here"
            )
        for _ in range(int(command.words.get("times", "1"))):
            for node_id in self._nodes(command):
                self.world.tick(node_id, entropy=entropy)

    def _do_wait(self, command: Command) -> None:
        limit = self.world.election_ticks
        for _ in range(limit):
            for node_id in self._nodes(command):
                core = self.world.core(node_id)
                if core.role == "leader":
                    raise ValueError(f"node {node_id} leads: it misses nobody")
                if core.ticks_since_contact < limit:
                    self.world.tick(node_id, entropy=limit - 1)

    def _do_campaign(self, command: Command) -> None:
        core = self.world.core(self._member(command.node))
        if core.role == "leader":
            raise ValueError(f"node {command.node} leads already")
        for _ in range(2 * self.world.election_ticks):
            self.world.tick(command.node)
            if core.ticks_since_contact == 0:
                return
        raise ValueError(f"node {command.node} does not begin an election: it is {words.role(core)}")

    # --- requests --------------------------------------------------------------------------------------------------

    def _do_propose(self, command: Command) -> None:
        size_bytes = self._options(command, bytes=0)["bytes"] or 0
        self._named(command.names)
        self.world.propose(self._member(command.node), len(command.names), size_bytes)

    def _do_read(self, command: Command) -> None:
        self._named(command.names)
        self.world.read(self._member(command.node), len(command.names), lease="lease" in command.words)

    def _do_reconfigure(self, command: Command) -> None:
        self._named([command.words["name"]])
        voters = [self._member(int(word)) for word in command.words["voters"].split()]
        learners = [self._member(int(word)) for word in command.words.get("learners", "").split()]
        core = self.world.core(self._member(command.node))
        expected = self._options(command, at=core.configuration_index)["at"]
        self.world.reconfigure(command.node, voters, learners, expected or 0)

    def _do_transfer(self, command: Command) -> None:
        self._named([command.words["name"]])
        target = int(command.words.get("target", "0"))
        self.world.transfer(self._member(command.node), self._member(target) if target else 0)

    def _do_compact(self, command: Command) -> None:
        keep = self._options(command, keep=0)["keep"] or 0
        self.world.compact(self._member(command.node), int(command.words["index"]), keep)

    def _do_wipe(self, command: Command) -> None:
        self.world.wipe(self._member(command.node))
        self._transcript.accepted.pop(command.node, None)
        self._say(
            f"{command.node} starts with an empty disk, incarnation {self.world.members[command.node].incarnation}"
        )

    def _do_disk_full(self, command: Command) -> None:
        self.world.disk_space(self._member(command.node), full=True)

    def _do_disk_free(self, command: Command) -> None:
        if not self.world.members[self._member(command.node)].full:
            raise ValueError(f"the disk of node {command.node} is not full")
        self.world.disk_space(command.node, full=False)

    def _do_pause(self, command: Command) -> None:
        self.world.pause(self._member(command.node), int(command.words["times"]))

    # --- the network -----------------------------------------------------------------------------------------------

    def _positions(self, command: Command) -> list[int]:
        """Where in the queue of the link the messages stand that are meant, as the queue is now."""
        source, target = (self._member(node_id) for node_id in command.link)
        there = len(self.world.links[source, target])
        pick = command.words.get("pick", "1")
        if pick == "all":
            wanted = list(range(there))
        elif pick.startswith("#"):
            wanted = [int(pick[1:]) - 1]
        else:
            wanted = list(range(int(pick)))
        if not wanted or not 0 <= min(wanted) <= max(wanted) < there:
            raise ValueError(f"{there} messages are in flight from {source} to {target}")
        return wanted

    def _do_deliver(self, command: Command) -> None:
        for taken, position in enumerate(self._positions(command)):
            message = self.world.links[command.link][position - taken]
            if not self.world.members[command.link[1]].up:
                self._say(f"{words.message(message, self._transcript.name)} (lost)")
            self.world.deliver(*command.link, position - taken)

    def _do_drop(self, command: Command) -> None:
        for taken, position in enumerate(self._positions(command)):
            message = self.world.drop(*command.link, position - taken)
            self._say(f"{words.message(message, self._transcript.name)} (lost)")

    def _do_duplicate(self, command: Command) -> None:
        (position,) = self._positions(command)
        self.world.deliver(*command.link, position, keep=True)

    def _do_hold(self, command: Command) -> None:
        (position,) = self._positions(command)
        name = command.words["name"]
        if name in self._held:
            raise ValueError(f"a message named {name} is held already")
        self._held[name] = self.world.links[command.link].pop(position)
        self._say(f"{words.message(self._held[name], self._transcript.name)} (held: {name})")

    def _late(self, command: Command) -> Message:
        """The message that is held under a name."""
        name = command.words["name"]
        if name not in self._held:
            raise ValueError(f"no message named {name} is held; there are: {', '.join(self._held) or 'none'}")
        self._used.add(name)
        return self._held[name]

    def _do_forge(self, command: Command) -> None:
        message = self._late(command)
        options = self._options(command, **{"from": message.source, "term": message.term})
        message = replace(message, source=options["from"], term=options["term"])
        self._say(f"{words.message(message, self._transcript.name)} (forged)")
        try:
            self.world.repeat(message)
        except Violation as violation:
            if not isinstance(violation.__cause__, ProtocolViolation):
                raise
            self.world.crash(message.target)
            self._say(f"  {message.target} stops: {violation.__cause__}")
        else:
            raise Violation("expect", f"node {message.target} does not notice it")

    def _do_late(self, command: Command) -> None:
        message = self._late(command)
        if not self.world.members[message.target].up:
            self._say(f"{words.message(message, self._transcript.name)} (lost)")
        self.world.repeat(message)

    def _do_unreachable(self, command: Command) -> None:
        self.world.unreachable(*(self._member(node_id) for node_id in command.link))

    def _do_cut(self, command: Command) -> None:
        source, target = (self._member(int(command.words[key])) for key in ("source", "target"))
        self.world.cut(source, target)
        if command.words["arrow"] == "-":
            self.world.cut(target, source)

    def _do_isolate(self, command: Command) -> None:
        self.world.isolate(*self._nodes(command))

    def _do_heal(self, command: Command) -> None:
        self.world.heal()

    # --- disks -----------------------------------------------------------------------------------------------------

    def _do_flush(self, command: Command) -> None:
        batches = self._options(command, batches=None)["batches"]
        for node_id in self._nodes(command):
            member = self.world.members[node_id]
            if not member.pending and command.words["nodes"] != "all":
                raise ValueError(f"node {node_id} has nothing to write")
            hung, member.hung = member.hung, False  # it completes what it is told to, and hangs on
            self.world.flush(node_id, batches)
            member.hung = hung

    def _do_crash(self, command: Command) -> None:
        options = self._options(command, survive=0, applied=None)
        member = self.world.members[self._member(command.node)]
        if not member.up:
            raise ValueError(f"node {command.node} is down already")
        pending = [f"#{batch.sequence}" for batch in member.pending]
        survive = options["survive"] or 0
        if survive > len(pending):
            raise ValueError(f"only {len(pending)} writes are under way")
        self.world.crash(command.node, survive, options["applied"])
        self._transcript.accepted.pop(command.node, None)
        line = f"{command.node} crashes"
        if pending[:survive]:
            line += f", {' '.join(pending[:survive])} on the disk"
        if pending[survive:]:
            line += f", {' '.join(pending[survive:])} lost"
        self._say(line)

    def _do_restart(self, command: Command) -> None:
        if self.world.members[self._member(command.node)].up:
            raise ValueError(f"node {command.node} is up")
        self.world.restart(command.node)
        self._say(self._transcript.state(command.node))

    def _do_hang(self, command: Command) -> None:
        self.world.hang(self._member(command.node))

    def _do_wake(self, command: Command) -> None:
        if not self.world.members[self._member(command.node)].hung:
            raise ValueError(f"the disk of node {command.node} does not hang")
        self.world.hang(command.node, hung=False)

    def _do_stabilize(self, command: Command) -> None:
        self.world.settle(self._nodes(command))

    def _do_run(self, command: Command) -> None:
        nodes = self._nodes(command)
        for _ in range(int(command.words.get("times", "1"))):
            for node_id in nodes:
                if self.world.members[node_id].up:
                    self.world.tick(node_id, entropy=node_id)
            self.world.settle(nodes)

    # --- looking ---------------------------------------------------------------------------------------------------

    def _do_show(self, command: Command) -> None:
        show: Callable[[NodeId], list[str]] = getattr(self._transcript, f"show_{command.words['what']}")
        for node_id in self._nodes(command):
            for line in show(node_id):
                self._say(line)

    def _do_expect(self, command: Command) -> None:
        claim = command.words["claim"]
        if not Expectations(self.world, self._member, self._token, self._transcript.name).hold(claim):
            raise Violation("expect", f"not so: {claim}{self.world.describe()}")


def difference(trace: Trace, text: str, core_class: type[Core] = Core) -> str:
    """How the file differs from what a run gives, as a unified diff; empty when it does not."""
    new = Runner(trace, core_class).text()
    return "\n".join(
        difflib.unified_diff(
            text.splitlines(), new.splitlines(), f"{trace.path.name} (file)", f"{trace.path.name} (run)", lineterm=""
        )
    )

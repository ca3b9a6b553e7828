"""What happens in a golden trace, as lines of text.

Theory of operation
-------------------
What a core was given and what followed is seen by a class derived from the core's on the way (``observed``), so that
mutated cores are observed as well as the real one. Each step becomes one line for what happened and indented lines for
what followed from it. A message that is sent and arrives within the same command is shown once, where it arrives; a
message that cannot arrive is shown as lost where it is sent.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import (
    ChunkStored,
    Compact,
    DiskSpace,
    Effects,
    Event,
    Persisted,
    Propose,
    Read,
    Receive,
    Reconfigure,
    Tick,
    Token,
    Transfer,
    Unreachable,
)
from telegraft.impl.raft.messages import Entry, Message, NodeId
from telegraft.impl.raft.tests import trace_formatting as words
from telegraft.impl.raft.tests.trace_world import TraceWorld


@dataclass(frozen=True, slots=True)
class State:
    """Of a core, before or after a step: what is told when it changes."""

    role: str
    commit_index: int
    configuration: str

    @classmethod
    def of(cls, core: Core) -> State:
        return cls(words.role(core), core.commit_index, words.configuration(core.configuration))


@dataclass(slots=True)
class NodeStep:
    node_id: NodeId
    event: Event
    before: State
    after: State
    effects: Effects


def observed(core_class: type[Core], steps: list[NodeStep]) -> type[Core]:
    """The class with a ``step`` that leaves a record of itself."""

    class Observed(core_class):  # type: ignore[misc, valid-type]
        def step(self, event: Event) -> Effects:
            before = State.of(self)
            effects: Effects = super().step(event)
            steps.append(NodeStep(self.node_id, event, before, State.of(self), effects))
            return effects

    return Observed


@dataclass(slots=True)
class Transcript:
    """The steps of one command, and all that their lines name."""

    world: TraceWorld = field(init=False)
    steps: list[NodeStep] = field(default_factory=list)
    names: dict[Token, str] = field(default_factory=dict)  # of requests, and of the entries that they become
    accepted: dict[NodeId, dict[int, list[tuple[Token, int]]]] = field(default_factory=dict)  # not answered yet
    ticks: dict[NodeId, int] = field(default_factory=dict)  # since the command began

    def clear(self) -> None:
        """A command begins."""
        self.steps.clear()
        self.ticks.clear()

    def lines(self) -> list[str]:
        """The steps since the last command."""
        arrived = {id(step.event.message) for step in self.steps if isinstance(step.event, Receive)}
        lines = []
        for step in self.steps:
            follows = self._consequences(step, arrived)
            if follows or not isinstance(step.event, Tick):
                lines.append(self._cause(step))
            lines.extend(f"  {line}" for line in follows)
        return lines

    def _cause(self, step: NodeStep) -> str:
        node = step.node_id
        match step.event:
            case Tick():
                return f"{node} tick {self.ticks[node]}"
            case Receive(message):
                return words.message(message, self.name)
            case Propose(proposals):
                return f"{node} propose {self._listed(token for token, _ in proposals)}"
            case Read(tokens, lease):
                return f"{node} read {self._listed(tokens)}{' lease' if lease else ''}"
            case Persisted(sequence):
                return f"{node} written #{sequence}"
            case Unreachable(peer):
                return f"{node} unreachable {peer}"
            case Reconfigure(token, expected_index, members, voters, _):
                learners = [f"+{member.node_id}" for member in members if member.node_id not in voters]
                wanted = " ".join([*map(str, voters), *learners])
                return f"{node} reconfigure {self.names[token]} to {{{wanted}}} from {expected_index}"
            case Transfer(token, target):
                return f"{node} transfer {self.names[token]}" + (f" to {target}" if target else "")
            case Compact(snapshot, up_to):
                return f"{node} has a snapshot to {snapshot.index}, forgets the log to {up_to}"
            case ChunkStored(base, received, complete):
                size = "" if complete else f"{received} bytes of "
                return f"{node} has {size}the snapshot to {base.index}"
            case DiskSpace(full):
                return f"{node} disk {'full' if full else 'has room'}"

    def _consequences(self, step: NodeStep, arrived: set[int]) -> list[str]:
        node, effects, before, after = step.node_id, step.effects, step.before, step.after
        if isinstance(step.event, Tick):
            self.ticks[node] = self.ticks.get(node, 0) + 1
        lines = []
        if before.role != after.role:
            lines.append(f"{node} is {after.role}")
        if before.configuration != after.configuration:
            lines.append(f"{node} goes by {after.configuration}")
        for accepted in effects.accepted:
            self.accepted.setdefault(node, {}).setdefault(accepted.index, []).append((accepted.token, accepted.term))
        lines += [f"{node} refuses {self.names[refused.token]}: {refused.reason}" for refused in effects.refused]
        if effects.persist is not None:
            lines.append(f"{node} writes #{effects.persist.sequence}: {words.batch(effects.persist, self.name)}")
        if after.commit_index > before.commit_index:
            lines.append(f"{node} commits {words.span(before.commit_index + 1, after.commit_index)}")
        if effects.restore is not None:
            lines.append(f"{node} restores {effects.restore.index}")
        if effects.apply:
            lines.append(f"{node} applies {words.span(effects.apply[0].index, effects.apply[-1].index)}")
        lines += self._answers(node, effects.apply)
        lines += [f"{node} answers read {self.names[ready.token]} at {ready.index}" for ready in effects.reads]
        for done in effects.completed:
            at = f" at {done.index}" if done.index else ""
            lines.append(f"{node} answers {self.names[done.token]}: done{at}")
        pieces = [self.world.pieces.popleft() for _ in effects.chunks]
        for message in [*effects.send, *(piece for piece in pieces if piece is not None)]:
            if id(message) not in arrived:
                lost = "" if self._in_flight(message) else " (lost)"
                lines.append(words.message(message, self.name) + lost)
        return lines

    def _answers(self, node: NodeId, applied: Sequence[Entry]) -> list[str]:
        lines = []
        for entry in applied:
            for token, term in self.accepted.get(node, {}).pop(entry.index, ()):
                outcome = f"done at {entry.index}/{entry.term}" if entry.term == term else "lost"
                lines.append(f"{node} answers {self.names[token]}: {outcome}")
        return lines

    def _in_flight(self, message: Message) -> bool:
        return any(message is other for other in self.world.links[message.source, message.target])

    def name(self, payload: bytes) -> str:
        return self.names[int(payload.rstrip(b".") or b"0")]

    def _listed(self, tokens: Iterable[Token]) -> str:
        names = [self.names[token] for token in tokens]
        return " ".join(names) if len(names) <= words.LONG else f"{names[0]} ... {names[-1]}"

    def state(self, node_id: NodeId) -> str:
        member = self.world.members[node_id]
        if not member.up:
            disk = words.hard_state(member.disk_hard_state)
            return f"{node_id} down, disk {disk} log {words.terms(member.disk_entries)}"
        core = member.core
        vote = f" vote {core.voted_for}" if core.voted_for else ""
        base = core.log.base
        after = f"after {base.index}/{base.term} " if base.index else ""
        log = core.log.slice(base.index + 1, core.log.last_index)
        stable = f" durable {core.log.stable}" if core.log.stable != core.log.last_index else ""
        return (
            f"{node_id} is {words.role(core)}{vote} commit {core.commit_index} applied {core.released_index} "
            f"log {after}{words.terms(log)}{stable}"
        )

    def show_state(self, node_id: NodeId) -> list[str]:
        return [self.state(node_id)]

    def show_log(self, node_id: NodeId) -> list[str]:
        member = self.world.members[node_id]
        log = (
            member.core.log.slice(member.core.log.base.index + 1, member.core.log.last_index)
            if member.up
            else tuple(member.disk_entries)
        )
        return [f"{node_id} log " + " ".join(words.entry(entry, self.name) for entry in log)]

    def show_progress(self, node_id: NodeId) -> list[str]:
        core = self.world.core(node_id)
        return [
            f"{node_id} of {peer}: {progress.statistics().state} match {progress.match} next {progress.next}"
            for peer, progress in sorted(core.progress.items())
        ] or [f"{node_id} leads nobody"]

    def show_configuration(self, node_id: NodeId) -> list[str]:
        core = self.world.core(node_id)
        return [f"{node_id} goes by {words.configuration(core.configuration)} of entry {core.configuration_index}"]

    def show_links(self, node_id: NodeId) -> list[str]:
        return [
            words.message(message, self.name)
            for (source, _), link in self.world.links.items()
            if source == node_id
            for message in link
        ]

    def show_disk(self, node_id: NodeId) -> list[str]:
        member = self.world.members[node_id]
        log = words.entries(member.disk_entries, self.name)
        lines = [f"{node_id} disk {words.hard_state(member.disk_hard_state)} {log}"]
        return lines + [f"  under way #{batch.sequence}: {words.batch(batch, self.name)}" for batch in member.pending]

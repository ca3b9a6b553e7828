"""Checks on every edge of a model that ``telegraft.spec.raft``, with its features off, refines raft.tla.

One step of ``telegraft.spec.raft`` corresponds to several steps of raft.tla:

    Timeout         Timeout, the server's vote for itself (request and response), and a request to every peer
    Receive         Receive until the message leaves the bag; then BecomeLeader or AdvanceCommitIndex if they apply
    ClientRequest   ClientRequest
    AppendEntries   AppendEntries

This is a forward simulation. After each step the states must agree, except for variables that no action reads any more
(``telegraft.spec.raft_tla.state_space_reduction.normal``) and ``votesResponded``, which ``telegraft.spec.raft`` lacks.
Pairs of states are explored, so nothing is assumed about that variable.

One deviation is deliberate: in raft.tla a stale message may lower commitIndex or matchIndex.
``raft_tla.Constants.monotonic_commit`` takes the maximum instead; a test shows that refinement fails without it.
"""

from collections import Counter
from dataclasses import dataclass, field

from telegraft.spec import raft, raft_tla
from telegraft.spec.language import Disabled
from telegraft.spec.raft import state as values
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.state import LEADER, Action, State
from telegraft.spec.raft_tla import state_and_actions as tla
from telegraft.spec.raft_tla.state_space_reduction import normal

MAX_SMALL_STEPS = 20
"""Maximum raft.tla steps per message: one per truncated entry, plus a few."""


class NotRefined(AssertionError):
    """A step of ``telegraft.spec.raft`` has no counterpart in raft.tla."""


@dataclass
class Refinement:
    """Checks that every step of ``spec/raft`` corresponds to steps of raft.tla, and counts what it compared."""

    constants: Constants
    monotonic_commit: bool = True
    pairs: int = 0  # of states
    edges: Counter[str] = field(default_factory=Counter)  # steps of spec.raft, by action
    steps: Counter[str] = field(default_factory=Counter)  # the corresponding steps of raft.tla

    @property
    def tla_constants(self) -> raft_tla.Constants:
        """Return raft.tla constants of the same size, without bounds."""
        return raft_tla.Constants(
            self.constants.servers, self.constants.values, 1 << 30, 1 << 30, 1 << 30, self.monotonic_commit
        )

    def run(self) -> None:
        """Compare every step within the bounds. Raises ``NotRefined``, and ``ValueError`` for a model with features."""
        constants = self.constants
        if constants.features != Features():
            raise ValueError(f"raft.tla has none of these features: {constants.features}")
        tla_constants = self.tla_constants
        pairs = [
            (state, normal(tla_state))
            for state in raft.initial(constants)
            for tla_state in raft_tla.initial(tla_constants)
        ]
        seen = set(pairs)
        for state, tla_state in pairs:
            for action in raft.actions(constants, state):
                after = raft.step(constants, state, action)
                if raft.within(constants, after) is not None:
                    continue
                self.edges[action.name] += 1
                reached = normal(self.replay(tla_state, state, action, after))
                self._compare(action, after, reached)
                pair = (after, reached)
                if pair not in seen:
                    seen.add(pair)
                    pairs.append(pair)
        self.pairs = len(pairs)

    # --- small steps -----------------------------------------------------------------------------------------------

    def _start_election(self, tla_state: tla.State, i: int) -> tla.State:
        """In raft.tla, a candidate gets its own vote by a message like any other."""
        tla_state = self._take(tla_state, tla.Action("Timeout", i))
        tla_state = self._take(tla_state, tla.Action("RequestVote", i, i))
        for _ in range(2):  # the request, and the answer to it
            (to_itself,) = [message for message, _ in tla_state.messages if message.msource == message.mdest == i]
            tla_state = self._receive(tla_state, to_itself)

        for j in range(1, self.constants.servers + 1):
            if j != i:
                tla_state = self._take(tla_state, tla.Action("RequestVote", i, j))
        return tla_state

    def replay(self, tla_state: tla.State, before: State, action: Action, after: State) -> tla.State:
        """Take the raft.tla steps for one step of ``spec/raft`` and return the new state. Raises ``NotRefined``."""
        i = action.server
        match action.name:
            case "Timeout":
                tla_state = self._start_election(tla_state, i)
            case "Receive":
                (message,) = action.arguments
                tla_state = self._receive(tla_state, tla_message(message))  # type: ignore[arg-type]
            case "ClientRequest":
                for value in action.arguments:
                    tla_state = self._take(tla_state, tla.Action("ClientRequest", i, value=value))  # type: ignore[arg-type]
            case "AppendEntries":
                tla_state = self._take(tla_state, tla.Action("AppendEntries", i, action.arguments[0]))  # type: ignore[arg-type]
            case _:
                raise NotRefined(f"raft.tla has no {action}")

        # These are actions of their own in raft.tla.
        server = after.servers[i - 1]
        was = before.servers[i - 1]
        if server.role == LEADER and was.role != LEADER:
            tla_state = self._take(tla_state, tla.Action("BecomeLeader", i))
        if server.role == LEADER and server.commit_index > was.commit_index:
            tla_state = self._take(tla_state, tla.Action("AdvanceCommitIndex", i))
        return tla_state

    def _take(self, tla_state: tla.State, action: tla.Action) -> tla.State:
        self.steps[action.name] += 1
        try:
            return raft_tla.step(self.tla_constants, tla_state, action)
        except Disabled as guard:
            raise NotRefined(f"{action} is not enabled in raft.tla: {guard}") from guard

    def _receive(self, tla_state: tla.State, message: tla.Message) -> tla.State:
        """Repeat raft.tla's Receive action until the message leaves the network. Exactly one step must be enabled."""
        copies = dict(tla_state.messages).get(message, 0)
        for _ in range(MAX_SMALL_STEPS):
            if dict(tla_state.messages).get(message, 0) < copies:
                return tla_state
            possible = []
            for name in tla.RECEIVE[message.mtype]:
                action = tla.Action(name, message.mdest, message=message)
                try:
                    possible.append((action, raft_tla.step(self.tla_constants, tla_state, action)))
                except Disabled:
                    continue
            if len(possible) != 1:
                raise NotRefined(f"{message} can be received in {len(possible)} ways: {[a.name for a, _ in possible]}")
            action, tla_state = possible[0]
            self.steps[action.name] += 1
        raise NotRefined(f"{message} is never consumed")

    def _compare(self, action: Action, after: State, tla_state: tla.State) -> None:
        for i, (server, actual) in enumerate(zip(after.servers, tla_state.servers, strict=True), 1):
            expected = tla_server(self.constants, server, actual)
            if expected != actual:
                differing = [
                    f"{name} is {theirs!r} in raft.tla, {ours!r} here"
                    for name, theirs, ours in zip(actual._fields, actual, expected, strict=True)
                    if theirs != ours
                ]
                raise NotRefined(f"after {action}, server {i}: {'; '.join(differing)}")
        bag = Counter(tla_message(message) for message in after.messages)
        if bag != Counter(dict(tla_state.messages)):
            raise NotRefined(
                f"after {action} the messages are {dict(tla_state.messages)} in raft.tla, {dict(bag)} here"
            )


# --- the refinement mapping ---


def tla_server(constants: Constants, server: values.Server, actual: tla.Server) -> tla.Server:
    """Convert a server to raft.tla. ``votesResponded``, which only raft.tla has, is copied from ``actual``."""
    is_leader = server.role == LEADER
    return tla.Server(
        current_term=server.current_term,
        state=server.role,
        voted_for=server.voted_for or None,
        log=tla_log(server.log),
        commit_index=server.commit_index,
        votes_responded=actual.votes_responded,
        votes_granted=frozenset(server.votes),
        # Only a leader reads these indexes.
        next_index=tuple(server.next_index) if is_leader else (1,) * constants.servers,
        match_index=tuple(server.match_index) if is_leader else (0,) * constants.servers,
    )


def tla_message(message: values.Message) -> tla.Message:
    """Convert a message to raft.tla, whose fields have the same names with the prefix ``m``."""
    if message.mtype not in tla.RECEIVE:
        raise NotRefined(f"raft.tla has no {message}")
    fields = {f"m{name}": value for name, value in message._asdict().items()} | {"mtype": message.mtype}
    if isinstance(message, values.AppendEntriesRequest):
        fields["mentries"] = tla_log(message.entries)
    kind = getattr(tla, message.mtype)
    converted: tla.Message = kind(*(fields[name] for name in kind._fields))
    return converted


def tla_log(log: values.Log) -> tuple[tla.Entry, ...]:
    return tuple(tla.Entry(entry.term, entry.value) for entry in log)  # type: ignore[arg-type]

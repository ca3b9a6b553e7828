"""``spec.raft`` with its features off is raft.tla in larger steps: checked on every edge of a model.

Theory of operation
-------------------
A step of ``spec.raft`` is as large as one of a running server; raft.tla cuts it into several. ``replay`` says which:

    Timeout         Timeout, the vote for oneself (a request and an answer like any other), a request to everybody
    Receive         the message, received again and again until the bag has it no more: the newer term is taken over,
                    a candidate steps down, entries are removed and appended one by one, the answer goes out; then
                    BecomeLeader or AdvanceCommitIndex where the step of ``spec.raft`` says that it came to that
    ClientRequest   the same
    AppendEntries   the same

This is a forward simulation: from the initial states on, every step of ``spec.raft`` is replayed, and the two states
have to agree in everything except the variables of raft.tla that no action reads any more (``spec.raft_tla.normal``)
and ``votesResponded``, which ``spec.raft`` does not have. Pairs of states are explored, so nothing is assumed about
that variable.

``spec.raft`` deviates from two lines of raft.tla on purpose: in raft.tla an old message may lower a follower's
commitIndex, or a leader's matchIndex. ``raft_tla.Constants.monotonic_commit`` takes the maximum instead; without it the
refinement fails, which a test shows.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from spec import raft, raft_tla
from spec.language import Disabled
from spec.raft import state as values
from spec.raft.constants import Constants, Features
from spec.raft.state import LEADER, Action, State

MAX_SMALL_STEPS = 20
"""The most small steps for one message: one for each log entry that is removed, and a few more."""


class NotRefined(AssertionError):
    """A step of ``spec.raft`` that raft.tla does not have."""


@dataclass
class Refinement:
    """The comparison, with counts of what was compared."""

    constants: Constants
    monotonic_commit: bool = True
    pairs: int = 0  # of states
    edges: Counter[str] = field(default_factory=Counter)  # steps of spec.raft, by action
    steps: Counter[str] = field(default_factory=Counter)  # of raft.tla that they stand for

    @property
    def below(self) -> raft_tla.Constants:
        """raft.tla of the same size, without bounds."""
        return raft_tla.Constants(
            self.constants.servers, self.constants.values, 1 << 30, 1 << 30, 1 << 30, self.monotonic_commit
        )

    def run(self) -> None:
        """Compare every step within the bounds. Raises ``NotRefined``, and ``ValueError`` for a model with features."""
        constants = self.constants
        if constants.features != Features():
            raise ValueError(f"raft.tla has none of these features: {constants.features}")
        below = self.below
        pairs = [(state, raft_tla.normal(low)) for state in raft.initial(constants) for low in raft_tla.initial(below)]
        seen = set(pairs)
        for state, low in pairs:
            for action in raft.actions(constants, state):
                after = raft.step(constants, state, action)
                if raft.within(constants, after) is not None:
                    continue
                self.edges[action.name] += 1
                reached = raft_tla.normal(self.replay(low, state, action, after))
                self._compare(action, after, reached)
                pair = (after, reached)
                if pair not in seen:
                    seen.add(pair)
                    pairs.append(pair)
        self.pairs = len(pairs)

    # --- small steps -----------------------------------------------------------------------------------------------

    def replay(self, low: raft_tla.State, before: State, action: Action, after: State) -> raft_tla.State:
        """The steps of raft.tla that a step of ``spec.raft`` stands for. Raises ``NotRefined``."""
        i = action.server
        match action.name:
            case "Timeout":
                low = self._take(low, raft_tla.Action("Timeout", i))
                low = self._take(low, raft_tla.Action("RequestVote", i, i))
                for _ in range(2):  # the request, and the answer to it
                    (own,) = [one for one, _ in low.messages if one.msource == one.mdest == i]
                    low = self._receive(low, own)
                for j in range(1, self.constants.servers + 1):
                    if j != i:
                        low = self._take(low, raft_tla.Action("RequestVote", i, j))
            case "Receive":
                (message,) = action.arguments
                low = self._receive(low, below_message(message))  # type: ignore[arg-type]
            case "ClientRequest":
                for value in action.arguments:
                    low = self._take(low, raft_tla.Action("ClientRequest", i, value=value))  # type: ignore[arg-type]
            case "AppendEntries":
                low = self._take(low, raft_tla.Action("AppendEntries", i, action.arguments[0]))  # type: ignore[arg-type]
            case _:
                raise NotRefined(f"raft.tla has no {action}")
        server, was = after.servers[i - 1], before.servers[i - 1]
        if server.role == LEADER and was.role != LEADER:
            low = self._take(low, raft_tla.Action("BecomeLeader", i))
        if server.role == LEADER and server.commit_index > was.commit_index:
            low = self._take(low, raft_tla.Action("AdvanceCommitIndex", i))
        return low

    def _take(self, low: raft_tla.State, action: raft_tla.Action) -> raft_tla.State:
        self.steps[action.name] += 1
        try:
            return raft_tla.step(self.below, low, action)
        except Disabled as guard:
            raise NotRefined(f"{action} is not enabled in raft.tla: {guard}") from guard

    def _receive(self, low: raft_tla.State, message: raft_tla.Message) -> raft_tla.State:
        """Receive a message until it is taken out of the bag. Each time exactly one step must be possible."""
        had = dict(low.messages).get(message, 0)
        for _ in range(MAX_SMALL_STEPS):
            if dict(low.messages).get(message, 0) < had:
                return low
            possible = []
            for name in raft_tla.RECEIVE[message.mtype]:
                action = raft_tla.Action(name, message.mdest, message=message)
                try:
                    possible.append((action, raft_tla.step(self.below, low, action)))
                except Disabled:
                    continue
            if len(possible) != 1:
                raise NotRefined(f"{message} can be received in {len(possible)} ways: {[a.name for a, _ in possible]}")
            action, low = possible[0]
            self.steps[action.name] += 1
        raise NotRefined(f"{message} is never dealt with")

    def _compare(self, action: Action, after: State, low: raft_tla.State) -> None:
        for i, (server, lower) in enumerate(zip(after.servers, low.servers, strict=True), 1):
            expected = below_server(self.constants, server, lower)
            if expected != lower:
                differing = [
                    f"{name} is {theirs!r} in raft.tla, {ours!r} here"
                    for name, theirs, ours in zip(lower._fields, lower, expected, strict=True)
                    if theirs != ours
                ]
                raise NotRefined(f"after {action}, server {i}: {'; '.join(differing)}")
        bag = Counter(below_message(message) for message in after.messages)
        if bag != Counter(dict(low.messages)):
            raise NotRefined(f"after {action} the messages are {dict(low.messages)} in raft.tla, {dict(bag)} here")


# --- what a state of spec.raft is in raft.tla ------------------------------------------------------------------------


def below_server(constants: Constants, server: values.Server, lower: raft_tla.Server) -> raft_tla.Server:
    """A server in the variables of raft.tla; ``votesResponded``, which only raft.tla has, is taken from ``lower``."""
    leads = server.role == LEADER
    return raft_tla.Server(
        server.current_term,
        server.role,
        server.voted_for or None,
        tuple(raft_tla.Entry(entry.term, entry.value) for entry in server.log),  # type: ignore[arg-type]
        server.commit_index,
        lower.votes_responded,
        frozenset(server.votes),
        # Nobody reads a leader's own numbers.
        tuple(server.next_index) if leads else (1,) * constants.servers,
        tuple(server.match_index) if leads else (0,) * constants.servers,
    )


def below_message(message: values.Message) -> raft_tla.Message:
    """A message in the fields of raft.tla."""
    match message:
        case values.RequestVoteRequest():
            return raft_tla.RequestVoteRequest(
                message.mtype,
                message.term,
                message.last_log_term,
                message.last_log_index,
                message.source,
                message.dest,
            )
        case values.RequestVoteResponse():
            return raft_tla.RequestVoteResponse(
                message.mtype, message.term, message.vote_granted, message.source, message.dest
            )
        case values.AppendEntriesRequest():
            return raft_tla.AppendEntriesRequest(
                message.mtype,
                message.term,
                message.prev_log_index,
                message.prev_log_term,
                tuple(raft_tla.Entry(entry.term, entry.value) for entry in message.entries),  # type: ignore[arg-type]
                message.commit_index,
                message.source,
                message.dest,
            )
        case values.AppendEntriesResponse():
            return raft_tla.AppendEntriesResponse(
                message.mtype, message.term, message.success, message.match_index, message.source, message.dest
            )
    raise NotRefined(f"raft.tla has no {message}")

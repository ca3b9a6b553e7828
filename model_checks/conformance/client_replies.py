"""Checks that a core answers its clients, and followers that ask for a read index, as the specification does.

Theory of operation
-------------------
Reads have no identity in the specification, but a core returns the token of a request with the answer. So the pending
requests of a node are kept beside its server of the specification (``Pending``): the readers that wait for a read index
at a leader, in the order of arrival; the reads that a follower has asked its leader about; the change of the group and
the transfer that are under way. Reads are served in the order of arrival: the k-th read that the specification serves
in a step belongs to the k-th waiting reader, and gives its read index.

``settled`` checks after every step that each answer belongs to an open request, and is the only one to it. A proposal
is accepted at the index at which the specification has appended it. A read is ready at the index at which the
specification serves it; at a follower, at the index that its leader has granted; by a lease, at the commit index. A
change is complete once its final configuration is committed. And no request is forgotten: every served read is
answered, and a leader that steps down, or a follower whose leader changes, has no pending requests left.

Any request may be refused: back-pressure, clocks and disk space are not in the specification.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from impl.raft import events
from impl.raft.events import Accepted, Effects, Event, Token
from impl.raft.messages import NodeId, ReadIndex, ReadIndexResponse
from spec.raft import state
from spec.raft.rules import configuration_index, configuration_of, term_at
from spec.raft.state import Configuration, Read, Server


class WrongAnswer(Exception):
    """The core gives an answer that the specification does not give, or leaves one out."""


class Question(NamedTuple):
    """A follower's request for a read index, identified as in the answer to it."""

    source: NodeId
    run_id: int
    context: int


Reader: TypeAlias = Token | Question

Answer: TypeAlias = tuple[Reader, int]
"""A reader that may read, and the index at which it may."""


class Pending(NamedTuple):
    """The requests that one node has not answered yet."""

    readers: tuple[Reader, ...] = ()  # of a leader, in the order of arrival
    question: Question | None = None  # of a follower: the last one that it has sent
    asked: tuple[Token, ...] = ()  # the reads that wait for the answer to it
    unasked: tuple[Token, ...] = ()  # the reads that the next question will be for
    change: Token | None = None
    transfer: Token | None = None

    @property
    def tokens(self) -> set[Token]:
        ended = (token for token in (self.change, self.transfer) if token is not None)
        return {*_tokens(self.readers), *self.asked, *self.unasked, *ended}

    @property
    def unused(self) -> Token:
        """A free token, greater than all open ones."""
        return 1 + max(self.tokens, default=0)


NOTHING = Pending()


class CoreStep(NamedTuple):
    """One step of one core, and the result of the same step in the specification."""

    node_id: NodeId
    event: Event
    effects: Effects
    before: Server
    after: Server
    founding: Configuration
    heard: Collection[NodeId]  # the peers whose answers counted before the step
    arrived: Sequence[Reader]  # those that began to wait for a read index
    served: Sequence[Read]
    changes: bool  # a change of the group has begun

    @property
    def led(self) -> bool:
        return self.before.role == state.LEADER

    @property
    def leads_on(self) -> bool:
        return self.led and (self.after.role, self.after.current_term) == (state.LEADER, self.before.current_term)

    @property
    def refused(self) -> set[Token]:
        return {one.token for one in self.effects.refused}

    @property
    def committed_configuration(self) -> int:
        """The index of the configuration in force if it is final and committed; else 0."""
        index = configuration_index(self.after.log)
        in_force = configuration_of(self.after.log, self.founding)
        return index if index <= self.after.commit_index and not in_force.outgoing else 0


def settled(pending: Pending, told: CoreStep) -> Pending:
    """Check the answers of a step, and return the requests that are pending after it. Raises ``WrongAnswer``."""
    check_tokens(pending, told)
    check_accepted(told)
    pending, due = asked_of_the_leader(pending, told)
    return after_changes(after_reads(pending, told, due), told)


# --- requests ------------------------------------------------------------------------------------------------------


def check_tokens(pending: Pending, told: CoreStep) -> None:
    """Every answer is to a request that is open, and the only one to it."""
    effects = told.effects
    found: Counter[Token] = Counter()
    for answer in (effects.accepted, effects.refused, effects.reads, effects.completed):
        found.update(one.token for one in answer)
    if not found:
        return
    waiting = pending.tokens.union(requests(told.event))
    for token, count in found.items():
        if count > 1:
            raise WrongAnswer(f"request {token} is answered {count} times")
        if token not in waiting:
            raise WrongAnswer(f"request {token} is answered, and nobody waits for that")


def requests(event: Event) -> tuple[Token, ...]:
    """The tokens of the requests that an event brings."""
    match event:
        case events.Propose(proposals):
            return tuple(token for token, _ in proposals)
        case events.Read(tokens):
            return tokens
        case events.Reconfigure(token) | events.Transfer(token):
            return (token,)
    return ()


def check_accepted(told: CoreStep) -> None:
    """Every proposal that is not refused is accepted, with the index and the term of its entry."""
    expected: list[Accepted] = []
    if isinstance(told.event, events.Propose):
        first, refused = len(told.before.log) + 1, told.refused
        taken = [token for token, _ in told.event.proposals if token not in refused]
        expected = [Accepted(token, first + offset, told.before.current_term) for offset, token in enumerate(taken)]
    if told.effects.accepted != expected:
        raise WrongAnswer(f"accepted is {told.effects.accepted}, and {expected} in the specification")


# --- reads ---------------------------------------------------------------------------------------------------------


def asked_of_the_leader(pending: Pending, told: CoreStep) -> tuple[Pending, list[Answer]]:
    """Check a follower's reads. At most one question to the leader is under way; its answer is for the reads for which
    it was asked. Returns the reads that may be answered now."""
    event, refused = told.event, told.refused
    due: list[Answer] = []
    if isinstance(event, events.Receive) and isinstance(event.message, ReadIndexResponse):
        said = event.message
        answered = Question(said.target, said.run_id, said.context)
        if said.source in told.heard and said.target == told.node_id and answered == pending.question:
            if said.granted:
                due = [(token, said.index) for token in pending.asked]
            elif not refused.issuperset(pending.asked):
                raise WrongAnswer(f"the leader grants no read, and {list(pending.asked)} are not told")
            pending = pending._replace(asked=())
    unasked = (*pending.unasked, *event.tokens) if isinstance(event, events.Read) and not told.led else pending.unasked
    pending = pending._replace(asked=_without(pending.asked, refused), unasked=_without(unasked, refused))
    for sent in told.effects.send:
        if isinstance(sent, ReadIndex):
            question = Question(told.node_id, sent.run_id, sent.context)
            if pending.asked or not pending.unasked or not _is_new(question, pending.question):
                raise WrongAnswer(
                    f"{sent} is asked, after {pending.question} for {list(pending.asked)}, for {list(pending.unasked)}"
                )
            pending = pending._replace(question=question, asked=pending.unasked, unasked=())
    settles = told.after.leader in (state.NOBODY, told.node_id) or told.after.leader != told.before.leader
    if settles and (pending.asked or pending.unasked):
        raise WrongAnswer(f"reads {[*pending.asked, *pending.unasked]} wait for a leader that is none any more")
    return pending, due


def after_reads(pending: Pending, told: CoreStep, due_at_follower: list[Answer]) -> Pending:
    """Check the answers to reads, of clients and of followers that have asked."""
    readers = (*pending.readers, *told.arrived)
    due: list[Answer] = [(reader, read.read_index) for reader, read in zip(readers, told.served, strict=False)]
    given = Counter(answers(told))
    expected = Counter((*due, *due_at_follower, *by_the_clock(told)))
    if wrong := given - expected:
        raise WrongAnswer(f"reads are answered, {_in_words(wrong)}, and in the specification {_in_words(expected)}")
    missing = expected - given
    if missing and (told.leads_on or due_at_follower):
        raise WrongAnswer(f"reads are served, {_in_words(missing)}, and nobody is told")
    waiting = readers[len(due) :]
    if told.leads_on:
        check_denied(told, ())
        there = len(told.after.waiting) + len(told.after.reads)
        if len(waiting) != there:
            raise WrongAnswer(f"{len(waiting)} reads wait, and {there} in the specification")
        return pending._replace(readers=waiting)
    left = (*(reader for reader, _ in missing.elements()), *waiting)
    if not told.refused.issuperset(_tokens(left)):
        raise WrongAnswer(f"a leader steps down, and reads {list(_tokens(left))} are not all refused")
    check_denied(told, left)
    return pending._replace(readers=())


def answers(told: CoreStep) -> list[Answer]:
    """All answers to reads in a step, to clients and to followers."""
    granted = [said for said in told.effects.send if isinstance(said, ReadIndexResponse) and said.granted]
    return [
        *((one.token, one.index) for one in told.effects.reads),
        *((Question(said.target, said.run_id, said.context), said.index) for said in granted),
    ]


def by_the_clock(told: CoreStep) -> list[Answer]:
    """Reads that a leader answers at once by its lease. Whether it has a lease is not observed, so any such answer
    counts. A leader that is a quorum by itself also answers at once."""
    event, after = told.event, told.after
    if not (isinstance(event, events.Read) and event.lease and told.led):
        return []
    if term_at(after.log, after.commit_index) != after.current_term:
        return []
    return [(one.token, after.commit_index) for one in told.effects.reads if one.token in event.tokens]


def check_denied(told: CoreStep, left: Iterable[Reader]) -> None:
    """A follower is refused a read if it asks a node that takes no reads, or if its question was pending when the
    leader stepped down."""
    expected = Counter(reader for reader in left if isinstance(reader, Question))
    event = told.event
    if isinstance(event, events.Receive) and isinstance(event.message, ReadIndex):
        asks = event.message
        question = Question(asks.source, asks.run_id, asks.context)
        if asks.target == told.node_id != asks.source and question not in told.arrived:
            expected[question] += 1
    denied = Counter(
        Question(said.target, said.run_id, said.context)
        for said in told.effects.send
        if isinstance(said, ReadIndexResponse) and not said.granted
    )
    if denied != expected:
        raise WrongAnswer(
            f"{list(denied.elements())} are granted no read, and {list(expected.elements())} wait in vain"
        )


# --- changes of the group, transfers -------------------------------------------------------------------------------


def after_changes(pending: Pending, told: CoreStep) -> Pending:
    """A change ends with its final configuration, a transfer with an election, and both when the leader steps down."""
    event, effects, refused = told.event, told.effects, told.refused
    if isinstance(event, events.Reconfigure):
        if told.changes is (event.token in refused):
            raise WrongAnswer(
                f"the change {event.token} is {'refused, and begun' if told.changes else 'left unanswered'}"
            )
        if told.changes:
            pending = pending._replace(change=event.token)
    elif isinstance(event, events.Transfer) and event.token not in refused:
        pending = pending._replace(transfer=event.token)
    done = told.committed_configuration if pending.change is not None or effects.completed else 0
    for one in effects.completed:
        if one.token == pending.change and done and one.index == done:
            pending = pending._replace(change=None)
        elif one.token == pending.transfer and told.after.current_term > told.before.current_term and not one.index:
            pending = pending._replace(transfer=None)
        else:
            raise WrongAnswer(f"{one} is told; committed is the final configuration at {done}, the term {_terms(told)}")
    if pending.change is not None:
        if pending.change in refused and not told.leads_on:
            pending = pending._replace(change=None)
        elif pending.change in refused or done or not told.leads_on:
            raise WrongAnswer(
                f"the change {pending.change} goes on or is done, and that is not what the client is told"
            )
    if pending.transfer is not None and pending.transfer in refused:
        pending = pending._replace(transfer=None)
    if pending.transfer is not None and not told.leads_on:
        raise WrongAnswer(f"the transfer {pending.transfer} is over, and the client is not told")
    return pending


def _terms(told: CoreStep) -> str:
    return f"{told.after.current_term} after {told.before.current_term}"


def _is_new(question: Question, last: Question | None) -> bool:
    return last is None or question.run_id != last.run_id or question.context > last.context


def _tokens(readers: Iterable[Reader]) -> Iterable[Token]:
    return (reader for reader in readers if not isinstance(reader, Question))


def _without(tokens: tuple[Token, ...], gone: set[Token]) -> tuple[Token, ...]:
    return tuple(token for token in tokens if token not in gone) if gone else tokens


def _in_words(found: Counter[Answer]) -> str:
    return ", ".join(f"{reader} at {index}" for reader, index in sorted(found.elements(), key=str)) or "none"

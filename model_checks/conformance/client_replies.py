"""Checks a Raft core's responses to clients and to read-index requests against the specification.

Reads have no identity in the specification, but a core returns each request's token. ``Pending`` therefore tracks a
node's open requests. Reads are served in arrival order: the k-th read that the specification serves in a step belongs
to the k-th waiting reader.

After every step, ``check_responses`` verifies that each response answers an open request exactly once, and that:

- a proposal is accepted at the index where the specification appended it;
- a read is ready at the specification's read index, at the index that the leader granted (on a follower), or at the
  commit index (under a lease);
- a membership change completes when its final configuration is committed;
- no request is forgotten: served reads are answered, and nothing stays pending when leadership changes.

Whether a refusal has a cause is a matter of ``telegraft.spec.raft.obligations.refusals``.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from telegraft.impl.raft import events
from telegraft.impl.raft.events import Accepted, Effects, Event, Token
from telegraft.impl.raft.messages import NodeId, ReadIndex, ReadIndexResponse
from telegraft.spec.raft import state
from telegraft.spec.raft.rules import configuration_index, configuration_of, term_at
from telegraft.spec.raft.state import Configuration, Read, Server


class WrongResponse(Exception):
    """The core gave a response that the specification does not allow, or omitted one."""


class ReadIndexId(NamedTuple):
    """Identifies a follower's read-index request and the response to it."""

    source: NodeId
    run_id: int
    context: int


Reader: TypeAlias = Token | ReadIndexId

ReadResponse: TypeAlias = tuple[Reader, int]
"""A reader and its read index."""


class Pending(NamedTuple):
    """The requests that one node has not answered yet."""

    readers: tuple[Reader, ...] = ()  # on a leader, in arrival order
    request: ReadIndexId | None = None  # on a follower: the last read-index request sent
    requested: tuple[tuple[Token, int], ...] = ()  # reads, each with the number of the first request that covers it
    queued: tuple[Token, ...] = ()  # reads that the next request will cover
    change: Token | None = None
    transfer: Token | None = None

    @property
    def tokens(self) -> set[Token]:
        ended = (token for token in (self.change, self.transfer) if token is not None)
        return {*_tokens(self.readers), *dict(self.requested), *self.queued, *ended}

    @property
    def next_token(self) -> Token:
        """Return a request id (token) greater than those of all unanswered requests."""
        return 1 + max(self.tokens, default=0)


NOTHING = Pending()


class CoreStep(NamedTuple):
    """One event handled by a Raft core, its effects, and the specification's server state before and after."""

    node_id: NodeId
    event: Event
    effects: Effects
    before: Server
    after: Server
    initial_configuration: Configuration
    heard: Collection[NodeId]  # peers whose responses counted before the step
    arrived: Sequence[Reader]  # readers that started waiting for a read index
    served: Sequence[Read]
    changes: bool  # a membership change has started

    @property
    def was_leader(self) -> bool:
        return self.before.role == state.LEADER

    @property
    def still_leader(self) -> bool:
        same_term = self.after.current_term == self.before.current_term
        return self.was_leader and self.after.role == state.LEADER and same_term

    @property
    def refused(self) -> set[Token]:
        return {one.token for one in self.effects.refused}

    @property
    def committed_configuration(self) -> int:
        """Return the log index of the current membership configuration if it is committed and not joint, else 0."""
        index = configuration_index(self.after.log)
        in_force = configuration_of(self.after.log, self.initial_configuration)
        return index if index <= self.after.commit_index and not in_force.outgoing else 0


def involves_requests(pending: Pending, event: Event, effects: Effects) -> bool:
    """Return whether a request is open, arrives or is answered. Most steps have nothing to check here."""
    if pending.readers or pending.tokens or request_tokens(event):
        return True
    if effects.accepted or effects.refused or effects.reads or effects.completed:
        return True
    received = [event.message] if isinstance(event, events.Receive) else []
    return any(isinstance(message, ReadIndex | ReadIndexResponse) for message in (*received, *effects.send))


def check_responses(pending: Pending, step: CoreStep) -> Pending:
    """Check the responses of a step and return the requests still pending. Raises ``WrongResponse``."""
    check_tokens(pending, step)
    check_accepted(step)
    pending, due = check_follower_reads(pending, step)
    return check_changes(check_reads(pending, step, due), step)


# --- requests ------------------------------------------------------------------------------------------------------


def check_tokens(pending: Pending, step: CoreStep) -> None:
    """Check that every response answers a pending request, and only once."""
    effects = step.effects
    answers = (effects.accepted, effects.refused, effects.reads, effects.completed)
    found = Counter(one.token for answer in answers for one in answer)
    if not found:
        return
    waiting = pending.tokens.union(request_tokens(step.event))
    for token, count in found.items():
        if count > 1:
            raise WrongResponse(f"request {token} is answered {count} times")
        if token not in waiting:
            raise WrongResponse(f"request {token} is answered but is not pending")


def request_tokens(event: Event) -> tuple[Token, ...]:
    """Return the ids (tokens) of the client requests in an event."""
    match event:
        case events.Propose(proposals):
            return tuple(token for token, _ in proposals)
        case events.Read(tokens):
            return tokens
        case events.Reconfigure(token) | events.Transfer(token):
            return (token,)
    return ()


def check_accepted(step: CoreStep) -> None:
    """Check that every proposal is refused, or accepted with the index and term of its entry."""
    expected: list[Accepted] = []
    if isinstance(step.event, events.Propose):
        first = len(step.before.log) + 1
        refused = step.refused
        taken = [token for token, _ in step.event.proposals if token not in refused]
        expected = [Accepted(token, first + offset, step.before.current_term) for offset, token in enumerate(taken)]
    if step.effects.accepted != expected:
        raise WrongResponse(f"accepted is {step.effects.accepted}, and {expected} in the specification")


# --- reads ---------------------------------------------------------------------------------------------------------


def _receive_read_index(
    pending: Pending, step: CoreStep, response: ReadIndexResponse
) -> tuple[Pending, list[ReadResponse]]:
    """End the reads that a response covers, and return those that may be served now."""
    last = pending.request
    if last is None or response.source not in step.heard or response.target != step.node_id:
        return pending, []
    if response.run_id != last.run_id or response.context > last.context:
        return pending, []

    covered = [token for token, context in pending.requested if context <= response.context]
    due: list[ReadResponse] = []
    if response.granted:
        due = [(token, response.index) for token in covered]
    elif not step.refused.issuperset(covered):
        raise WrongResponse(f"the leader denied the read index, but reads {covered} are not refused")
    return pending._replace(requested=pending.requested[len(covered) :]), due


def check_follower_reads(pending: Pending, step: CoreStep) -> tuple[Pending, list[ReadResponse]]:
    """Check a follower's reads, and return the pending requests and the reads that may be served now.

    The response to a read-index request covers exactly the reads that arrived before the request was sent.
    """
    event = step.event
    refused = step.refused
    due: list[ReadResponse] = []
    if isinstance(event, events.Receive) and isinstance(event.message, ReadIndexResponse):
        pending, due = _receive_read_index(pending, step, event.message)

    queued = pending.queued
    if isinstance(event, events.Read) and not step.was_leader:
        queued = (*queued, *event.tokens)
    requested = tuple((token, context) for token, context in pending.requested if token not in refused)
    pending = pending._replace(requested=requested, queued=_without(queued, refused))

    for sent in step.effects.send:
        if isinstance(sent, ReadIndex):
            request_id = ReadIndexId(step.node_id, sent.run_id, sent.context)
            if not (pending.requested or pending.queued) or not _is_new(request_id, pending.request):
                raise WrongResponse(
                    f"unexpected {sent} after {pending.request}; in flight {pending.requested}, queued {pending.queued}"
                )
            requested = (*pending.requested, *((token, sent.context) for token in pending.queued))
            pending = pending._replace(request=request_id, requested=requested, queued=())

    leader_changed = step.after.leader in (state.NOBODY, step.node_id) or step.after.leader != step.before.leader
    if leader_changed and (pending.requested or pending.queued):
        raise WrongResponse(f"reads {[*dict(pending.requested), *pending.queued]} still wait for a former leader")
    return pending, due


def check_reads(pending: Pending, step: CoreStep, due_at_follower: list[ReadResponse]) -> Pending:
    """Check the read responses to clients and followers, and return the requests still pending."""
    readers = (*pending.readers, *step.arrived)
    due: list[ReadResponse] = [(reader, read.read_index) for reader, read in zip(readers, step.served, strict=False)]
    given = Counter(read_responses(step))
    expected = Counter((*due, *due_at_follower, *lease_reads(step)))
    if wrong := given - expected:
        raise WrongResponse(f"reads are answered, {_describe(wrong)}, and in the specification {_describe(expected)}")
    missing = expected - given
    if missing and (step.still_leader or due_at_follower):
        raise WrongResponse(f"reads are served, {_describe(missing)}, but get no response")
    waiting = readers[len(due) :]
    if step.still_leader:
        check_denied(step, ())
        specified = len(step.after.waiting) + len(step.after.reads)
        if len(waiting) != specified:
            raise WrongResponse(f"{len(waiting)} reads wait, and {specified} in the specification")
        return pending._replace(readers=waiting)
    left = (*(reader for reader, _ in missing.elements()), *waiting)
    if not step.refused.issuperset(_tokens(left)):
        raise WrongResponse(f"a leader steps down, and reads {list(_tokens(left))} are not all refused")
    check_denied(step, left)
    return pending._replace(readers=())


def read_responses(step: CoreStep) -> list[ReadResponse]:
    """Return all successful read responses of a step, to clients and followers."""
    granted = [
        response for response in step.effects.send if isinstance(response, ReadIndexResponse) and response.granted
    ]
    return [
        *((one.token, one.index) for one in step.effects.reads),
        *((ReadIndexId(response.target, response.run_id, response.context), response.index) for response in granted),
    ]


def lease_reads(step: CoreStep) -> list[ReadResponse]:
    """Return the reads that a leader served at once, under its lease or as a quorum by itself.

    ``timing_check`` decides whether it had a lease.
    """
    event = step.event
    after = step.after
    if not (isinstance(event, events.Read) and event.lease and step.was_leader):
        return []
    if term_at(after.log, after.commit_index) != after.current_term:
        return []
    return [(one.token, after.commit_index) for one in step.effects.reads if one.token in event.tokens]


def check_denied(step: CoreStep, left: Iterable[Reader]) -> None:
    """Check that a node denies exactly the read-index requests that it cannot accept or abandons as it steps down."""
    expected = Counter(reader for reader in left if isinstance(reader, ReadIndexId))
    event = step.event
    if isinstance(event, events.Receive) and isinstance(event.message, ReadIndex):
        request = event.message
        request_id = ReadIndexId(request.source, request.run_id, request.context)
        if request.target == step.node_id != request.source and request_id not in step.arrived:
            expected[request_id] += 1
    denied = Counter(
        ReadIndexId(response.target, response.run_id, response.context)
        for response in step.effects.send
        if isinstance(response, ReadIndexResponse) and not response.granted
    )
    if denied != expected:
        raise WrongResponse(f"{list(denied.elements())} are denied a read index; expected {list(expected.elements())}")


# --- membership changes and leadership transfers ---


def check_changes(pending: Pending, step: CoreStep) -> Pending:
    """Check the responses to membership changes and leadership transfers, and return the requests still pending.

    A change completes when its final configuration commits, and a transfer when the term rises. Neither may stay
    pending after the leader steps down.
    """
    pending = _begin_change(pending, step)

    final_index = 0  # of a committed final configuration
    if pending.change is not None or step.effects.completed:
        final_index = step.committed_configuration
    for completed in step.effects.completed:
        if completed.token == pending.change and final_index and completed.index == final_index:
            pending = pending._replace(change=None)
        elif (
            completed.token == pending.transfer
            and step.after.current_term > step.before.current_term
            and not completed.index
        ):
            pending = pending._replace(transfer=None)
        else:
            terms = f"{step.after.current_term} after {step.before.current_term}"
            raise WrongResponse(f"unexpected {completed}; committed final configuration: {final_index}, term: {terms}")
    return _end_refused_changes(pending, step, is_committed=bool(final_index))


def _begin_change(pending: Pending, step: CoreStep) -> Pending:
    """Add the change or the transfer that a step accepts. A change must be either begun or refused."""
    event = step.event
    if isinstance(event, events.Transfer) and event.token not in step.refused:
        return pending._replace(transfer=event.token)
    if not isinstance(event, events.Reconfigure):
        return pending

    if event.token in step.refused:
        if step.changes:
            raise WrongResponse(f"the change {event.token} is refused, and begun")
        return pending
    if not step.changes:
        raise WrongResponse(f"the change {event.token} is left unanswered")
    return pending._replace(change=event.token)


def _end_refused_changes(pending: Pending, step: CoreStep, *, is_committed: bool) -> Pending:
    """Remove the requests that a step refuses, and check that the others may stay pending."""
    refused = step.refused
    if pending.change is not None:
        if pending.change in refused and not step.still_leader:
            pending = pending._replace(change=None)
        elif pending.change in refused or is_committed or not step.still_leader:
            raise WrongResponse(f"the response to change {pending.change} does not match its state")

    if pending.transfer is not None and pending.transfer in refused:
        pending = pending._replace(transfer=None)
    if pending.transfer is not None and not step.still_leader:
        raise WrongResponse(f"the transfer {pending.transfer} has ended without a response")
    return pending


def _is_new(request_id: ReadIndexId, last: ReadIndexId | None) -> bool:
    return last is None or request_id.run_id != last.run_id or request_id.context > last.context


def _tokens(readers: Iterable[Reader]) -> Iterable[Token]:
    return (reader for reader in readers if not isinstance(reader, ReadIndexId))


def _without(tokens: tuple[Token, ...], gone: set[Token]) -> tuple[Token, ...]:
    return tuple(token for token in tokens if token not in gone) if gone else tokens


def _describe(found: Counter[ReadResponse]) -> str:
    return ", ".join(f"{reader} at {index}" for reader, index in sorted(found.elements(), key=str)) or "none"

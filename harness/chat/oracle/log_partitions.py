"""Splits a history into one partition per log, for the exact search.

Theory of operation
-------------------
Each operation goes, with its interval, to every log that it makes a claim about. A chat list goes to the directory and
to each chat of which the actor could be a member. The creation of a chat also goes to the directory if it was rejected
or its transaction is repeated, because the directory stores its response.

Any reply but ``unknown-user`` proves that the actor exists. If the actor's creation was acknowledged,
``cross_log_checks`` verifies this. Otherwise it must come from a ``create_user`` of unknown outcome, and the operation
goes to the directory as an ``Existence``, so that the search tries every matching.

*Writes of unknown outcome* are optional, and are dropped if they cannot affect any reply:

* Transaction used once: the write matters only if it appended its bound entry, a hole, or a leave beyond the known
  length (see ``evidence``). Unobserved writes of one author get equal requests, so the search tries only the first.
* Repeated, and some use received the stored response: a write with a different request changed nothing. One with the
  same request was the first use and got that response, or changed nothing. If responses may have expired, all uses are
  tried instead.
* Repeated, and the others received only ``transaction-reused``: some use was the first, with any response at any time.
* Repeated, and no use was answered: as if used once, except that two uses cannot both append.

*Precision.* Linearizability is local (Herlihy and Wing 1990), so the split is exact for operations on one log.
``cross_log_checks`` covers ids and operations on several logs. Each projected operation claims no more than the
recorded one, so lost information can hide a violation but cannot create one. These facts are not used:

* that an operation without a recorded reply certainly happened, and which reply an operation of unknown outcome would
  have received (the harness records neither);
* that one ``create_chat`` of unknown outcome creates at most one of the chats whose first message no reply shows;
* that chat lists must show a chat whose id no client learned;
* that the author of an unobserved entry existed, unless its creation was acknowledged before the call or is impossible;
* for a repeated transaction rejected with ``unknown-user``, any instant but the earliest possible one.

*Limit.* Stored responses expire by log time, and a partition sees only the time in its own ids. So if all ids together
span more than ``RETENTION_MS``, a response may be forgotten at any later use, unless the ids of the two entries are too
close. The model does not cover a transaction that is reused that late if one of its uses has an unknown outcome or no
later id shows the time. It does cover ids that jump because a leader's clock was ahead: a jump is one step of log time.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import NamedTuple

from harness.chat.oracle import contradictions
from harness.chat.oracle.claims import NO_CLAIM, Claim, Claimed, claims_of
from harness.chat.oracle.commands import (
    BY_TYPE,
    DIRECTORY,
    Target,
    acknowledged_entry,
    entry_of,
    is_rejected,
    is_reuse,
    log_name,
    log_of,
    may_remove_member,
    users_moved_by,
)
from harness.chat.oracle.contradictions import Contradiction
from harness.chat.oracle.cross_log_checks import find_cross_log_contradiction
from harness.chat.oracle.evidence import Evidence, ObservedLog, collect_evidence, content
from harness.chat.oracle.history_records import Call, call_order
from harness.chat.oracle.search_step import ByIdentity, Existence, Request, Retain
from linearizability import UNKNOWN, Operation
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation
from spec import chat as spec

UNOBSERVED = "\0unseen"
"""Replaces the transaction id and text of a message that no reply shows. No client uses this value."""


class Label(NamedTuple):
    """The name of a separately checked part of a history, and whether the part is a known contradiction."""

    subject: str
    is_contradiction: bool = False

    def __str__(self) -> str:
        return self.subject


def partitions(history: Sequence[Operation]) -> dict[Hashable, Sequence[Operation]]:
    """Split a history into parts that can be checked separately: one for each chat, and one for the directory.

    If some replies contradict each other, they form an extra part. It comes first, because the checker rejects it at
    once and it gives the clearest explanation. Raise ``HistoryError`` for a malformed operation.
    """
    evidence = collect_evidence(history)
    within_logs = filter(None, [contradiction_in(evidence, log) for log in evidence.logs])
    violation = min(within_logs, key=lambda candidate: candidate.detected_ns, default=None)
    if violation is None:
        violation = find_cross_log_contradiction(evidence)

    parts = {} if violation is None else contradiction_partition(violation)
    for log in evidence.logs:
        operations = project(evidence, log)
        if operations:
            parts[Label(log_name(log))] = operations
    return parts


# --- contradictions ----------------------------------------------------------------------------------------------


def contradiction_partition(violation: Contradiction) -> dict[Hashable, Sequence[Operation]]:
    """Return a single labeled partition that holds the operations of a contradiction."""
    label = Label(violation.assertions[0].subject, is_contradiction=True)
    return {label: assertion_operations(violation)}


def contradiction_in(evidence: Evidence, log: int) -> Contradiction | None:
    """Return the earliest detectable contradiction in one log, or None."""
    observed = evidence.logs[log]
    conflicts = contradictions.nogoods(observed, evidence.scopes)
    # An unanswered write proves nothing itself, but a conflict about its entry can refer to it.
    unanswered = (Claimed(call, NO_CLAIM) for call in evidence.unanswered if evidence.is_bound_to(call, log))
    return contradictions.find(log, [*observed.claimed, *unanswered], conflicts, log_name(log))


def assertion_operations(violation: Contradiction) -> list[Operation]:
    """Return a contradiction's operations for the checker, each with the facts that its reply implies as its input.

    An operation of unknown outcome gets the latest return time of the others, because they prove that it happened.
    """
    detected_ns = violation.detected_ns
    projected = []
    for assertion in violation.assertions:
        op = assertion.call.operation
        ret = detected_ns if op.ret is None else op.ret
        projected.append(Operation(op.index, op.process, op.call, ret, assertion, _output(assertion.call)))
    return sorted(projected, key=lambda op: (op.call, op.index))


# --- requests ----------------------------------------------------------------------------------------------------


def project(evidence: Evidence, log: int) -> list[Operation]:
    """Return the partition of one log: every operation that concerns it, reduced to that log."""
    observed = evidence.logs[log]
    projected = [_project_answered(evidence, call, log, claim) for call, claim in observed.claimed]
    unanswered = [call for call in evidence.unanswered if evidence.is_bound_to(call, log)]
    unanswered += observed.fillers

    if log == DIRECTORY:
        projected += _existence_checks(evidence)
        # The directory stores the responses to repeated creations of chats.
        repeated = (call for call in evidence.unanswered if call in evidence.repeated)
        unanswered += [call for call in repeated if call.target is Target.NEW_CHAT]

    for call in sorted(unanswered, key=call_order):
        operation = _project_unanswered(evidence, call, log)
        if operation is not None:
            projected.append(operation)
    return projected


def _existence_checks(evidence: Evidence) -> list[Operation]:
    """Return operations that check, in the user directory, whether the callers of operations on chats existed.

    Only users whose creation no reply shows need this; ``cross_log_checks`` covers the others.
    """
    directory = evidence.logs[DIRECTORY]
    already_included = {call.index for call, _ in directory.claimed}
    checks = []
    for call in evidence.calls:
        if call.index in already_included or call not in evidence.actors:
            continue
        actor, exists = evidence.actors[call]
        if actor in directory.unplaced:
            checks.append(_projected(call, Existence(call, actor, exists), _output(call)))
    return checks


def _project_answered(evidence: Evidence, call: Call, log: int, claim: Claim) -> Operation:
    """Return an answered operation as the search of one log sees it, omitting what its reply says of other logs."""
    reply = call.reply
    assert reply is not None
    if isinstance(reply, spec.Chats) and claim.flaw is None:
        if log == DIRECTORY:
            reply = spec.Chats((), reply.as_of)
        else:  # a chat's partition has one user, the actor, so as_of is 1
            reply = spec.Chats(tuple(item for item in reply.items if item.chat_id == log), 1)

    retain = Retain.RESPONSE if call in evidence.repeated else Retain.NOTHING
    request = _request_with_reply(evidence, call, log, claim, reply, retain)
    if isinstance(reply, spec.Messages):
        return _projected(call, request, ByIdentity(reply))
    return _projected(call, request, reply)


def _request_with_reply(
    evidence: Evidence, call: Call, log: int, claim: Claim, reply: spec.Reply, retain: Retain
) -> Request:
    """Return the search's input for an operation. ``reply`` gives its entry's id and whether its caller existed."""
    entry = acknowledged_entry(call.command, reply)
    entry_id = 0 if entry is None else entry.message_id
    exists = not is_rejected(reply, "unknown-user")
    return Request(
        call, call.command, evidence.logs[log], claim, ids=(entry_id,), actor_exists=(exists,), retain=retain
    )


def _projected(call: Call, input: Request | Existence, output: object) -> Operation:
    op = call.operation
    return Operation(op.index, op.process, op.call, op.ret, input, output, outcome=op.outcome)


def _output(call: Call) -> object:
    return UNKNOWN if call.reply is None else call.reply


# --- operations of unknown outcome -------------------------------------------------------------------------------


def _project_unanswered(evidence: Evidence, call: Call, log: int) -> Operation | None:
    """Return a write of unknown outcome as an operation on one log, or None if it cannot affect that log."""
    if call not in evidence.repeated:
        request = _unretried_request(evidence, call, log)
        if request is None:
            return None
        return _projected(call, request, UNKNOWN)

    if evidence.responses_expire:  # a retry may then run afresh, so its reply says nothing about this attempt
        return _projected(call, _retried_request(evidence, call, log), UNKNOWN)

    # If another attempt received the transaction's response, this write matters only if it ran first and produced
    # that response, which requires an identical request.
    for use in evidence.uses(call):
        if use.reply is None or is_reuse(use.reply):
            continue
        if use.request != call.request:
            return None
        claim = claims_of(use, repeated=False).get(log, NO_CLAIM)
        request = _request_with_reply(evidence, call, log, claim, use.reply, Retain.RESPONSE)
        return _projected(call, request, use.reply)

    entry = entry_of(call.command)
    written = evidence.written.get((log_of(call.command), entry.author, entry.txn_id))
    if written is not None and content(written[-1].entry) != content(entry):
        return None  # a different request wrote the transaction's entry
    return _projected(call, _retried_request(evidence, call, log), UNKNOWN)


def _unretried_request(evidence: Evidence, call: Call, log: int) -> Request | None:
    """Return the search's input for a write of unknown outcome that was never retried.

    Return None if no reply can depend on whether the write took effect.
    """
    observed = evidence.logs[log]
    command = call.command
    if evidence.is_bound_to(call, log):  # a reply shows the entry that it wrote
        _, position = evidence.bound[call]
        ids = (observed.known[position].message_id,)
        return Request(call, command, observed, NO_CLAIM, ids=ids, bound_to=position, must_append=True)

    if call.target is Target.DIRECTORY:
        # The write may have created a user whose creation no reply shows.
        matters = bool(observed.unplaced or observed.holes)
    else:
        matters = _may_explain_omission(call, observed) or _may_fill(call, observed)
    if not matters:
        return None

    if call.target is Target.CHAT:
        command = _without_unobserved_texts(command)
    return Request(call, command, observed, NO_CLAIM, ids=_possible_ids(evidence, call, log), must_append=True)


def _may_explain_omission(call: Call, observed: ObservedLog) -> bool:
    """Return whether a write may have ended a membership before its user read a chat list that omits the chat."""
    if not may_remove_member(call.command):
        return False
    return any(call.operation.call <= observed.leavers.get(user, -1) for user in users_moved_by(call.command))


def _without_unobserved_texts(command: spec.Command) -> spec.Command:
    """Return a write whose message no reply shows, with placeholders for its transaction id and text.

    This makes such writes by one author equal, so the search need not try them in every order.
    """
    info = BY_TYPE[type(command)]
    fields = {name for name, value in command._asdict().items() if isinstance(value, str)}
    fields.discard("kind")
    if info.is_listed:  # a chat list may show the text
        fields.discard(info.text)
    return command._replace(**dict.fromkeys(fields, UNOBSERVED))  # type: ignore[arg-type]


def _retried_request(evidence: Evidence, call: Call, log: int) -> Request:
    """Return the search's input for a write of unknown outcome that shares its transaction with other requests."""
    bound_to: int | None = None
    ids = _possible_ids(evidence, call, log)
    exists = evidence.may_exist(call)
    if evidence.is_bound_to(call, log) and not evidence.responses_expire:
        # A reply shows the transaction's entry, which fixes its position and id and proves that its author existed.
        _, bound_to = evidence.bound[call]
        ids = ids[:1]
        exists = (True,)

    return Request(
        call,
        call.command,
        evidence.logs[log],
        NO_CLAIM,
        ids=ids,
        actor_exists=exists,
        retain=Retain.RESPONSE if evidence.responses_expire else Retain.USE,
        bound_to=bound_to,
        must_append=all(use.reply is None for use in evidence.uses(call)),
    )


def _possible_ids(evidence: Evidence, call: Call, log: int) -> tuple[int, ...]:
    """Return the ids that the entry of a write can have; 0 stands for an unknown id."""
    if call in evidence.bound:
        key, position = evidence.bound[call]
        return (evidence.logs[key].known[position].message_id, 0)
    if call.target is Target.DIRECTORY:
        return (*sorted(evidence.logs[DIRECTORY].unplaced), 0)
    if call.target is Target.NEW_CHAT and log != DIRECTORY:
        return (log,)
    return (0,)


def _may_fill(call: Call, observed: ObservedLog) -> bool:
    """Return whether a write of unknown outcome began early enough to have written an entry that no reply shows."""
    if not observed.holes:
        return False
    reached = observed.reached(observed.holes[-1])
    return reached is None or call.operation.call <= reached.time_ns


# --- lengths -----------------------------------------------------------------------------------------------------


def length_claims(operations: Sequence[Operation]) -> dict[str, Claims]:
    """Return, by log name, the bounds that each operation puts on the log's length, for plotting in reports.

    An operation is an append if its reply or a matching entry shows that it added an entry, and otherwise an
    observation.
    """
    evidence = collect_evidence(operations)
    by_name: dict[str, Claims] = {}
    for call in evidence.calls:
        by_log = list(evidence.claims.get(call, {}).items())
        if call in evidence.bound:
            log, position = evidence.bound[call]
            by_log.append((log, Claim(position - 1, position)))

        for log, claim in by_log:
            name = "directory" if log == DIRECTORY else f"chat {log}"
            claims = by_name.setdefault(name, Claims())
            if _is_append(claim):
                claims.appends.append(Append(call.operation, claim.least, claim.least))
            else:
                most = NO_BOUND if claim.most is None else claim.most
                claims.observations.append(Observation(call.operation, claim.least, most))
    return by_name


def _is_append(claim: Claim) -> bool:
    if claim.most is None:  # it may be a stored response
        return len(claim.entries) == 1
    return claim.least == claim.most + 1

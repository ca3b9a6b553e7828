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
    changes_member,
    entry_of,
    is_rejected,
    is_reuse,
    log_name,
    log_of,
    users_moved_by,
)
from harness.chat.oracle.contradictions import Contradiction
from harness.chat.oracle.cross_log_checks import find_cross_log_contradiction
from harness.chat.oracle.evidence import Evidence, ObservedLog, collect_evidence, content
from harness.chat.oracle.history_records import Call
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
    """Return one partition per log, preceded by the earliest contradiction in a log, or failing that across logs.

    The contradiction comes first because it is decided at once and explains best. Raise ``HistoryError`` for a
    malformed operation.
    """
    evidence = collect_evidence(history)
    in_logs = filter(None, [contradiction_in(evidence, log) for log in evidence.logs])
    found = min(in_logs, key=lambda c: c.detected_ns, default=None) or find_cross_log_contradiction(evidence)
    parts = {} if found is None else contradiction_partition(found)
    return parts | {Label(log_name(log)): part for log in evidence.logs if (part := project(evidence, log))}


# --- contradictions ----------------------------------------------------------------------------------------------


def contradiction_partition(found: Contradiction) -> dict[Hashable, Sequence[Operation]]:
    return {Label(found.assertions[0].subject, True): assertion_operations(found)}


def contradiction_in(evidence: Evidence, log: int) -> Contradiction | None:
    """Return the earliest detectable contradiction in one log, or None."""
    observed = evidence.logs[log]
    rules = contradictions.nogoods(observed, evidence.scopes)
    bound = (Claimed(c, NO_CLAIM) for c in evidence.unanswered if evidence.is_bound_to(c, log))
    return contradictions.find(log, [*observed.claimed, *bound], rules, log_name(log))


def assertion_operations(found: Contradiction) -> list[Operation]:
    """Return a contradiction's operations for the checker, each with the facts that its reply implies as its input.

    An operation of unknown outcome gets the latest return time of the others, because they prove that it happened.
    """
    last = found.detected_ns
    projected = []
    for assertion in found.assertions:
        op = assertion.call.operation
        ret = last if op.ret is None else op.ret
        projected.append(Operation(op.index, op.process, op.call, ret, assertion, _output(assertion.call)))
    return sorted(projected, key=lambda op: (op.call, op.index))


# --- requests ----------------------------------------------------------------------------------------------------


def project(evidence: Evidence, log: int) -> list[Operation]:
    """Return the partition of one log: every operation that concerns it, reduced to that log."""
    observed = evidence.logs[log]
    projected = [_answered(evidence, call, log, claim) for call, claim in observed.claimed]
    unanswered = [call for call in evidence.unanswered if evidence.is_bound_to(call, log)] + evidence.logs[log].fillers
    if log == DIRECTORY:
        here = {op.index for op in projected}
        for call in evidence.calls:
            actor, exists = evidence.actors.get(call, (-1, False))
            if call.index not in here and actor in observed.unplaced:
                projected.append(_projected(call, Existence(call, actor, exists), _output(call)))
        # The directory stores the responses to repeated creations of chats.
        repeated = (call for call in evidence.unanswered if call in evidence.repeated)
        unanswered += [call for call in repeated if call.target is Target.NEW_CHAT]
    for call in sorted(unanswered, key=lambda call: (call.operation.call, call.index)):
        found = _unanswered(evidence, call, log)
        if found is not None:
            projected.append(_projected(call, *found))
    return projected


def _answered(evidence: Evidence, call: Call, log: int, claim: Claim) -> Operation:
    reply = call.reply
    assert reply is not None
    if isinstance(reply, spec.Chats) and claim.flaw is None:
        if log == DIRECTORY:
            reply = spec.Chats((), reply.as_of)
        else:  # a chat's partition has one user, the actor, so as_of is 1
            reply = spec.Chats(tuple(item for item in reply.items if item.chat_id == log), 1)
    retain = Retain.RESPONSE if call in evidence.repeated else Retain.NOTHING
    request = _request_with_reply(evidence, call, log, claim, reply, retain)
    return _projected(call, request, ByIdentity(reply) if isinstance(reply, spec.Messages) else reply)


def _request_with_reply(
    evidence: Evidence, call: Call, log: int, claim: Claim, reply: spec.Reply, retain: Retain
) -> Request:
    made = acknowledged_entry(call.command, reply)
    ids, exists = (0 if made is None else made.message_id,), (not is_rejected(reply, "unknown-user"),)
    return Request(call, call.command, evidence.logs[log], claim, ids=ids, actor_exists=exists, retain=retain)


def _projected(call: Call, input: Request | Existence, output: object) -> Operation:
    op = call.operation
    return Operation(op.index, op.process, op.call, op.ret, input, output, op.outcome)


def _output(call: Call) -> object:
    return UNKNOWN if call.reply is None else call.reply


# --- operations of unknown outcome -------------------------------------------------------------------------------


def _unanswered(evidence: Evidence, call: Call, log: int) -> tuple[Request, object] | None:
    """Return the request and known output of a write of unknown outcome, or None if it cannot affect the log."""
    if call not in evidence.repeated:
        request = _single_use(evidence, call, log)
        return None if request is None else (request, UNKNOWN)
    if not evidence.responses_expire:
        for use in evidence.uses(call):
            if use.reply is not None and not is_reuse(use.reply):  # the stored response
                if use.request != call.request:
                    return None
                claim = claims_of(use, False).get(log, NO_CLAIM)
                return _request_with_reply(evidence, call, log, claim, use.reply, Retain.RESPONSE), use.reply
        entry = entry_of(call.command)
        shown = evidence.written.get((log_of(call.command), entry.author, entry.txn_id))
        if shown is not None and content(shown[-1][1]) != content(entry):
            return None  # another use was the first
    return _repeated_use(evidence, call, log), UNKNOWN


def _single_use(evidence: Evidence, call: Call, log: int) -> Request | None:
    observed, command = evidence.logs[log], call.command
    if evidence.is_bound_to(call, log):
        position = evidence.bound[call][1]
        ids = (observed.known[position].message_id,)
        return Request(call, command, observed, NO_CLAIM, ids=ids, bound_to=position, must_append=True)
    info = BY_TYPE[type(command)]
    if info.target is Target.DIRECTORY:
        if not observed.unplaced and not observed.holes:
            return None
    else:
        affected = users_moved_by(command)
        leave_until_ns = max((observed.leavers.get(user, -1) for user in affected), default=-1)
        is_leaver = changes_member(command, False) and call.operation.call <= leave_until_ns
        if not is_leaver and not _may_fill(call, observed):
            return None
    if info.target is Target.CHAT:  # no reply shows its text, so those of one author are interchangeable
        shown = {"kind", info.text} if info.is_listed else {"kind"}
        texts = {name for name, value in command._asdict().items() if isinstance(value, str)} - shown
        command = command._replace(**dict.fromkeys(texts, UNOBSERVED))  # type: ignore[arg-type]
    return Request(call, command, observed, NO_CLAIM, ids=_possible_ids(evidence, call, log), must_append=True)


def _repeated_use(evidence: Evidence, call: Call, log: int) -> Request:
    bound_to: int | None = None
    ids, exists = _possible_ids(evidence, call, log), evidence.may_exist(call)
    if evidence.is_bound_to(call, log) and not evidence.responses_expire:
        bound_to, ids, exists = evidence.bound[call][1], ids[:1], (True,)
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
    return (log,) if call.target is Target.NEW_CHAT and log != DIRECTORY else (0,)


def _may_fill(call: Call, observed: ObservedLog) -> bool:
    """Return whether a write of unknown outcome began early enough to have written an entry that no reply shows."""
    if not observed.holes:
        return False
    reached = observed.reached(observed.holes[-1])
    return reached is None or call.operation.call <= reached[0]


# --- lengths -----------------------------------------------------------------------------------------------------


def length_claims(operations: Sequence[Operation]) -> dict[str, Claims]:
    """Return, by log name, the bounds that each operation puts on the log's length, for plotting in reports.

    An operation is an append if its reply or a matching entry shows that it added an entry, and otherwise an
    observation.
    """
    evidence = collect_evidence(operations)
    found: dict[int, Claims] = {}
    for call in evidence.calls:
        by_log = list(evidence.claims.get(call, {}).items())
        if call in evidence.bound:
            log, position = evidence.bound[call]
            by_log.append((log, Claim(position - 1, position)))
        for log, claim in by_log:
            claims = found.setdefault(log, Claims())
            may_be_stored = claim.most is None and len(claim.entries) == 1
            if may_be_stored or (claim.most is not None and claim.least == claim.most + 1):
                claims.appends.append(Append(call.operation, claim.least, claim.least))
            else:
                most = NO_BOUND if claim.most is None else claim.most
                claims.observations.append(Observation(call.operation, claim.least, most))
    return {("directory" if log == DIRECTORY else f"chat {log}"): claims for log, claims in found.items()}

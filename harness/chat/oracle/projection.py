"""Projection: one history of the whole service as one small history for each of its logs.

Theory of operation
-------------------
The logs are the directory of users and the chats. Each operation goes to those that it speaks of, with the same
interval:

* the creation of a user to the directory; every command on a chat to that chat; the creation of a chat to that chat;
* a list of chats to the directory (whose length is its ``as_of``) and to each chat of which the actor could be a
  member: listed there means "the actor is a member, and the chat is so long", not listed means "no member";
* the creation of a chat with a repeated transaction also to the directory, which keeps its first answer; refused ones
too.

An actor that gets any answer but ``unknown-user`` exists. If its creation was acknowledged, ``across`` judges this.
Users who act though no answer shows their creation must come from a ``create_user`` of unknown outcome: their
operations go to the directory as ``Existence``, which tries all ways of matching the two.

*Operations of unknown outcome* are never forced to happen, and one that would change nothing that an answer shows is
left out: the fewer there are, the fewer orders the search has to try. Which ones can matter depends on the transaction:

* Used once: the operation matters only if it left an entry: the one it is bound to, or one that fills a hole, or a
  ``leave`` beyond the last known entry (``knowledge``). Those of one author that left no trace are interchangeable:
  they get equal requests, of which the checker tries only the first.
* Used again, and some use was told the first answer: then that answer is known, and with it where the first use took
  effect. An operation that asked for something else was not the first use and changed nothing; one that asked for the
  same either was, with that answer, or changed nothing.
* Used again, and the others were told only that it is used up: then some use must have been the first, and its answer
  does not matter: an entry, or any refusal, at any time.
* Used again, and no use was told anything: as if used once, except that two uses leave no two entries.

If answers may have expired (``Knowledge.answers_expire``), the second case says nothing and all uses are tried.

*What is lost.* Linearizability is local (Herlihy and Wing 1990): for operations on one log each, the history is
linearizable exactly if every projection is. Operations on several logs, and ids, which are ordered across logs, are
judged in addition by ``across``, exactly but for the few cases named there. Whatever is lost makes the check more
permissive, never less: each projected operation says less than the recorded one, so a violation found is one.

Six further facts are not used, with the same effect. The first two are that an operation without a recorded reply
certainly happened, and the answer that one of unknown outcome would have got: the harness records neither. One
``create_chat`` of unknown outcome may be taken for the creation of several chats whose first message no answer shows. A
chat whose id no client learnt is not missed in lists of chats. That the actor of an unseen effect existed by then is
checked only if its creation had been acknowledged by the time of the call, or cannot have happened at all. And if a
repeated transaction was refused because its actor was unknown, only the earliest possible instant of its uses is
compared with the actor's creation.

*Limit.* Answers to transactions expire by log time, and a chat's partition knows only the log time that its own ids
show. So where all ids together show more than ``RETENTION_MS``, an answer may be forgotten at any later use of its
transaction, unless the ids of both entries are too close (``sequential.remembering``). The model does not cover a
history in which a transaction is used again that late, and the outcome of one of its uses is unknown or no later id
shows the time. It does cover ids that leap because a leader's clock was ahead: a leap counts as one step of log time.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import NamedTuple

from harness.chat.oracle import contradictions
from harness.chat.oracle.claims import NOTHING, Claim, claim_about
from harness.chat.oracle.commands import (
    BY_TYPE,
    DIRECTORY,
    About,
    changes_member,
    entry_of,
    is_refused,
    is_reuse,
    made_by,
    subject,
    subject_of,
)
from harness.chat.oracle.contradictions import Contradiction
from harness.chat.oracle.cross_log_checks import find_across
from harness.chat.oracle.history_records import Call, Decoder
from harness.chat.oracle.log_facts import Claimed, Evidence, Knowledge, content
from harness.chat.oracle.spec_steps import Existence, LongReply, Memory, Request
from linearizability import UNKNOWN, Operation, Outcome
from linearizability.limits import watched_like
from linearizability.log.claims import NO_BOUND, Append, Claims, Look
from spec import chat as spec

UNSEEN = "\0unseen"
"""Transaction and text of a message that no answer shows. No client of the harness uses it."""


class Label(NamedTuple):
    """The name of a partition: a log, or the operations that contradict each other about it."""

    subject: str
    is_contradiction: bool = False

    def __str__(self) -> str:
        return self.subject


def partitions(history: Sequence[Operation]) -> dict[Hashable, Sequence[Operation]]:
    """One history for each log, and before them the contradiction that the rules find, if there is one.

    It comes first because it is decided at once and explains best. Raises ``HistoryError`` for an operation that the
    chat service does not have.
    """
    knowledge = knowledge_of(history)
    parts: dict[Hashable, Sequence[Operation]] = {}
    found = find_contradiction(knowledge)
    if found is not None:
        parts[Label(found.assertions[0].subject, True)] = asserted(found)
    for log in knowledge.logs:
        operations = requests(knowledge, log)
        if operations:
            parts[Label(subject_of(log))] = operations
    return parts


def knowledge_of(history: Sequence[Operation]) -> Knowledge:
    """The knowledge in a history. A query without an answer says nothing and is left out."""
    decoder = Decoder()
    calls = [decoder.call(_as_told(op)) for op in history if op.outcome is not Outcome.FAIL]
    return Knowledge(watched_like([call for call in calls if call.reply is not None or not call.is_query], history))


def _as_told(op: Operation) -> Operation:
    """The operation with a reply exactly if its outcome is known: so every reply is a fact."""
    if (op.outcome is Outcome.OK) == (op.output is not UNKNOWN):
        return op
    return replace(op, output=UNKNOWN, outcome=Outcome.UNKNOWN)


# --- contradictions ----------------------------------------------------------------------------------------------


def find_contradiction(knowledge: Knowledge) -> Contradiction | None:
    """The contradiction that could be noticed first; one between logs only if each log by itself has none."""
    found = [one for log in knowledge.logs if (one := contradiction_in(knowledge, log)) is not None]
    if found:
        return min(found, key=lambda c: c.noticed_ns)
    return find_across(knowledge)


def contradiction_in(knowledge: Knowledge, log: int) -> Contradiction | None:
    """The contradiction in one log that could be noticed first; None if there is none."""
    evidence = knowledge.logs[log]
    rules = contradictions.nogoods(evidence, knowledge.scopes, knowledge.fillers[log], knowledge.answers_expire)
    bound = (Claimed(c, NOTHING) for c in knowledge.unanswered if knowledge.is_bound_to(c, log))
    return contradictions.find(log, [*evidence.claimed, *bound], rules, subject_of(log))


def asserted(found: Contradiction) -> list[Operation]:
    """The operations of a contradiction, with their assertions as inputs.

    The others show that one of unknown outcome has happened: it gets the last of their returns.
    """
    operations = [assertion.call.operation for assertion in found.assertions]
    last = max(op.call if op.ret is None else op.ret for op in operations)
    projected = [
        Operation(op.index, op.process, op.call, last if op.ret is None else op.ret, assertion, _told(assertion.call))
        for op, assertion in zip(operations, found.assertions, strict=True)
    ]
    return sorted(projected, key=lambda op: (op.call, op.index))


# --- requests ----------------------------------------------------------------------------------------------------


def requests(knowledge: Knowledge, log: int) -> list[Operation]:
    """The history of one log: every operation that concerns it, reduced to the part about this log."""
    evidence = knowledge.logs[log]
    projected = [_answered(knowledge, call, log, claim) for call, claim in evidence.claimed]
    near = [call for call in knowledge.unanswered if knowledge.is_bound_to(call, log)] + knowledge.fillers[log]
    if log == DIRECTORY:
        here = {op.index for op in projected}
        for call in knowledge.calls:
            actor, exists = knowledge.existing.get(call.index, (-1, False))
            if call.index not in here and actor in evidence.unplaced:
                projected.append(_rewritten(call, Existence(call, actor, exists), _told(call)))
        # The directory keeps the first answers to the creation of a chat, if they are asked for again.
        repeated = (call for call in knowledge.unanswered if call.index in knowledge.repeated)
        near += [call for call in repeated if BY_TYPE[type(call.command)].about is About.NEW_CHAT]
    for call in sorted(near, key=lambda call: (call.operation.call, call.index)):
        found = _unanswered(knowledge, call, log)
        if found is not None:
            projected.append(_rewritten(call, *found))
    return projected


def _answered(knowledge: Knowledge, call: Call, log: int, claim: Claim) -> Operation:
    reply = call.reply
    assert reply is not None
    if isinstance(reply, spec.Chats) and claim.flaw is None:
        if log == DIRECTORY:
            reply = spec.Chats((), reply.as_of)
        else:  # the state of a chat's partition has one user, the actor: as_of is 1
            reply = spec.Chats(tuple(item for item in reply.items if item.chat_id == log), 1)
    memory = Memory.ANSWER if call.index in knowledge.repeated else Memory.NOTHING
    request = _with_answer(knowledge, call, log, claim, reply, memory)
    return _rewritten(call, request, LongReply(reply) if isinstance(reply, spec.Messages) else reply)


def _with_answer(
    knowledge: Knowledge, call: Call, log: int, claim: Claim, reply: spec.Reply, memory: Memory
) -> Request:
    made = made_by(call.command, reply)
    return Request(
        call,
        call.command,
        knowledge.logs[log],
        claim,
        ids=(0 if made is None else made.message_id,),
        actor_exists=(not is_refused(reply, "unknown-user"),),
        memory=memory,
    )


def _rewritten(call: Call, input: Request | Existence, output: object) -> Operation:
    op = call.operation
    return Operation(op.index, op.process, op.call, op.ret, input, output, op.outcome)


def _told(call: Call) -> object:
    return UNKNOWN if call.reply is None else call.reply


# --- operations of unknown outcome -------------------------------------------------------------------------------


def _unanswered(knowledge: Knowledge, call: Call, log: int) -> tuple[Request, object] | None:
    """The request of such an operation to a log, and its reply as far as that is known; None if it cannot matter."""
    if call.index not in knowledge.repeated:
        request = _used_once(knowledge, call, log)
        return None if request is None else (request, UNKNOWN)
    if not knowledge.answers_expire:
        for use in knowledge.uses(call):
            if use.reply is not None and not is_reuse(
                use.reply
            ):  # the first answer: all that got it were told the same
                if use.command != call.command:
                    return None
                claim = claim_about(use, log, False)
                return _with_answer(knowledge, call, log, claim, use.reply, Memory.ANSWER), use.reply
        left = entry_of(call.command)
        shown = knowledge.left_by.get((subject(call.command), left.author, left.txn_id))
        if shown is not None and content(shown[-1][1]) != content(left):
            return None  # another use was the first
    return _used_again(knowledge, call, log), UNKNOWN


def _used_once(knowledge: Knowledge, call: Call, log: int) -> Request | None:
    evidence, command = knowledge.logs[log], call.command
    if knowledge.is_bound_to(call, log):
        position = knowledge.bound[call.index][1]
        ids = (evidence.known[position].message_id,)
        return Request(call, command, evidence, NOTHING, ids=ids, only=position, must_append=True)
    kind = BY_TYPE[type(command)]
    if kind.about is About.DIRECTORY:
        if not evidence.unplaced and not evidence.holes:
            return None
    else:
        left_until_ns = max((evidence.leavers.get(user, -1) for user in spec.moved_by(entry_of(command))), default=-1)
        is_leaver = changes_member(command, False) and call.operation.call <= left_until_ns
        if not is_leaver and not _may_fill(call, evidence):
            return None
    if kind.about is About.CHAT:  # no answer shows its text: those of one author are interchangeable
        shown = {"kind", kind.text} if kind.is_listed else {"kind"}
        words = {name for name, value in command._asdict().items() if isinstance(value, str)} - shown
        command = command._replace(**dict.fromkeys(words, UNSEEN))  # type: ignore[arg-type]
    return Request(call, command, evidence, NOTHING, ids=_possible_ids(knowledge, call, log), must_append=True)


def _used_again(knowledge: Knowledge, call: Call, log: int) -> Request:
    only: int | None = None
    ids, exists = _possible_ids(knowledge, call, log), knowledge.may_exist(call)
    if knowledge.is_bound_to(call, log) and not knowledge.answers_expire:
        only, ids, exists = knowledge.bound[call.index][1], ids[:1], (True,)
    return Request(
        call,
        call.command,
        knowledge.logs[log],
        NOTHING,
        ids=ids,
        actor_exists=exists,
        memory=Memory.ANSWER if knowledge.answers_expire else Memory.USE,
        only=only,
        must_append=all(use.reply is None for use in knowledge.uses(call)),
    )


def _possible_ids(knowledge: Knowledge, call: Call, log: int) -> tuple[int, ...]:
    """The ids that an entry of this operation may have; 0 for one that is unknown."""
    if call.index in knowledge.bound:
        of, position = knowledge.bound[call.index]
        return (knowledge.logs[of].known[position].message_id, 0)
    about = BY_TYPE[type(call.command)].about
    if about is About.DIRECTORY:
        return (*sorted(knowledge.logs[DIRECTORY].unplaced), 0)
    return (log,) if about is About.NEW_CHAT and log != DIRECTORY else (0,)


def _may_fill(call: Call, evidence: Evidence) -> bool:
    """Whether an operation that left no trace was called before the last hole was certainly filled."""
    if not evidence.holes:
        return False
    reached = evidence.reached(evidence.holes[-1])
    return reached is None or call.operation.call <= reached[0]


# --- lengths -----------------------------------------------------------------------------------------------------


def logs_of(operations: Sequence[Operation]) -> dict[str, Claims]:
    """The claims of all answers about the length of each log, by the log's name, in the types of
    ``linearizability.log``; reports draw them.

    An operation whose window ends one higher than it began added the entry there; any other looked, and met a length in
    its window. An operation of unknown outcome whose entry is shown added that entry.
    """
    knowledge = knowledge_of(operations)
    found: dict[int, Claims] = {}
    for call in knowledge.calls:
        said = list(knowledge.claims.get(call.index, ()))
        if call.index in knowledge.bound:
            log, position = knowledge.bound[call.index]
            said.append((log, Claim(position - 1, position)))
        for log, claim in said:
            claims = found.setdefault(log, Claims())
            is_answer_of_all = claim.most is None and len(claim.shows) == 1
            if is_answer_of_all or (claim.most is not None and claim.least == claim.most + 1):
                claims.appends.append(Append(call.operation, claim.least, claim.least))
            else:
                most = NO_BOUND if claim.most is None else claim.most
                claims.looks.append(Look(call.operation, claim.least, most))
    return {("directory" if log == DIRECTORY else f"chat {log}"): claims for log, claims in found.items()}

"""Finds replies that conflict in any append-only log, to name and count the violations of a history.

The replay says that a history is invalid, but one wrong id can stop it at an innocent call. These comparisons of two
or three replies say what a reader wants to know: that a write was lost, a message duplicated, or a read stale.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from linearizability.limits import ticking
from telegraft.harness.chat.oracle.commands import BY_TYPE, CLOSED, NEW_ID, Scope, is_reuse, log_name, log_of
from telegraft.harness.chat.oracle.evidence import Evidence, Sighting, is_beyond_retention, reports_whole_length
from telegraft.harness.chat.oracle.history_records import Call
from telegraft.harness.chat.oracle.wording import Anomaly, describe_order, describe_reply, entry_name, name_call
from telegraft.spec import chat as spec


def conflicts_of(evidence: Evidence) -> list[Anomaly]:
    """Return the conflicts among the replies, the one to report first."""
    replaced = _replaced_entries(evidence)

    # One lost write can also make a retry's reply differ, and the ids fall. Only the most direct conflicts count.
    contents = [*replaced.values(), *_repeated_entries(evidence, set(replaced))]
    if not contents:
        contents = list(_wrong_transactions(evidence))
    if not contents:
        contents = list(_falling_ids(evidence))

    groups = (
        list(_impossible_replies(evidence)),
        contents,
        list(_shrinking_logs(evidence, set(replaced))),
    )
    found = [conflict for group in groups for conflict in sorted(group, key=_end_ns)]
    return found or sorted(_conflicts_across_logs(evidence), key=_end_ns)


def _end_ns(conflict: Anomaly) -> int:
    return max(call.end_ns for call in conflict.calls)


def _is_append(call: Call) -> bool:
    return type(call.reply) in NEW_ID or not (call.is_query or call.is_answered)


def _impossible_replies(evidence: Evidence) -> Iterator[Anomaly]:
    for call in ticking(evidence.calls, evidence.tick):
        reply = call.reply
        info = BY_TYPE[type(call.command)]
        if isinstance(reply, spec.Rejected):
            is_possible = reply.reason in (*info.rejections, CLOSED)
        else:
            is_possible = type(reply) in info.replies and (type(reply) is not spec.Posted or reply.seq == reply.as_of)
        if call.is_answered and not is_possible:
            text = f"{info.name} never gets the reply '{describe_reply(reply)}'"
            anomaly = "wrong-rejection" if isinstance(reply, spec.Rejected) else "impossible-reply"
            yield Anomaly.of(anomaly, log_of(call.command), text, call)


# --- contents --------------------------------------------------------------------------------------------------


def _replaced_entries(evidence: Evidence) -> dict[tuple[int, int], Anomaly]:
    """Return a conflict for each position that has two entries."""
    found: dict[tuple[int, int], Anomaly] = {}
    for other in ticking(evidence.sightings, evidence.tick):
        first = evidence.by_position[other.log].get(other.seq, other)
        if first is not other:
            anomaly = "lost-write" if _is_append(first.call) else "diverged"
            text = f"{entry_name(other.log, other.seq)} is both {_identify(first)} and {_identify(other)}"
            found.setdefault((other.log, other.seq), Anomaly.of(anomaly, other.log, text, first.call, other.call))
    return found


def _identify(entry: Sighting) -> str:
    transaction = f" of transaction {entry.scope[-1]!r}" if entry.scope else ""
    return f"id {entry.entry_id}{transaction}"


def _repeated_entries(evidence: Evidence, replaced: set[tuple[int, int]]) -> Iterator[Anomaly]:
    """Yield a conflict for each further use of a transaction or of an id, unless a replaced entry is the cause."""
    by_scope: dict[Scope | None, Sighting] = {}
    for entry in ticking(sorted(evidence.sightings, key=lambda entry: entry.entry_id), evidence.tick):
        place = (entry.log, entry.seq)
        if place in replaced:
            continue

        first = by_scope.setdefault(entry.scope, entry)
        twin = evidence.by_id[entry.entry_id]
        if entry.scope and (first.log, first.seq) != place:
            if _may_have_expired(evidence, first, entry):
                by_scope[entry.scope] = entry
                continue
            text = f"transaction {entry.scope[-1]!r} was applied twice, as {_both(first, entry)}"
            yield Anomaly.of("duplicate", entry.log, text, first.call, entry.call)
        elif (twin.log, twin.seq) != place and (twin.log, twin.seq) not in replaced:
            text = f"id {entry.entry_id} was assigned twice, as {_both(twin, entry)}"
            yield Anomaly.of("duplicate-id", entry.log, text, twin.call, entry.call)


def _both(first: Sighting, second: Sighting) -> str:
    where = f" of {log_name(first.log)}" if first.log != second.log else ""
    return f"{entry_name(first.log, first.seq)}{where} and as {entry_name(second.log, second.seq)}"


def _may_have_expired(evidence: Evidence, first: Sighting, second: Sighting) -> bool:
    calls = evidence.transactions.get(first.scope or (), ())
    is_late = is_beyond_retention(first.entry_id >> spec.TIME_SHIFT, second.entry_id)
    return is_late and len(calls) > 1 and evidence.may_expire(calls)


def _falling_ids(evidence: Evidence) -> Iterator[Anomaly]:
    for log, entries in evidence.by_position.items():
        for earlier, later in pairwise(entries[seq] for seq in sorted(entries)):
            if later.entry_id < earlier.entry_id:
                text = f"{entry_name(log, later.seq)} has a lower id than {entry_name(log, earlier.seq)}"
                yield Anomaly.of("ids-out-of-order", log, text, earlier.call, later.call)


def _response(call: Call) -> object:
    """Return a reply without a length that may have been hidden."""
    assert call.reply is not None
    return call.reply if reports_whole_length(call) else call.reply._replace(as_of=0)


def _wrong_transactions(evidence: Evidence) -> Iterator[Anomaly]:
    """Yield the transactions whose replies differ from each other, or from what a read shows."""
    for scope, calls in ticking(list(evidence.transactions.items()), evidence.tick):
        answered = [call for call in calls if call.is_answered and not is_reuse(call.reply)]
        other = next((call for call in answered[1:] if _response(call) != _response(answered[0])), None)
        if other is not None and not evidence.may_expire(calls):
            text = f"transaction {scope[-1]!r} got two different responses"
            yield Anomaly.of("answer-changed", log_of(other.command), text, answered[0], other)

    for entry in ticking(evidence.sightings, evidence.tick):
        if entry.message is None or entry.scope is None:
            continue

        shown = f"{entry_name(entry.log, entry.seq)}, of transaction {entry.scope[-1]!r},"
        calls = evidence.transactions.get(entry.scope, [])
        if not calls:
            yield Anomaly.of("phantom-message", entry.log, f"{shown} was requested by no client", entry.call)
        elif all(call.is_answered and call.is_no_op for call in calls):
            text = f"{shown} exists although its reply was '{describe_reply(calls[0].reply)}'"
            yield Anomaly.of("refused-yet-done", entry.log, text, calls[0], entry.call)


# --- order -----------------------------------------------------------------------------------------------------


class _Span(NamedTuple):
    """A call had seen a count of ``least`` when it returned, and the count was at most ``most`` at ``began_ns``.

    A read of 3 messages has 3 for both. A write that became message 3 has a ``least`` of 3, and a ``most`` of 2.
    """

    call: Call
    began_ns: int
    least: int
    most: float


def _inversions(spans: Sequence[_Span]) -> Iterator[tuple[_Span, _Span]]:
    """Yield pairs in which the first call returned before the second began, but saw more."""
    returned = sorted((span for span in spans if span.call.is_certain), key=lambda span: -span.call.end_ns)
    highest = None
    for later in sorted(spans, key=lambda span: span.began_ns):
        while returned and returned[-1].call.end_ns < later.began_ns:
            span = returned.pop()
            if highest is None or (span.least, _is_append(span.call)) > (highest.least, _is_append(highest.call)):
                highest = span
        if highest is not None and highest.least > later.most:
            yield highest, later


def _spans(evidence: Evidence) -> Iterator[tuple[int, _Span]]:
    """Yield each log with the lengths that a call saw in it. An append saw its log both without and with its entry."""
    for call, lengths in ticking(list(evidence.lengths.items()), evidence.tick):
        began_ns = evidence.first_call(call).operation.call
        for log, length in lengths:
            most = length - 1 if _is_append(call) else length
            yield log, _Span(call, began_ns, length, most if reports_whole_length(call) else math.inf)

    for entry in evidence.sightings:
        calls = evidence.transactions.get(entry.scope or (), [])
        if entry.message is not None and calls and calls[0].is_lost:
            yield entry.log, _Span(calls[0], calls[0].operation.call, entry.seq, entry.seq - 1)
        for call in calls:
            if is_reuse(call.reply) and not evidence.may_expire(calls):  # so the entry existed
                yield entry.log, _Span(call, call.operation.call, entry.seq, math.inf)


def _shrinking_logs(evidence: Evidence, replaced: set[tuple[int, int]]) -> Iterator[Anomaly]:
    """Yield each call that saw a shorter log than an earlier one, unless a replaced entry is the cause."""
    by_log = defaultdict(list)
    for log, span in _spans(evidence):
        if (log, span.least) not in replaced:
            by_log[log].append(span)

    blamed = set()
    for log, spans in by_log.items():
        evidence.tick()
        for earlier, later in _inversions(spans):
            if later.call not in blamed:
                blamed.add(later.call)
                yield _order_anomaly(evidence, log, earlier, later)


def _order_anomaly(evidence: Evidence, log: int, earlier: _Span, later: _Span) -> Anomaly:
    # An acknowledgment of the first missed entry is the clearer witness.
    missed = evidence.by_position[log].get(int(later.most) + 1)
    if not _is_append(earlier.call) and missed and _is_append(missed.call) and missed.call.end_ns < later.began_ns:
        earlier = earlier._replace(call=missed.call, least=missed.seq)

    entry = entry_name(log, earlier.least)
    if _is_append(earlier.call):
        anomaly = "order-inverted" if _is_append(later.call) else "stale-read"
        first = f"({entry}) was acknowledged"
    else:
        anomaly = "read-from-the-future" if _is_append(later.call) else "time-travel"
        first = f"had seen {entry} when it returned"

    seen = entry_name(log, later.least)
    if _is_append(later.call):
        text = describe_order(earlier.call, first, later.call, f"became {seen}", "later")
    else:
        text = describe_order(earlier.call, first, later.call, f"saw only up to {seen}", "stale")
    return Anomaly(anomaly, log, text, (earlier.call, later.call))


def _conflicts_across_logs(evidence: Evidence) -> Iterator[Anomaly]:
    """Yield the calls that contradict the order of the ids, which all logs share.

    A read of one chat sees id 40 and returns. A later read of another chat misses id 30. Each chat alone has a valid
    order, but id 30 existed before id 40.
    """
    newest: dict[Call, Sighting] = {}  # the last entry that a call saw
    missed: dict[Call, Sighting] = {}  # the first that it did not
    for log, (call, _, least, most) in _spans(evidence):
        entries = evidence.by_position[log]
        if (seen := entries.get(least)) and seen.entry_id >= newest.get(call, seen).entry_id:
            newest[call] = seen
        unseen = None if most == math.inf else entries.get(int(most) + 1)
        if unseen and unseen.entry_id <= missed.get(call, unseen).entry_id:
            missed[call] = unseen

    # These spans count in ids instead of positions, so that calls on different logs can be compared.
    spans = []
    for call in dict.fromkeys([*newest, *missed]):
        least = newest[call].entry_id if call in newest else 0
        most = missed[call].entry_id - 1 if call in missed else math.inf
        spans.append(_Span(call, evidence.first_call(call).operation.call, least, most))
        if call.is_query and least > most:
            text = f"{name_call(call)} saw {_locate(newest[call])}, but not the older {_locate(missed[call])}"
            yield Anomaly.of("torn-read", missed[call].log, text, newest[call].call, missed[call].call, call)

    for earlier, later in _inversions(spans):
        newer = newest[earlier.call]
        older = missed[later.call]
        text = f"{_locate(newer)} existed before {_locate(older)}, which has a lower id"
        yield Anomaly.of("order-across-chats", older.log, text, earlier.call, later.call, newer.call, older.call)


def _locate(entry: Sighting) -> str:
    return f"{entry_name(entry.log, entry.seq)} of {log_name(entry.log)}"

"""Checks that somebody polled every committed message of a ``kafka`` history.

The polls of a failed operation are rolled back, so they deliver nothing.

Consumers may lag, so the last messages of a key are due only in a final poll: the last poll of a consumer that was
assigned every key after all sends were acknowledged. In a history without assignments, the poll itself must begin that
late.

A message of unknown outcome is due only in a final poll that began after its commit was seen.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from linearizability.history import FAIL, OK, Operation, Process
from linearizability.limits import ticking
from linearizability.models.kafka.anomalies import LOST, UNSEEN, describe_caller, describe_message
from linearizability.models.kafka.logs import Logs
from linearizability.models.kafka.operations import ASSIGN, WITH_STEPS, Call, Entry, MessageId


class Delivery(NamedTuple):
    committed: Sequence[Entry]
    polled: int
    unconfirmed: Sequence[Entry] = ()  # committed messages that nobody polled, but that no poll had to return either
    began_final_polls: bool = False  # whether a client set out to poll one of those
    late_poll: Operation | None = None  # one for the key of such a message, after the last send to that key


def check_delivery(logs: Logs) -> Delivery:
    delivered: dict[MessageId, Entry] = {}
    rolled_back: dict[MessageId, Entry] = {}
    for call in logs.calls:
        logs.tick()  # a poll may be long
        first_polls = rolled_back if call.op.outcome is FAIL else delivered
        for entry in call.polled:
            first_polls.setdefault(entry.id, entry)

    committed = [send for call in logs.calls if logs.is_committed(call.op) for send in call.sent]
    missing = [send for send in committed if send.id not in delivered]
    if not missing:
        return Delivery(committed, len(delivered))

    later_polls = _later_polls(logs, committed, delivered)
    final_polls = _FinalPolls(logs, [send for send in committed if send.op.outcome is OK])
    unconfirmed = []
    for send in ticking(missing, logs.tick):
        readers = "only failed operations" if send.id in rolled_back else "nobody"
        sent = f"{describe_caller(send.op)} sent {describe_message(send)}, which {readers} polled"
        if later := later_polls.get(send.id):
            what = f"offset {later.offset}" if _is_below(send, later) else f"the later {describe_message(later)}"
            logs.report_committed(LOST, f"{sent}, although {describe_caller(later.op)} polled {what}", (send, later))
        elif final := final_polls.missed_by(send):
            sentence = f"{sent}, although a final poll ({describe_caller(final)}) found no more"
            logs.report_committed(UNSEEN, sentence, [send], final)
        else:
            unconfirmed.append(send)

    began_final_polls = any(map(final_polls.began_for, unconfirmed))
    return Delivery(committed, len(delivered), unconfirmed, began_final_polls, _late_poll(logs, committed, unconfirmed))


def _late_poll(logs: Logs, committed: Sequence[Entry], unconfirmed: Sequence[Entry]) -> Operation | None:
    """Find an answered poll of a key that lacks an acknowledged message, which began after the key's last send."""
    last_acks = {send.key: -math.inf for send in unconfirmed if send.op.outcome is OK}
    for send in committed:
        if send.key in last_acks and send.op.outcome is OK:
            last_acks[send.key] = max(last_acks[send.key], send.op.ret or 0)

    def earliest(keys: Iterable[str]) -> float:
        return min((last_acks.get(key, math.inf) for key in keys), default=math.inf)

    # A poll asks for the keys that its client was given last, and for those that it has received since. In a history
    # without assignments, it asks for all.
    has_assignments = any(call.keys is not None for call in logs.calls)
    due_by_default = math.inf if has_assignments else earliest(last_acks)
    due: dict[Process, float] = {}
    for call in ticking(logs.calls, logs.tick):
        op = call.op
        if call.keys is not None and op.outcome is not FAIL:
            due[op.process] = earliest(call.keys)
        elif call.has_polled and op.outcome is OK:
            due[op.process] = min(due.get(op.process, due_by_default), earliest(entry.key for entry in call.polled))
            if op.call > due[op.process]:
                return op
    return None


def _later_polls(
    logs: Logs, committed: Sequence[Entry], delivered: Mapping[MessageId, Entry]
) -> dict[MessageId, Entry]:
    """Find, for messages that were not delivered, a poll of a later message of their key."""
    highest: dict[str, Entry] = {}
    for entry in map(logs.with_offset, ticking(list(delivered.values()), logs.tick)):
        if entry.offset is not None and _is_below(highest.setdefault(entry.key, entry), entry):
            highest[entry.key] = entry

    later_polls = {}
    next_delivered: dict[tuple[Process, str], Entry] = {}
    for send in map(logs.with_offset, ticking(committed[::-1], logs.tick)):
        producer = send.op.process, send.key
        if send.id in delivered:
            next_delivered[producer] = send
        elif send.key in highest and _is_below(send, highest[send.key]):
            later_polls[send.id] = highest[send.key]
        elif send.offset is None and producer in next_delivered:
            # The producer's order stands in for the offset. A send of unknown outcome may follow its next operation.
            successor = next_delivered[producer]
            if send.op.outcome is OK or send.op is successor.op:
                later_polls[send.id] = delivered[successor.id]
    return later_polls


class _FinalPoll(NamedTuple):
    op: Operation
    assignment: Call | None  # None in a history without assignments
    returned_keys: set[str]


class _FinalPolls:
    def __init__(self, logs: Logs, acknowledged: Sequence[Entry]) -> None:
        self._logs = logs
        last_ack = max((send.op.ret or 0 for send in acknowledged), default=-math.inf)
        closing = [call for call in logs.calls if call.op.call > last_ack]
        every_key = {send.key for send in acknowledged}

        # Maelstrom 0.2.3 records its final polls without results, and requires nothing of them.
        has_results = not any(map(_lacks_result, closing))
        self._attempts = [call for call in closing if has_results and _assigns(call, every_key)]

        has_assignments = any(call.keys is not None for call in logs.calls)
        assignments: dict[Process, Call] = {}
        self._polls: dict[Process, _FinalPoll] = {}
        for call in ticking(closing, logs.tick):
            op = call.op
            if op.outcome is OK and _assigns(call, every_key):
                assignments[op.process] = call
            elif call.keys is not None and op.outcome is not FAIL:
                assignments.pop(op.process, None)
            elif call.has_polled and (op.process in assignments or not has_assignments):
                returned_keys = {entry.key for entry in call.polled}
                self._polls[op.process] = _FinalPoll(op, assignments.get(op.process), returned_keys)

    def missed_by(self, send: Entry) -> Operation | None:
        """Find a final poll that was due to return a message, but had nothing for its key."""
        # A transaction of unknown outcome may have committed as late as the poll that proves it.
        proof = self._logs.commit_proofs.get(send.op.index)
        for poll in self._polls.values():
            is_assigned = poll.assignment is None or _asks_for(poll.assignment, send)
            is_after_commit = proof is None or proof.op.precedes(poll.op)
            if is_assigned and is_after_commit and send.key not in poll.returned_keys:
                return poll.op
        return None

    def began_for(self, send: Entry) -> bool:
        self._logs.tick()
        return any(_asks_for(assignment, send) for assignment in self._attempts)


def _asks_for(assignment: Call, send: Entry) -> bool:
    return assignment.op.call > send.op.call and _assigns(assignment, {send.key})


def _assigns(call: Call, keys: set[str]) -> bool:
    """Return whether a call asks for all ``keys``. A subscription gives a consumer only some of its keys."""
    return call.op.input[0] == ASSIGN and call.keys is not None and call.keys >= keys


def _lacks_result(call: Call) -> bool:
    return call.op.outcome is OK and call.op.input[0] in WITH_STEPS and not call.sent and not call.has_polled


def _is_below(one: Entry, other: Entry) -> bool:
    return one.offset is not None and other.offset is not None and one.offset < other.offset

"""Reconstructs the logs of a ``kafka`` history, and checks that its sends and polls agree on them.

Each message is sent to its key once, which identifies the send behind every polled message.

A poll returns only committed messages, even if its own transaction aborts later. So every recorded poll is evidence,
and one polled message proves that a transaction of unknown outcome committed, with all its sends.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import TypeAlias

from linearizability.history import FAIL, OK, HistoryError, Operation
from linearizability.limits import ticking
from linearizability.message import Text, sentences
from linearizability.models.kafka.anomalies import (
    ABORTED_READ,
    CIRCULAR_READS,
    DUPLICATE,
    INCONSISTENT_OFFSET,
    PHANTOM,
    PRECOMMITTED_READ,
    Anomalies,
    describe_caller,
    describe_message,
    describe_poll,
)
from linearizability.models.kafka.operations import Call, Entry, MessageId
from linearizability.verdict import Dependency

PolledFrom: TypeAlias = dict[int, dict[int, Entry]]
"""By the index of an operation and then of a sender: the first of its messages that the operation polled."""


class Logs:
    """What the ``calls``, in the order in which they began, show of each key's log."""

    def __init__(self, calls: Sequence[Call], tick: Callable[[], None]) -> None:
        self.calls = calls
        self.tick = tick
        self.anomalies = Anomalies()
        self.sends: dict[MessageId, Entry] = {}
        self.commit_proofs: dict[int, Entry] = {}  # by sender of unknown outcome: the earliest poll of a message of it
        self.by_offset: dict[str, dict[int, Entry]] = defaultdict(dict)
        self._by_message: dict[MessageId, Entry] = {}  # the first entry that has the message's offset

        self._index_sends()
        self._check_origins()
        self._check_offsets()
        self._check_read_cycles()

    def is_committed(self, op: Operation) -> bool:
        return op.outcome is OK or op.index in self.commit_proofs

    def with_offset(self, entry: Entry) -> Entry:
        """Fill in a missing offset if another operation shows it."""
        if entry.offset is not None:
            return entry
        known = self._by_message.get(entry.id)
        return entry if known is None else entry._replace(offset=known.offset)

    def report_committed(self, anomaly: str, sentence: Text, entries: Sequence[Entry], *others: Operation) -> None:
        """Report an anomaly that rests on ``entries``, with the proof that each sender of unknown outcome committed."""
        operations = [*(entry.op for entry in entries), *others]
        senders = {entry.op.index for entry in entries if self.sends.get(entry.id) is entry}
        for index in sorted(senders):
            if proof := self.commit_proofs.get(index):
                remark = f"Operation {index} has an unknown outcome, but it committed: {describe_poll(proof)}"
                sentence = sentences(sentence, remark)
                operations.append(proof.op)
        self.anomalies.report(anomaly, sentence, operations)

    def _index_sends(self) -> None:
        for call in ticking(self.calls, self.tick):
            for entry in call.sent:
                first = self.sends.setdefault(entry.id, entry)
                if first is entry or entry.op.outcome is FAIL:
                    continue
                if first.op.outcome is not FAIL:
                    message = describe_message(entry)
                    raise HistoryError.by(
                        entry.op.index,
                        f"sends {message}, as operation {first.op.index} did",
                        advice="Send each message to a key only once, so that a poll shows which send it saw",
                    )
                self.sends[entry.id] = entry  # a retry of a send that had no effect

    def _check_origins(self) -> None:
        """Check that each polled message comes from another operation, which began in time and did not fail.

        Collect the ``commit_proofs``.
        """
        seen: set[MessageId] = set()
        for call in self.calls:
            self.tick()
            for entry in call.polled:
                message = entry.id
                is_first = message not in seen
                seen.add(message)

                send = self.sends.get(message)
                if send is None:
                    if is_first:
                        self.anomalies.report(PHANTOM, f"{describe_poll(entry)}, which was never sent", [entry.op])
                elif send.op is entry.op:
                    self.anomalies.report(
                        PRECOMMITTED_READ, f"{describe_poll(entry)}, which it had not yet committed", [entry.op]
                    )
                elif send.op.outcome is FAIL:
                    if is_first:
                        sentence = f"{describe_poll(entry)}, but its send ({describe_caller(send.op)}) failed"
                        self.anomalies.report(ABORTED_READ, sentence, (send.op, entry.op))
                elif entry.op.precedes(send.op):
                    sentence = f"{describe_poll(entry)}, but its send ({describe_caller(send.op)}) began later"
                    self.anomalies.report(PHANTOM, sentence, (send.op, entry.op))
                elif send.op.outcome is not OK:
                    earlier = self.commit_proofs.get(send.op.index, entry)
                    self.commit_proofs[send.op.index] = min(earlier, entry, key=_returned)

    def _check_offsets(self) -> None:
        """Check that an offset has one message, and a message one offset."""
        seen: set[tuple[str, int, Hashable]] = set()
        for call in self.calls:
            self.tick()  # a poll may be long
            sent = call.sent if self.is_committed(call.op) else ()  # an aborted send's offset may be used again
            for entry in (*sent, *call.polled):
                if entry.offset is None or (entry.key, entry.offset, entry.message) in seen:
                    continue
                seen.add((entry.key, entry.offset, entry.message))
                at_offset = self.by_offset[entry.key].setdefault(entry.offset, entry)
                of_message = self._by_message.setdefault(entry.id, entry)
                for anomaly, other in ((INCONSISTENT_OFFSET, at_offset), (DUPLICATE, of_message)):
                    if other is not entry:
                        sentence = f"{_claim(other)}, but {_claim(entry)}"
                        self.report_committed(anomaly, sentence, (other, entry))

    def _check_read_cycles(self) -> None:
        """Check that no transactions polled each other's messages in a circle, which real time may close."""
        if not any(call.sent and call.polled for call in self.calls):
            return
        polled_from: PolledFrom = {}
        for call in self.calls:
            self.tick()
            sources = polled_from[call.op.index] = {}
            for entry in call.polled:
                send = self.sends.get(entry.id)
                if send is not None and send.op is not call.op:
                    sources.setdefault(send.op.index, entry)

        try:
            order = list(TopologicalSorter(polled_from).static_order())
        except CycleError as error:
            circle = error.args[1]
            readers = [polled_from[target][source].op for source, target in pairwise(circle)]
            sentence = f"{len(readers):,} transactions polled each other's messages before they could commit"
            self.anomalies.report(CIRCULAR_READS, sentence, readers, _read_edges(circle, polled_from))
        else:
            self._check_early_reads(order, polled_from)

    def _check_early_reads(self, order: Sequence[int], polled_from: PolledFrom) -> None:
        """Check that nobody polled a transaction's message before a send began that the transaction had polled.

        ``order`` has the index of each operation after those whose messages it polled.
        """
        operations = {call.op.index: call.op for call in self.calls}
        latest: dict[int, Operation] = {}  # the last to begin of an operation and of all that it depends on
        through: dict[int, int] = {}  # the sender by which it depends on that one
        for index in ticking(order, self.tick):
            reader = operations[index]
            latest[index] = reader
            for source in polled_from[index]:
                is_phantom = reader.precedes(operations[source])
                if not is_phantom and latest[source].call > latest[index].call:
                    latest[index] = latest[source]
                    through[index] = source

            origin = latest[index]
            if reader.precedes(origin):
                chain = [index]
                while chain[-1] != origin.index:
                    chain.append(through[chain[-1]])
                too_early = f"{describe_caller(reader)} returned before {describe_caller(origin)} began"
                closing_edge = Dependency(index, origin.index, "realtime", too_early)
                sentence = f"{too_early}, but polled a message whose transaction depends on that send"
                edges = (*_read_edges(chain[::-1], polled_from), closing_edge)
                self.anomalies.report(CIRCULAR_READS, sentence, [operations[each] for each in chain], edges)
                return


def _read_edges(chain: Sequence[int], polled_from: PolledFrom) -> tuple[Dependency, ...]:
    """Return the edges between operations of which each polled a message of the one before."""
    return tuple(
        Dependency(source, target, "wr", f"{describe_poll(polled_from[target][source])}, which operation {source} sent")
        for source, target in pairwise(chain)
    )


def _returned(entry: Entry) -> float:
    return math.inf if entry.op.ret is None else entry.op.ret


def _claim(entry: Entry) -> str:
    return f"{describe_caller(entry.op)} has {describe_message(entry)}"

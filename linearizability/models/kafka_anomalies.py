"""Finds the anomalies of the model ``kafka``, in the classes of Jepsen's test of that name.

Offsets may have gaps, so a consumer has skipped a message only if a send or another poll shows one in between. Each
message is sent to its key once, which identifies the send behind every polled message.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import TypeAlias

from linearizability.history import FAIL, OK, HistoryError, Operation, Process, by_call
from linearizability.limits import ticking
from linearizability.models.kafka_operations import ASSIGN, WITH_STEPS, Call, Entry
from linearizability.values import literal, shorten
from linearizability.verdict import AnomalyExample, Dependency

INCONSISTENT_OFFSET = "inconsistent-offset"
DUPLICATE = "duplicate"
PHANTOM = "phantom"
ABORTED_READ = "G1a"
PRECOMMITTED_READ = "precommitted-read"
CIRCULAR_READS = "G1c"
LOST = "lost-write"
UNSEEN = "unseen-write"
POLL_SKIP = "poll-skip"
NONMONOTONIC_POLL = "nonmonotonic-poll"
NONMONOTONIC_SEND = "nonmonotonic-send"

INTERNAL = "internal-"
"""The prefix of the last three classes if both messages belong to one operation."""

CLASSES = (
    INCONSISTENT_OFFSET,
    DUPLICATE,
    PHANTOM,
    ABORTED_READ,
    PRECOMMITTED_READ,
    CIRCULAR_READS,
    LOST,
    INTERNAL + NONMONOTONIC_SEND,
    NONMONOTONIC_SEND,
    INTERNAL + NONMONOTONIC_POLL,
    NONMONOTONIC_POLL,
    INTERNAL + POLL_SKIP,
    POLL_SKIP,
    UNSEEN,
)
"""In the order of reports: a class comes before those that it often causes."""

MessageId: TypeAlias = tuple[str, Hashable]

PolledFrom: TypeAlias = dict[int, dict[int, Entry]]
"""By the index of an operation and then of a sender: the first of its messages that the operation polled."""


class Analysis:
    """The anomalies of a history, with their ``counts`` and the first example of each class.

    ``sends`` has every send and ``first_polls`` the first poll of each message. ``unconfirmed`` are the acknowledged
    messages that nobody polled, but that no poll had to return either. ``began_final_polls`` means that a client set
    out to poll them.
    """

    def __init__(self, calls: Sequence[Call], tick: Callable[[], None]) -> None:
        self.counts: Counter[str] = Counter()
        self.examples: dict[str, AnomalyExample] = {}
        self.sends: dict[MessageId, Entry] = {}
        self.first_polls: dict[MessageId, Entry] = {}
        self.unconfirmed: list[Entry] = []
        self.began_final_polls = False
        self._calls = calls
        self._tick = tick
        self._by_offset: dict[str, dict[int, Entry]] = defaultdict(dict)
        self._by_message: dict[MessageId, Entry] = {}  # the first entry that has the message's offset

        self._index_sends()
        self._check_offsets()
        self._check_origins()
        self._check_read_cycles()
        self._check_send_order()
        self._check_poll_order()
        self._check_delivery()

    def _report(
        self, anomaly: str, sentence: str, operations: Iterable[Operation], cycle: tuple[Dependency, ...] = ()
    ) -> None:
        self.counts[anomaly] += 1
        if anomaly not in self.examples:
            core = sorted({op.index: op for op in operations}.values(), key=by_call)
            self.examples[anomaly] = AnomalyExample(anomaly, sentence, tuple(core), cycle)

    def _index_sends(self) -> None:
        for call in ticking(self._calls, self._tick):
            for entry in call.sent:
                first = self.sends.setdefault((entry.key, entry.message), entry)
                if first is entry or entry.op.outcome is FAIL:
                    continue
                if first.op.outcome is not FAIL:
                    raise HistoryError(
                        f"operation {entry.op.index} sends {_message(entry)}, as operation {first.op.index} did",
                        advice="Send each message to a key only once, so that a poll shows which send it saw",
                    )
                self.sends[entry.key, entry.message] = entry  # a retry of a send that had no effect

    def _check_offsets(self) -> None:
        """Check that an offset has one message, and a message one offset."""
        seen: set[tuple[str, int, Hashable]] = set()
        for call in self._calls:
            self._tick()  # a poll may be long
            for entry in (*call.sent, *call.polled):
                if entry.offset is None or (entry.key, entry.offset, entry.message) in seen:
                    continue
                seen.add((entry.key, entry.offset, entry.message))
                at_offset = self._by_offset[entry.key].setdefault(entry.offset, entry)
                of_message = self._by_message.setdefault((entry.key, entry.message), entry)
                for anomaly, other in ((INCONSISTENT_OFFSET, at_offset), (DUPLICATE, of_message)):
                    if other is not entry:
                        sentence = (
                            f"{_name(other.op)} has {_message(other)}, but {_name(entry.op)} has {_message(entry)}"
                        )
                        self._report(anomaly, sentence, (other.op, entry.op))

    def _check_origins(self) -> None:
        """Check that each polled message comes from another operation, which began in time and did not fail."""
        for call in self._calls:
            self._tick()
            for entry in call.polled:
                message = entry.key, entry.message
                is_first = self.first_polls.setdefault(message, entry) is entry
                send = self.sends.get(message)
                if send is None:
                    if is_first:
                        self._report(PHANTOM, f"{_polled(entry)}, which was never sent", [entry.op])
                elif send.op is entry.op:
                    self._report(PRECOMMITTED_READ, f"{_polled(entry)}, which it had not yet committed", [entry.op])
                elif send.op.outcome is FAIL:
                    if is_first:
                        sentence = f"{_polled(entry)}, but its send ({_name(send.op)}) failed"
                        self._report(ABORTED_READ, sentence, (send.op, entry.op))
                elif entry.op.precedes(send.op):
                    sentence = f"{_polled(entry)}, but its send ({_name(send.op)}) began later"
                    self._report(PHANTOM, sentence, (send.op, entry.op))

    def _check_read_cycles(self) -> None:
        """Check that no transactions polled each other's messages in a circle, which real time may close."""
        if not any(call.sent and call.polled for call in self._calls):
            return
        polled_from: PolledFrom = {}
        for call in self._calls:
            self._tick()
            sources = polled_from[call.op.index] = {}
            for entry in call.polled:
                send = self.sends.get((entry.key, entry.message))
                if send is not None and send.op is not call.op:
                    sources.setdefault(send.op.index, entry)

        try:
            order = list(TopologicalSorter(polled_from).static_order())
        except CycleError as error:
            circle = error.args[1]
            readers = [polled_from[target][source].op for source, target in pairwise(circle)]
            sentence = f"{len(readers):,} transactions polled each other's messages before they could commit"
            self._report(CIRCULAR_READS, sentence, readers, _read_edges(circle, polled_from))
        else:
            self._check_early_reads(order, polled_from)

    def _check_early_reads(self, order: Sequence[int], polled_from: PolledFrom) -> None:
        """Check that nobody polled a transaction's message before a send began that the transaction had polled.

        ``order`` has the index of each operation after those whose messages it polled.
        """
        operations = {call.op.index: call.op for call in self._calls}
        latest: dict[int, Operation] = {}  # the last to begin of an operation and of all that it depends on
        through: dict[int, int] = {}  # the sender by which it depends on that one
        for index in ticking(order, self._tick):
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
                too_early = f"{_name(reader)} returned before {_name(origin)} began"
                closing_edge = Dependency(index, origin.index, "realtime", too_early)
                sentence = f"{too_early}, but polled a message whose transaction depends on that send"
                edges = (*_read_edges(chain[::-1], polled_from), closing_edge)
                self._report(CIRCULAR_READS, sentence, [operations[each] for each in chain], edges)
                return

    def _check_send_order(self) -> None:
        """Check that a producer's messages to a key get increasing offsets."""
        last_sent: dict[tuple[Process, str], Entry] = {}
        for call in ticking(self._calls, self._tick):
            if call.op.outcome is FAIL:
                continue
            for entry in map(self._with_offset, call.sent):
                if entry.offset is None:
                    continue
                last = last_sent.get((call.op.process, entry.key))
                if last is not None and last.offset is not None and entry.offset <= last.offset:
                    sentence = f"{_name(call.op)} sent {_message(entry)}, after {_earlier(last, entry)}"
                    self._report(_scoped(NONMONOTONIC_SEND, last, entry), sentence, (last.op, call.op))
                if call.op.outcome is OK:  # otherwise it may take effect after the next send
                    last_sent[call.op.process, entry.key] = entry

    def _check_poll_order(self) -> None:
        """Check that a consumer gets each key's messages in order, for as long as the key stays assigned to it."""
        offsets = {key: sorted(entries) for key, entries in self._by_offset.items()}
        positions: dict[Process, dict[str, Entry]] = defaultdict(dict)
        for call in self._calls:
            self._tick()
            last_polled = positions[call.op.process]
            if call.keys is not None and call.op.outcome is not FAIL:
                positions[call.op.process] = {key: last_polled[key] for key in call.keys if key in last_polled}
            for entry in map(self._with_offset, call.polled):
                if entry.key in last_polled:
                    self._check_successor(last_polled[entry.key], entry, offsets.get(entry.key, []))
                last_polled[entry.key] = entry

    def _check_successor(self, last: Entry, entry: Entry, offsets: Sequence[int]) -> None:
        """Check that ``entry`` is the next after ``last`` among the known ``offsets`` of their key."""
        if last.offset is None or entry.offset is None or entry.offset == last.offset + 1:
            return
        if entry.offset <= last.offset:
            sentence = f"{_polled(entry)}, after {_earlier(last, entry)}"
            self._report(_scoped(NONMONOTONIC_POLL, last, entry), sentence, (last.op, entry.op))
            return

        next_offset = offsets[bisect_right(offsets, last.offset)]
        if next_offset < entry.offset:
            skipped = self._by_offset[entry.key][next_offset]
            sentence = (
                f"{_polled(entry)}, right after {_earlier(last, entry)}, "
                f"but {_name(skipped.op)} has a message at offset {next_offset}"
            )
            self._report(_scoped(POLL_SKIP, last, entry), sentence, (skipped.op, last.op, entry.op))

    def _check_delivery(self) -> None:
        """Check that every acknowledged message was polled by someone."""
        highest: dict[str, Entry] = {}
        for entry in map(self._with_offset, ticking(list(self.first_polls.values()), self._tick)):
            if entry.offset is not None and _is_below(highest.setdefault(entry.key, entry), entry):
                highest[entry.key] = entry

        acknowledged = [send for send in self.sends.values() if send.op.outcome is OK]
        missing = [send for send in acknowledged if (send.key, send.message) not in self.first_polls]
        if not missing:
            return

        last_ack = max(send.op.ret or 0 for send in acknowledged)
        closing = [call for call in self._calls if call.op.call > last_ack]
        every_key = {send.key for send in acknowledged}
        final_polls = self._final_polls(closing, every_key, {send.key for send in missing})

        # Maelstrom 0.2.3 records its final polls without results, and requires nothing of them.
        if not any(map(_lacks_result, closing)):
            self.began_final_polls = any(_assigns(call, every_key) for call in closing)

        for send in ticking(missing, self._tick):
            sent = f"{_name(send.op)} sent {_message(send)}, which nobody polled"
            later = highest.get(send.key)
            if later is not None and _is_below(send, later):
                sentence = f"{sent}, although {_name(later.op)} polled offset {later.offset}"
                self._report(LOST, sentence, (send.op, later.op))
            elif send.key in final_polls:
                final = final_polls[send.key]
                self._report(UNSEEN, f"{sent}, although a final poll ({_name(final)}) found no more", (send.op, final))
            else:
                self.unconfirmed.append(send)

    def _final_polls(self, closing: Sequence[Call], every_key: set[str], keys: set[str]) -> dict[str, Operation]:
        """Find, for each of ``keys``, a final poll among the ``closing`` calls that returned nothing for it.

        Consumers may lag, so a poll is final only if it is the last of a consumer that was assigned every key after all
        sends were acknowledged. In a history without assignments, the poll itself must begin that late.
        """
        has_assignments = any(call.keys is not None for call in self._calls)
        has_every_key: dict[Process, bool] = defaultdict(lambda: not has_assignments)
        last_polls: dict[Process, Call] = {}
        for call in ticking(closing, self._tick):
            op = call.op
            if call.keys is not None and op.outcome is not FAIL:
                has_every_key[op.process] = op.outcome is OK and _assigns(call, every_key)
            if call.has_polled and has_every_key[op.process]:
                last_polls[op.process] = call

        final: dict[str, Operation] = {}
        for call in last_polls.values():
            exhausted = keys - {entry.key for entry in call.polled}
            final |= dict.fromkeys(exhausted, call.op)
            keys = keys - exhausted
        return final

    def _with_offset(self, entry: Entry) -> Entry:
        """Fill in a missing offset if another operation shows it."""
        if entry.offset is not None:
            return entry
        known = self._by_message.get((entry.key, entry.message))
        return entry if known is None else entry._replace(offset=known.offset)


def _read_edges(chain: Sequence[int], polled_from: PolledFrom) -> tuple[Dependency, ...]:
    """Return the edges between operations of which each polled a message of the one before."""
    return tuple(
        Dependency(source, target, "wr", f"{_polled(polled_from[target][source])}, which operation {source} sent")
        for source, target in pairwise(chain)
    )


def _assigns(call: Call, keys: set[str]) -> bool:
    """Return whether a call asks for all ``keys``. A subscription gives a consumer only some of its keys."""
    return call.op.input[0] == ASSIGN and call.keys is not None and call.keys >= keys


def _lacks_result(call: Call) -> bool:
    return call.op.outcome is OK and call.op.input[0] in WITH_STEPS and not call.sent and not call.has_polled


def _is_below(one: Entry, other: Entry) -> bool:
    return one.offset is not None and other.offset is not None and one.offset < other.offset


def _scoped(anomaly: str, last: Entry, entry: Entry) -> str:
    return INTERNAL + anomaly if last.op is entry.op else anomaly


def _name(op: Operation) -> str:
    return f"operation {op.index} of process {op.process}"


def _message(entry: Entry) -> str:
    position = "for" if entry.offset is None else f"at offset {entry.offset} of"
    return f"{shorten(literal(entry.message))} {position} key {shorten(literal(entry.key))}"


def _polled(entry: Entry) -> str:
    return f"{_name(entry.op)} polled {_message(entry)}"


def _earlier(last: Entry, entry: Entry) -> str:
    where = "the same operation" if last.op is entry.op else f"operation {last.op.index}"
    return f"offset {last.offset} in {where}"

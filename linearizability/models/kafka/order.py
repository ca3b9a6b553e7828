"""Checks that each client of a ``kafka`` history sends and polls in the order of the logs.

Offsets may have gaps, so a consumer has skipped a message only if a send or another poll shows one in between.

A consumer may jump between operations if it uses ``subscribe``. A ``rebalance-log`` lets it jump on the listed keys, in
that operation and at the start of their next poll. So does an ``assign`` with ``seek-to-beginning?``, at the start of
each key's next poll. After an ``info`` operation, the consumer may continue before or after its polls.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from linearizability.history import FAIL, OK, Process
from linearizability.limits import ticking
from linearizability.message import sentences
from linearizability.models.kafka.anomalies import (
    INTERNAL,
    NONMONOTONIC_POLL,
    NONMONOTONIC_SEND,
    POLL_SKIP,
    describe_caller,
    describe_message,
    describe_poll,
)
from linearizability.models.kafka.logs import Logs
from linearizability.models.kafka.operations import REBALANCE_LOG, SUBSCRIBE, Call, Entry

SUBSCRIPTION = "A subscribed key may move between operations"


def check_send_order(logs: Logs) -> None:
    """Check that a producer's messages to a key get increasing offsets."""
    acknowledged: dict[Process, dict[str, Entry]] = defaultdict(dict)
    for call in ticking(logs.calls, logs.tick):
        if not call.sent or not logs.is_committed(call.op):
            continue

        before = acknowledged[call.op.process]
        sent: dict[str, Entry] = {}
        for entry in map(logs.with_offset, call.sent):
            if entry.offset is None:
                continue
            last = sent.get(entry.key) or before.get(entry.key)
            if last is not None and last.offset is not None and entry.offset <= last.offset:
                sentence = f"{describe_caller(call.op)} sent {describe_message(entry)}, after {_earlier(last, entry)}"
                logs.report_committed(_scoped(NONMONOTONIC_SEND, last, entry), sentence, (last, entry))
            sent[entry.key] = entry

        if call.op.outcome is OK:  # otherwise it may take effect after the next send
            before.update(sent)


def check_poll_order(logs: Logs) -> None:
    """Check that a consumer gets each key's messages in order, for as long as the key stays assigned to it."""
    offsets = {key: sorted(entries) for key, entries in logs.by_offset.items()}

    # Where clients subscribe, one that polls without asking for keys may have subscribed when it connected.
    has_subscriptions = any(call.op.input[0] == SUBSCRIBE and call.op.outcome is not FAIL for call in logs.calls)
    consumers: dict[Process, _Consumer] = defaultdict(lambda: _Consumer(logs, offsets, has_subscriptions))

    for call in logs.calls:
        logs.tick()  # a poll may be long
        consumers[call.op.process].take(call)


class _Position(NamedTuple):
    """Where a consumer continues in a key's log."""

    after: tuple[Entry, ...]  # one of these; there are two if a poll may have been rolled back
    excuse: str = ""  # why it may continue anywhere else


class _Jump(NamedTuple):
    anomaly: str
    sentence: str
    entries: tuple[Entry, ...]


class _Consumer:
    """Follows the positions of one client."""

    def __init__(self, logs: Logs, offsets: Mapping[str, Sequence[int]], is_subscribed: bool) -> None:
        self._logs = logs
        self._offsets = offsets
        self._is_subscribed = is_subscribed
        self._positions: dict[str, _Position] = {}

    def take(self, call: Call) -> None:
        if call.keys is not None and call.op.outcome is not FAIL:
            self._replace_keys(call, call.keys)
        if call.rebalanced:
            self._excuse(call.rebalanced, _rebalance(call))

        by_key: dict[str, list[Entry]] = defaultdict(list)
        for entry in call.polled:
            by_key[entry.key].append(self._logs.with_offset(entry))
        for key, entries in by_key.items():
            self._poll(call, key, entries)

    def _replace_keys(self, call: Call, keys: frozenset[str]) -> None:
        if call.rewinds:
            self._positions.clear()
        self._positions = {key: position for key, position in self._positions.items() if key in keys}

        if call.op.input[0] == SUBSCRIBE:
            self._is_subscribed = True
            self._excuse(keys, SUBSCRIPTION)
        elif call.op.outcome is OK:
            self._is_subscribed = False

    def _excuse(self, keys: Iterable[str], excuse: str) -> None:
        for key in keys:
            if key in self._positions:
                self._positions[key] = self._positions[key]._replace(excuse=excuse)

    def _poll(self, call: Call, key: str, entries: Sequence[Entry]) -> None:
        """Check what an operation polled from a key, and move on unless the operation was rolled back."""
        position = self._positions.get(key)
        start = None if position is None else self._resume(position, entries[0])

        # A rebalance is recorded without its time, so it may be before, between or after the operation's polls.
        rebalance = _rebalance(call) if key in call.rebalanced else ""
        for last, entry in pairwise(entries):
            if jump := self._jump(last, entry):
                self._report(jump, rebalance)

        if call.op.outcome is OK:
            excuse = SUBSCRIPTION if self._is_subscribed else rebalance
            self._positions[key] = _Position((entries[-1],), excuse)
        elif call.op.outcome is not FAIL and position is not None and start is not None:
            self._positions[key] = position._replace(after=(start, entries[-1]))

    def _resume(self, position: _Position, entry: Entry) -> Entry:
        """Check that ``entry`` continues from a position, and return the message that it follows."""
        jumps = []
        for last in position.after:
            jump = self._jump(last, entry)
            if jump is None:
                return last
            jumps.append(jump)

        self._report(jumps[-1], position.excuse)
        return position.after[-1]

    def _jump(self, last: Entry, entry: Entry) -> _Jump | None:
        """Return the anomaly, unless ``entry`` is the next after ``last`` among the known offsets of their key."""
        if last.offset is None or entry.offset is None or entry.offset == last.offset + 1:
            return None
        if entry.offset <= last.offset:
            sentence = f"{describe_poll(entry)}, after {_earlier(last, entry)}"
            return _Jump(_scoped(NONMONOTONIC_POLL, last, entry), sentence, (last, entry))

        offsets = self._offsets[entry.key]
        next_offset = offsets[bisect_right(offsets, last.offset)]
        if next_offset == entry.offset:
            return None

        skipped = self._logs.by_offset[entry.key][next_offset]
        sentence = (
            f"{describe_poll(entry)}, right after {_earlier(last, entry)}, "
            f"but {describe_caller(skipped.op)} has a message at offset {next_offset}"
        )
        return _Jump(_scoped(POLL_SKIP, last, entry), sentence, (skipped, last, entry))

    def _report(self, jump: _Jump, excuse: str) -> None:
        if excuse:
            self._logs.anomalies.allow(
                jump.anomaly, sentences(jump.sentence, excuse), [entry.op for entry in jump.entries]
            )
        else:
            self._logs.report_committed(jump.anomaly, jump.sentence, jump.entries)


def _rebalance(call: Call) -> str:
    return f"The {REBALANCE_LOG} of operation {call.op.index} names this key"


def _scoped(anomaly: str, last: Entry, entry: Entry) -> str:
    return INTERNAL + anomaly if last.op is entry.op else anomaly


def _earlier(last: Entry, entry: Entry) -> str:
    where = "the same operation" if last.op is entry.op else f"operation {last.op.index}"
    return f"offset {last.offset} in {where}"

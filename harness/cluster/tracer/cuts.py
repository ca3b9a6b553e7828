"""Lets the tracers of a cluster's members take their images at one instant. ``places`` defines the terms.

The tracer that has reached a place *leads* the cut, and the others *follow*. While a tracer does either, no traced call
of its member begins, and no sync returns. No process is stopped, so heartbeats go on. But other threads may store into
a mapping or finish a write, so every tracer reads its files twice, and all first reads precede all second ones. If
each pair agrees, the images are *steady*: they are the state of the whole cluster at a moment between the two rounds.

A single node leads its cuts without followers.

An image of one member beside its running peers would take only that member back in time, which even a correct cluster
need not survive.
"""

import os
import select
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import IntEnum
from typing import NamedTuple

from telegraft.harness.cluster.tracer.messages import Peers

ATTEMPTS = 4

BETWEEN_READS_S = 0.005
"""Also lets a reply that is on its way reach the history, so that a sync which follows the reply is too late."""

SILENCE_S = 30.0
"""A tracer that is busy with a kill, or with reading much data, answers within seconds."""

FORMAT = struct.Struct("qqq")
"""A write of this size to a pipe is never mixed with another."""

TURN = b"."


class _Kind(IntEnum):
    READ = 1  # with the number of the attempt
    COMPARE = 2
    ANSWER = 3  # with 1 if the files were read, or are unchanged
    END = 4  # with the time of the cut, or with 0 if it is not steady


class _Message(NamedTuple):
    kind: int
    sender: int
    value: int


def connect_tracers(members: int, resources: ExitStack) -> list[Peers]:
    """Create the pipes between this many tracers. Closing ``resources`` closes the caller's copies."""
    turn, *inboxes = pipes = [os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC) for _ in range(1 + members)]
    for descriptor in (end for pipe in pipes for end in pipe):
        resources.callback(os.close, descriptor)
    os.write(turn[1], TURN)
    outboxes = tuple(writer for _, writer in inboxes)
    return [Peers(own, reader, outboxes, turn) for own, (reader, _) in enumerate(inboxes)]


class Cuts[T]:
    """One tracer's part in all cuts. Methods raise ``OSError``.

    ``read`` takes the number of the attempt, and returns None if the files are changing. ``keep`` gets what was read
    for a steady cut that another tracer has led, and its time.
    """

    def __init__(
        self,
        peers: Peers | None,
        read: Callable[[int], T | None],
        is_current: Callable[[T], bool],
        keep: Callable[[T, int], None],
    ) -> None:
        self._read = read
        self._is_current = is_current
        self._keep = keep
        self._others: dict[int, int] = {}  # the pipe to each
        self._first: T | None = None  # what a follower has read
        self.inbox: int | None = None
        """When this becomes readable, call ``follow``."""
        if peers:
            self._own = peers.own
            self._others = {other: pipe for other, pipe in enumerate(peers.outboxes) if other != peers.own}
            self._turn = os.dup(peers.turn[0])  # the harness's numbers may be too high for ``select``
            self._turn_back = peers.turn[1]
            self.inbox = os.dup(peers.inbox)

    def leave(self) -> None:
        """Lead later cuts without the other members, whose tracers must not lead any more."""
        self._others.clear()

    def lead(self) -> tuple[T, int] | None:
        """Return this member's part of a new cut and its time, or None if some member's files keep changing."""
        with self._taking_turn():
            cut = None
            try:
                cut = next(filter(None, map(self._attempt, range(ATTEMPTS))), None)
            finally:
                self._tell_others(_Kind.END, cut[1] if cut else 0)
            return cut

    def _attempt(self, attempt: int) -> tuple[T, int] | None:
        self._tell_others(_Kind.READ, attempt)
        first = self._read(attempt)
        if not self._do_others_agree() or first is None:
            return None

        time.sleep(BETWEEN_READS_S)
        at_ns = time.monotonic_ns()
        self._tell_others(_Kind.COMPARE)
        is_current = self._is_current(first)
        return (first, at_ns) if self._do_others_agree() and is_current else None

    def _do_others_agree(self) -> bool:
        answers = [self._receive() for _ in self._others]
        return all(answer.kind == _Kind.ANSWER and answer.value for answer in answers)

    def follow(self) -> None:
        """Take part in the cut that another tracer leads, until it ends."""
        while (message := self._receive()).kind in (_Kind.READ, _Kind.COMPARE):
            agrees = False
            try:
                if message.kind == _Kind.READ:
                    self._first = None
                    self._first = self._read(message.value)
                    agrees = self._first is not None
                else:
                    agrees = self._first is not None and self._is_current(self._first)
            finally:
                self._send(self._others[message.sender], _Kind.ANSWER, agrees)

        if message.kind == _Kind.END and message.value and self._first is not None:
            self._keep(self._first, message.value)
        self._first = None

    @contextmanager
    def _taking_turn(self) -> Iterator[None]:
        """Only the tracer that has taken the byte out of a shared pipe may lead. Meanwhile the others follow."""
        if not self._others:
            yield
            return

        while not self._take_turn():
            if self.inbox in self._wait_for(self._turn):
                self.follow()
        try:
            yield
        finally:
            os.write(self._turn_back, TURN)

    def _take_turn(self) -> bool:
        with suppress(BlockingIOError):
            return os.read(self._turn, len(TURN)) == TURN
        return False

    def _tell_others(self, kind: _Kind, value: int = 0) -> None:
        for pipe in self._others.values():
            self._send(pipe, kind, value)

    def _send(self, pipe: int, kind: _Kind, value: int) -> None:
        os.write(pipe, FORMAT.pack(kind, self._own, value))

    def _receive(self) -> _Message:
        [inbox] = self._wait_for()
        return _Message(*FORMAT.unpack(os.read(inbox, FORMAT.size)))

    def _wait_for(self, *pipes: int) -> list[int]:
        """Return those of the inbox and these pipes that are readable, once any is."""
        assert self.inbox is not None
        ready: list[int]
        ready, _, _ = select.select([self.inbox, *pipes], [], [], SILENCE_S)
        if not ready:
            raise OSError("the tracer of another node does not respond")
        return ready

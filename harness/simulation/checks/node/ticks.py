"""Checks that a core's clock keeps pace with the true time, and does not race after a pause. Leases need both."""

import math

from telegraft.harness.simulation.checks.node.watch import Watch
from telegraft.impl.node.replication.driver import SLEEPS_PER_ELECTION_TIMEOUT
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Read, Tick

ROUNDING_TICKS = 0.001

MAX_EARLY_TICKS = 2
"""What the documented bound on ``lease_ms`` allows a driver."""


class TickCheck:
    def __init__(self, watch: Watch) -> None:
        raft = watch.process.node.raft
        self._watch = watch
        self._tick_s = raft.config.tick_ms / 1000
        self._longest_sleep = raft.config.election_ticks // SLEEPS_PER_ELECTION_TIMEOUT
        self._last_tick_s = -math.inf
        self._burst = 0  # the ticks of that instant
        self._lease_offset_ms: float | None = None

        # The ticks since the start or the last pause. A pause shifts the schedule by an unknown part of a tick.
        self._since_s = watch.clock.now
        self._ticks = 0
        self._shift = 0
        watch.journal.observe(raft.driver.on_step, self._on_step)

    def _on_step(self, _core: Core, event: Event, _effects: Effects) -> None:
        watch = self._watch
        now_s = watch.clock.now
        if type(event) is Tick:
            self._count(event)
        if type(event) is Tick or type(event) is Read:
            self._check_lease_clock(event.now_ms)

        if watch.process.resumed_s >= self._since_s:
            self._since_s = now_s
            self._ticks = 0
            self._shift = 1
        elapsed = (now_s - self._since_s) / self._tick_s
        if not elapsed - 1 - ROUNDING_TICKS <= self._ticks <= elapsed + self._shift + ROUNDING_TICKS:
            watch.fail("wrong-ticks", f"has counted {self._ticks} ticks in the time of {elapsed:.2f}")

    def _count(self, tick: Tick) -> None:
        watch = self._watch
        now_s = watch.clock.now
        is_repeated = now_s == self._last_tick_s
        self._burst = self._burst + tick.count if is_repeated else tick.count
        self._ticks += tick.count
        self._last_tick_s = now_s

        if watch.process.resumed_s == now_s:
            if self._burst > self._longest_sleep + MAX_EARLY_TICKS:
                watch.fail("wrong-ticks", f"counts {self._burst} ticks at once after a pause")
        elif is_repeated or self._burst > self._longest_sleep + 1:
            watch.fail("wrong-ticks", f"sleeps for {self._burst} ticks, past a timer or its longest sleep")

    def _check_lease_clock(self, reading_ms: int) -> None:
        offset_ms = reading_ms - self._watch.clock.now * 1000
        if self._lease_offset_ms is None:
            self._lease_offset_ms = offset_ms
        error_ms = offset_ms - self._lease_offset_ms
        if abs(error_ms) > 2:
            self._watch.fail("wrong-ticks", f"measures its lease with a time that is off by {error_ms:+.0f} ms")

"""Checks that a driver passes events to its core at once, and executes each effect once, in order and unchanged."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import trio
from msgspec import structs

from harness.simulation.checks.node.watch import NodeWatch, Original, intercept
from harness.simulation.core.contract import CoreContract
from harness.simulation.core.invariants import Violation
from impl.node.driver import EffectHandlers
from impl.raft import CheckedCore, Core
from impl.raft.events import Effects, Event, Tick
from impl.raft.messages import NOBODY, AppendEntries, AppendEntriesResponse, InstallSnapshotResponse, Message
from impl.runtime.checksum import crc32c
from spec.raft.obligations.leadership import HUNG_DISK, NO_QUORUM

COVERAGE = tuple(f"leader stepped down because {cause}" for cause in (HUNG_DISK, NO_QUORUM))

ORDERED = ("persist", "accepted", "restore", "apply", "store_chunk")
"""The handlers whose calls depend on each other. The checks of requests see whether the answers arrive."""


class DriverCheck:
    def __init__(self, watch: NodeWatch) -> None:
        self._watch = watch
        self._driver = watch.raft.driver
        self._contract = CoreContract(watch.core)
        self._unsent: deque[Message] = deque()
        self._ordered: deque[object] = deque()
        self._unordered: list[object] = []
        self._has_posted = False

        # What the driver has told the rest of the node.
        self._leadership = (watch.core.term, NOBODY)
        self._leaders = 0
        self._configuration: object = None
        self._owes_tick = False

        intercept(self._driver, "run", self._run)
        intercept(self._driver, "post", self._post)
        self._driver.on_step.append(self._on_step)
        for name in ORDERED:
            watch.on_effect[name].append(self._check_order)
        for name in ("completed", "send_chunk", "load"):
            watch.on_effect[name].append(self._check_requested)
        watch.on_effect["send"].append(self._check_sent)
        watch.on_effect["leadership_changed"].append(self._note_leadership)
        watch.on_effect["configured"].append(self._note_configuration)
        watch.on_effect["ticked"].append(self._note_tick)
        watch.inspections.append(self._inspect)
        watch.audits.append(self._audit)
        self._check_settings()

    def _check_settings(self) -> None:
        """Check that the core runs with the node's options and limits, since its contract is stated in its own."""
        raft = self._watch.raft
        given = asdict(raft.limits) | dict(raft.config) | {"run_id": int(raft.run_id, 16)}
        for name, value in structs.asdict(self._watch.core.settings).items():
            if value != given.get(name, value):
                self._watch.fail("wrong-setting", f"runs its core with {name} {value} in place of {given[name]}")
        if isinstance(self._watch.core, CheckedCore) != raft.config.check_invariants:
            self._watch.fail("wrong-setting", "ignores the option check_invariants")

    async def _run(self, original: Original, handlers: EffectHandlers) -> None:
        watch = self._watch

        def handle(observers: list[Original], handler: Original, *effect: Any) -> None:
            for observe in observers:
                observe(*effect)
            handler(*effect)

        observed = {
            name: partial(handle, observers, getattr(handlers, name)) for name, observers in watch.on_effect.items()
        }
        watch.process.nursery = trio.lowlevel.current_task().parent_nursery
        try:
            await original(replace(handlers, **observed))
        finally:
            watch.process.is_stopping = True
            watch.process.nursery = None

    def _post(self, original: Original, event: Event) -> None:
        self._has_posted = True
        self._watch.touch()
        original(event)

    def _on_step(self, core: Core, event: Event, effects: Effects) -> None:
        watch = self._watch
        if not watch.process.has_ended and watch.journal.internal_failure is None:
            self._check_core(event, effects)
        watch.touch()

        self._unsent += effects.send
        if effects.persist is not None:
            self._ordered += (effects.persist, *effects.accepted)
        if effects.restore is not None:
            self._ordered.append(effects.restore)
        if effects.apply:
            self._ordered.append(effects.apply)
        self._ordered += effects.store
        self._unordered += (*effects.completed, *effects.chunks, *effects.load)
        if type(event) is Tick:
            self._owes_tick = True

    def _check_core(self, event: Event, effects: Effects) -> None:
        watch = self._watch
        try:
            self._contract.check(event, effects)
        except Violation as violation:
            watch.journal.fail_internally(violation.invariant, violation.detail, *watch.node_ids)

        if self._contract.step_downs:
            cause = self._contract.step_downs.pop()
            watch.journal.coverage[f"leader stepped down because {cause}"] += 1
            watch.journal.note("internal", f"{watch.name} steps down because {cause}", watch.core.node_id)

    def _check_order(self, effect: object) -> None:
        if not self._ordered or self._ordered.popleft() != effect:
            self._watch.fail("wrong-effect", f"executes {effect!s:.100} twice or out of the order that its core gave")
        if self._unsent:
            self._watch.fail("wrong-effect", "begins its own work before it has sent its messages")

    def _check_requested(self, effect: object) -> None:
        if effect in self._unordered:
            self._unordered.remove(effect)
        else:
            self._watch.fail("wrong-effect", f"executes {effect!s:.100}, which its core has not requested")

    def _check_sent(self, messages: Sequence[Message]) -> None:
        for message in messages:
            expected = self._completed(self._unsent.popleft()) if self._unsent else None
            if message != expected:
                self._watch.fail("wrong-effect", f"sends {message!s:.250} in place of {expected!s:.250}")
        if self._configuration != self._current_configuration():
            self._watch.fail("wrong-effect", "sends messages before it has told the transport its new configuration")

    def _completed(self, message: Message) -> Message:
        """Return a message of the core with the fields that a driver must fill in."""
        core = self._watch.core
        if type(message) is AppendEntriesResponse or type(message) is InstallSnapshotResponse:
            return structs.replace(message, backlog=self._driver.catch_up.backlog)
        if type(message) is AppendEntries:
            progress = core.progress.get(message.target)
            is_probe = progress is not None and not progress.replicating
            if is_probe and (previous := core.log.slice(message.prev_log_index, message.prev_log_index)):
                return structs.replace(message, prev_log_checksum=crc32c(previous[0].payload))
        return message

    def _note_leadership(self) -> None:
        core = self._watch.core
        if core.leader_id != NOBODY:
            self._leaders += 1
            if self._leadership == (core.term, core.leader_id):
                self._watch.fail("wrong-effect", "announces a leader change, although it has the same leader and term")
        self._leadership = (core.term, core.leader_id)

    def _current_configuration(self) -> object:
        core = self._watch.core
        return core.log.configuration, core.log.configuration_index <= core.commit_index

    def _note_configuration(self) -> None:
        self._configuration = self._current_configuration()

    def _note_tick(self) -> None:
        self._owes_tick = False

    def _inspect(self) -> None:
        watch = self._watch
        core = watch.core
        if left := self._unsent or self._ordered or self._unordered:
            watch.fail("wrong-effect", f"does not execute {left[0]!s:.100}")
        if self._owes_tick or self._leadership != (core.term, core.leader_id):
            watch.fail("wrong-effect", "does not tell its components of a tick, a new term or a new leader")
        if self._driver.leader_known.is_set() != (core.leader_id != NOBODY):
            watch.fail("wrong-effect", "tells its requests wrongly whether it knows a leader")
        if self._has_posted:
            self._has_posted = False
            if self._driver.statistics().inbox:
                watch.fail("needless-wait", "is idle, but has not passed a queued event to its core")

    def _audit(self) -> None:
        reported = self._driver.statistics()
        self._watch.compare("leader changes", reported.leader_changes, self._leaders)
        self._watch.compare("queued events", reported.inbox + reported.queued_messages, 0)

"""Injects the faults of a run while its clients work, and decides when they may stop."""

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from telegraft.harness.checks.check import Check
from telegraft.harness.checks.run_view import EarlyEnd
from telegraft.harness.cluster.node import CRASH_POLL_S
from telegraft.harness.faults import outage
from telegraft.harness.faults.action_schedule import USUAL_STOP_S
from telegraft.harness.faults.families.action import AND_AGAIN, REPEATED, is_alone
from telegraft.harness.faults.family import FaultPlan, Target
from telegraft.harness.faults.nemesis import POLL_S, RECOVERED_OPERATIONS, Nemesis
from telegraft.harness.faults.repeated_calls import is_repetition
from telegraft.harness.faults.schedule import Schedule, draw_schedule, further_faults
from telegraft.harness.params.base import Params
from telegraft.harness.run.display import FAULT_COLOR, HEALED_COLOR
from telegraft.harness.run.state import RunState
from telegraft.harness.run.system_under_test import Clients
from telegraft.harness.saved_runs.run_folder import save_schedule
from telegraft.harness.verdict.decide import MIN_SUCCEEDED, MIN_UPDATES

MAX_WAITING = 2.0
"""The total time that the schedule may wait for a cluster that recovers slowly, in units of the run's duration."""

WARM_UP_S = 20.0
"""How long the schedule waits for the first updates. After that, faults may still reveal a violation."""

EXTENSION_S = 120.0
"""The most of its unused waiting time that a short run spends on reaching enough operations."""


def schedule_scale(params: Params, schedule: Schedule, time_scale: float) -> float:
    """On a busy machine, timed faults must still outlast an election. Paced ones and tiers wait for their nodes."""
    subject = params.subject
    is_drawn_for_system = params.paces_faults and params.schedule is None and schedule == draw_schedule(params)
    is_paced = is_drawn_for_system or any(plan.is_paced for plan in schedule.faults)
    return 1.0 if is_paced or (subject.tiers and not subject.has_leader) else time_scale


def required_faults(run: RunState, *, had_time: bool) -> tuple[str, ...]:
    """Return the families that a valid run has tested: the named ones, and the default ones for which it had time."""
    faults = run.schedule.faults if had_time else run.recorder.ledger.entries
    impossible = run.params.families.keys() - run.possible_faults
    scheduled = {fault.family for fault in faults} - impossible
    return tuple(name for name in run.params.faults if name in scheduled or name in run.params.required_faults)


class FaultPhase:
    def __init__(
        self, run: RunState, clients: Clients[Any, Any], checks: Sequence[Check[Any, Any]], *, is_replay: bool
    ) -> None:
        self._run = run
        self._clients = clients
        self._checks = checks
        self._is_exact = is_replay or run.params.schedule is not None
        self._scale = schedule_scale(run.params, run.schedule, run.time_scale)
        self._limit: trio.CancelScope | None = None  # while faults may still begin

    async def execute(self) -> None:
        """The workload stops when this returns."""
        run = self._run
        run.cluster.links.replies_before_workload = run.cluster.links.reply_bytes()
        target = self._clients.fault_target()
        deadline_s = trio.current_time() + self._clients.time_for_faults_s()
        outages_s = outage.usual_time_s(run.schedule.faults, self._scale)
        stops = sum(is_alone(plan, run.params.families[plan.family]) for plan in run.schedule.faults)
        self._expect_delay(outages_s + stops * USUAL_STOP_S)
        if deadline_s < math.inf:  # healing the last fault may take long too
            self._expect_delay(self._clients.closing_s)

        with trio.move_on_at(deadline_s + outages_s) as limit:
            self._limit = limit
            try:
                for check in self._checks:
                    await check.before_faults(target)
                await self._inject(target, deadline_s)
            finally:
                self._limit = None
        if limit.cancelled_caught and run.course.faults_end is None:
            run.course = replace(run.course, faults_end="time-limit")

        if deadline_s == math.inf:
            self._expect_delay(self._clients.closing_s)
        for check in self._checks:
            await check.after_faults(target)

    def end(self, cause: EarlyEnd) -> None:
        """Heal the active faults and leave out the others, unless the faults have ended already."""
        run = self._run
        if self._limit is None or run.course.faults_end is not None:
            return
        run.course = replace(run.course, faults_end=cause)
        self._limit.cancel()
        if cause == "fail-fast":
            run.progress.alert("the history has a violation, so the faults end here")

    def _expect_delay(self, longest_s: float) -> None:
        if longest_s:
            self._run.progress.expect_delay(longest_s)

    async def _inject(self, target: Target, deadline_s: float) -> None:
        if self._clients.script is None:
            await self._follow_schedule(target, deadline_s)
        elif await self._clients.script():
            await self._wait_for_successes(EXTENSION_S)  # a fast machine ends a short script with too few

    async def _follow_schedule(self, target: Target, deadline_s: float) -> None:
        run = self._run
        params = run.params
        if run.schedule.faults:
            await self._wait_for_updates()

        waiting_s = MAX_WAITING * params.duration_s
        nemesis = Nemesis(
            run.schedule,
            target,
            run.recorder,
            self._announce,
            self._scale,
            params.families,
            recovery_limit=partial(run.machine.move_on_after, max(waiting_s, WARM_UP_S)),
            retried=() if self._is_exact else required_faults(run, had_time=True),
            recovered_operations=params.needed(RECOVERED_OPERATIONS),
            further=None if self._is_exact else further_faults(params),
        )
        run.nemesis = run.progress.view.nemesis = nemesis
        with run.machine.move_on_after(params.duration_s * run.time_scale + waiting_s + nemesis.longest_stops_s):
            try:
                await nemesis.run(deadline_s)
            finally:
                if nemesis.schedule != run.schedule:
                    run.schedule = nemesis.schedule
                    save_schedule(run.folder, params, run.schedule)
            if params.in_campaign or not params.may_be_short:  # a slow system completes few operations
                await self._wait_for_successes(max(waiting_s, EXTENSION_S))

    async def _wait_for_updates(self) -> None:
        run = self._run
        ledger = run.recorder.ledger
        needed = run.params.needed(MIN_UPDATES)
        with run.machine.move_on_after(WARM_UP_S):
            while ledger.updates < needed:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            return
        run.progress.note(f"only {ledger.updates} of {needed} updates succeeded in time; starting the faults anyway")

    async def _wait_for_successes(self, longest_s: float) -> None:
        """Extend the workload until enough operations have succeeded, unless a fault has stopped them for good."""
        recorder = self._run.recorder
        with self._run.machine.move_on_after(longest_s):
            while 0 < (succeeded := recorder.counted_successes) < self._run.params.needed(MIN_SUCCEEDED):
                with trio.move_on_after(WARM_UP_S) as limit:
                    while recorder.counted_successes == succeeded:  # noqa: ASYNC110
                        await trio.sleep(CRASH_POLL_S)
                if limit.cancelled_caught:
                    return

    def _announce(self, plan: FaultPlan, description: str, has_started: bool) -> None:
        self._clients.fault_changed(plan, description, has_started=has_started)
        if plan.kind == REPEATED:
            if has_started and not is_repetition(plan):
                self._run.progress.note(description + AND_AGAIN, FAULT_COLOR)
        elif has_started:
            self._run.progress.note(description, FAULT_COLOR)
        else:
            self._run.progress.note(f"healed: {description}", HEALED_COLOR)

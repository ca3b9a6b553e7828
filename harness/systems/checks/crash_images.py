"""Runs the family ``crash-images``: has the tracer take images during the workload, and then judges each."""

from __future__ import annotations

import math
import time
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace

import trio

from harness.cluster.tracer.messages import Restore, Takes
from harness.cluster.tracer.traced_disk import TracedDisk
from harness.faults.crash_images import CrashImages as Family
from harness.faults.ledger import Entry
from harness.message import as_message
from harness.report.crash_findings import coverage
from harness.report.doubts import ImagesLeft, ImagesUndecided
from harness.report.result_keys import CrashOutcome, SystemKeys
from harness.run.checker_process import HistoryCheck
from harness.run.disk_findings import printable
from harness.run.verdict import MIN_SUCCEEDED, Findings
from harness.systems.checks.check import Check, Context, Found
from harness.systems.checks.check_command import CheckCommand
from harness.systems.cluster import SystemCluster
from harness.systems.crashes.findings import save
from harness.systems.crashes.grouping import group
from harness.systems.crashes.search import Search, Undecided
from harness.systems.recovery import Recovery
from harness.systems.service.adapter import DescribedService
from linearizability.report.formatting import plural

SEARCH_PATIENCES = 10
"""The time limit of the search, as a multiple of ``patience_s``."""

SPARE_S = 15.0
"""A search that has taken less than this spends the rest on second starts, and on earlier visits of its places."""

MAX_EXTENSION_S = 60.0
"""How much longer the workload may run, to make up for the time that the images have taken."""

CLOSING_S = 10.0
"""What a campaign's time limit must leave for saving the findings and writing the verdict."""

PROGRESS_INTERVAL_S = 5.0
POLL_S = 0.1


class CrashImages(Check):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._disk: TracedDisk | None = None  # if the family is selected
        self._entry: Entry | None = None
        self._outcome: CrashOutcome | None = None
        self._doubts: list[ImagesUndecided | ImagesLeft] = []
        self._shown_s = -math.inf
        has_check = isinstance(self.system, DescribedService) and self.system.description.check
        self._check = context.need(CheckCommand) if has_check else None

    def before_start(self, cluster: SystemCluster, until_end: ExitStack) -> None:
        if self.params.crash_states and (disk := cluster.nodes[1].traced_disk):
            # Losing the files of the first start would fail every image alike, and so hide all else.
            disk.settings = replace(disk.settings, crash_states=self.params.crash_states, keeps_startup_names=True)
            self._disk = disk

    async def before_faults(self) -> None:
        if self._disk:
            self._entry = self.run.recorder.ledger.start(Family.name, "crash images")

    async def after_faults(self) -> None:
        if not (disk := self._disk):
            return
        recorder = self.run.recorder
        needed = self.params.needed(MIN_SUCCEEDED)
        began_s = trio.current_time()
        with trio.move_on_after(MAX_EXTENSION_S):
            while True:
                status = await trio.to_thread.run_sync(disk.query)
                has_enough = recorder.counted_successes >= needed
                if not recorder.ledger.updates or (has_enough and trio.current_time() - began_s >= status.taking_s):
                    break
                await trio.sleep(POLL_S)

        await trio.to_thread.run_sync(disk.end_workload)
        succeeded = recorder.counted_successes
        if succeeded < needed:
            self._doubt(
                f"only {succeeded} of at least {needed} operations succeeded while the images were "
                f"taken, which held the node up for {disk.status.taking_s:.0f} s; use a longer --duration, or less data"
            )
        if self._entry:
            recorder.ledger.healed(self._entry)

    async def before_stop(self) -> None:
        node = self.cluster.nodes[1]
        if not (self._disk and self._entry and self.context.has_read_everything):
            return
        if self._check and self._check.verdict != "valid":  # without any crash
            return

        node.on_state_change = lambda state: None  # this kill is no fault
        await node.crash(cuts_power=False)
        if node.step_log:
            node.step_log.seal()
        takes = await trio.to_thread.run_sync(self._disk.list_takes)
        recovery = Recovery(self.context, self.cluster, 1, self._check)
        search = Search(self.context, recovery, self._disk, takes)
        if (await search.histories.check(takes.takes[-1], b"")).verdict == "invalid":
            return  # it needed no crash, and would show in the images too

        self._entry.took_effect = True
        try:
            await self._search(search)
        finally:
            with trio.CancelScope(shield=True):  # an interrupted run keeps what it has found
                await trio.to_thread.run_sync(self._conclude, search, takes, recovery.node.starts - node.starts)
                await trio.to_thread.run_sync(self._disk.restore, Restore(takes.takes[-1].images["kill"]))

    async def _search(self, search: Search) -> None:
        limit_s = SEARCH_PATIENCES * self.system.patience_s
        advice = f"that time is {SEARCH_PATIENCES} times {self.words.of('patience_s')}, so raise that"
        left_s = self.run.deadline - time.time() - CLOSING_S
        if left_s < limit_s:
            limit_s = max(left_s, 0)
            advice = "give the campaign more time"
        elif left_s == math.inf:
            self.run.display.expect_delay(limit_s)

        self._show(search)
        began_s = trio.current_time()
        try:
            with trio.move_on_after(limit_s) as limit:
                await search.check_places(lambda: self._show(search))
                if not search.failures and not search.problems:
                    until_s = began_s + min(SPARE_S, limit_s / 2)
                    await search.check_second_starts(until_s)
                    await search.check_earlier_visits(until_s)
        except Undecided as reason:
            self._doubt(as_message(reason))
        if limit.cancelled_caught:
            if search.slow_recovery:  # which may be what has used up the time
                self._doubt(search.slow_recovery)
            advice = f"{search.started:,} of about {search.images:,} images were started; {advice}"
            self._doubts.append(ImagesLeft(checked=search.checked, places=len(search.takes), detail=advice))

    def _show(self, search: Search) -> None:
        if trio.current_time() - self._shown_s >= PROGRESS_INTERVAL_S:
            self._shown_s = trio.current_time()
            images = f"{search.started:,} of at most {search.images:,} crash images"
            found = plural(len(group(search.failures)), "finding")
            self.run.enter(f"checked {images} from {plural(len(search.takes), 'place')}; {found}")

    def _conclude(self, search: Search, takes: Takes, starts: int) -> None:
        places = len(takes.visits)
        unsteady = places - len(search.takes)
        if takes.limit:
            self._doubt(f"{takes.limit}, so later ones gave no image; use a shorter --duration")
        if unsteady > places / 2:
            self._doubt(f"{unsteady:,} of {places:,} places gave no steady image, since the node's files kept changing")
        for problem in search.problems[:1]:
            self._doubt(problem)

        # A valid verdict says that every image has passed, which the mere absence of findings and doubts does not show.
        groups = group(search.failures)
        left = len(search.takes) - len(search.passed)
        if left and not groups and not self._doubts:
            self._doubt(f"the crash images of {left:,} of {plural(places, 'place')} have no verdict")

        visits: Counter[str] = Counter()
        for previous, kind in search.takes:
            if kind:  # no call follows the end of the workload
                visits[printable(kind)] += takes.visits[previous, kind]

        self._outcome = CrashOutcome(
            states=list(self.params.crash_states),
            places=places,
            unsteady=unsteady,
            checked=search.checked,
            starts=starts,
            call_kinds=sorted(visits, key=lambda kind: (visits[kind], kind)),
            findings=[save(number, bug, self.context, search.histories) for number, bug in enumerate(groups, 1)],
        )

    def _doubt(self, detail: str) -> None:
        self._doubts.append(ImagesUndecided(detail=detail))

    def judge(self, history: HistoryCheck) -> Found:
        yield from self._doubts
        if self._outcome:
            yield from (finding.violation for finding in self._outcome.findings)

    def describe(self, findings: Findings, keys: SystemKeys) -> None:
        if self._outcome:
            keys.crash_images = self._outcome
            findings.cover(coverage(self._outcome))

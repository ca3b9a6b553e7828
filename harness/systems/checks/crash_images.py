"""Runs the family ``crash-images``: has the tracer take images during the workload, and then judges each."""

from __future__ import annotations

import math
import time
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace

import trio

from harness.cluster.tracer.crash_images import WITHOUT_CALL
from harness.cluster.tracer.messages import Restore, Takes
from harness.cluster.tracer.traced_disk import TracedDisk
from harness.faults.crash_images import CrashImages as Family
from harness.faults.ledger import Entry
from harness.message import as_message, joined
from harness.report.crash_findings import FOLDER, coverage, progress
from harness.report.doubts import ImagesLeft, ImagesUndecided
from harness.report.result_keys import CrashOutcome, SystemKeys
from harness.run.checker_process import HistoryCheck
from harness.run.disk_findings import printable
from harness.run.keyed_workload import KeyedWorkload
from harness.run.verdict import MIN_SUCCEEDED, Findings
from harness.systems.checks.check import Check, Context, Found
from harness.systems.checks.check_command import CheckCommand
from harness.systems.cluster import SystemCluster
from harness.systems.crashes.findings import save, save_image
from harness.systems.crashes.grouping import group
from harness.systems.crashes.search import Search
from harness.systems.crashes.trials import Trials, Undecided
from harness.systems.recovery import Recovery
from harness.systems.recovery_clients import RecoveryClients
from harness.systems.service.adapter import DescribedService
from linearizability.report.formatting import plural

SEARCH_PATIENCES = 10
"""The time limit of the search, as a multiple of ``patience_s``."""

SPARE_S = 15.0
"""A search that has taken less than this spends the rest on second starts."""

MAX_EXTENSION_S = 60.0
"""How much longer the workload may run, to make up for the time that the images have taken."""

CLOSING_S = 10.0
"""What a campaign's time limit must leave for saving the findings and writing the verdict."""

UNDECIDED_FOLDER = "undecided"
"""Beside the folders of the findings, it has the image of a recovery that did not end."""

PROGRESS_INTERVAL_S = 5.0
POLL_S = 0.1


class CrashImages(Check):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._disk: TracedDisk | None = None  # if the family is selected
        self._entry: Entry | None = None
        self._clients: RecoveryClients | None = None
        self._outcome: CrashOutcome | None = None
        self._doubts: list[ImagesUndecided | ImagesLeft] = []
        has_check = isinstance(self.system, DescribedService) and self.system.description.check
        self._check = context.need(CheckCommand) if has_check else None

    def before_start(self, cluster: SystemCluster, until_end: ExitStack) -> None:
        if self.params.crash_states and (disk := cluster.nodes[1].traced_disk):
            # Losing the files of the first start would fail every image alike, and so hide all else.
            disk.settings = replace(disk.settings, crash_states=self.params.crash_states, keeps_startup_names=True)
            self._disk = disk

    async def before_clients(self, clients: KeyedWorkload) -> None:
        if self._disk:
            self._clients = RecoveryClients(self.system)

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
        recovery = Recovery(self.context, self.cluster, 1, self._check, self._clients)
        trials = Trials(self.context, recovery, self._disk, takes)
        if (await trials.histories.check(trials.real_kill, b"")).verdict == "invalid":
            return  # it needed no crash, and would show in the images too

        self._entry.took_effect = True
        limit_s, advice = self._time_limit()
        search = Search(trials, takes, self.params.crash_states, trio.current_time() + limit_s)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._show_progress, search)
                await self._search(search, limit_s, advice)
                nursery.cancel_scope.cancel()
        finally:
            if self._clients:
                self._clients.end()
            with trio.CancelScope(shield=True):  # an interrupted run keeps what it has found
                await trio.to_thread.run_sync(self._conclude, search, takes, recovery.node.starts - node.starts)
                await trio.to_thread.run_sync(self._disk.restore, Restore(trials.real_kill.images["kill"]))

    def _time_limit(self) -> tuple[float, str]:
        """Return the time for the search, and how to get more."""
        limit_s = SEARCH_PATIENCES * self.system.patience_s
        left_s = self.run.deadline - time.time() - CLOSING_S
        if left_s < limit_s:
            return max(left_s, 0), "give the campaign more time"
        if left_s == math.inf:
            self.run.display.expect_delay(limit_s)
        return limit_s, f"that time is {SEARCH_PATIENCES} times {self.words.of('patience_s')}, so raise that"

    async def _search(self, search: Search, limit_s: float, advice: str) -> None:
        trials = search.trials
        began_s = trio.current_time()
        has_first_round = False
        try:
            with trio.move_on_after(limit_s):
                await search.check_first_round()
                has_first_round = True
                if trials.hang:
                    return
                if not trials.failures and not trials.undecided:
                    await search.check_second_starts(began_s + min(SPARE_S, limit_s / 2))
                await search.check_extra_states()
                await search.check_further_visits()
        except Undecided as reason:
            self._doubt(as_message(reason))
            return
        if not has_first_round:
            advice = f"{trials.started:,} of about {search.images:,} images were started; {advice}"
            self._doubts.append(ImagesLeft(checked=search.checked, places=len(search.rounds.first), detail=advice))

    async def _show_progress(self, search: Search) -> None:
        trials = search.trials
        while True:
            findings = len(group(trials.failures, trials.passes))
            waiting_s = trials.patience_s if trials.evidence.is_waiting else 0
            self.run.enter(progress(trials.started, search.checked, len(search.rounds.first), findings, waiting_s))
            await trio.sleep(PROGRESS_INTERVAL_S)

    def _conclude(self, search: Search, takes: Takes, starts: int) -> None:
        trials = search.trials
        groups = group(trials.failures, trials.passes)
        self._doubt_open_trials(trials)

        places = len(takes.visits)
        unsteady = places - len(search.rounds.first)
        if takes.limit:
            self._doubt(f"{takes.limit}, so later ones gave no image; use a shorter --duration")
        if unsteady > places / 2:
            self._doubt(f"{unsteady:,} of {places:,} places gave no steady image, since the node's files kept changing")

        visits: Counter[str] = Counter()
        for take in search.rounds.first:
            if take.place not in WITHOUT_CALL:
                visits[printable(take.place.call)] += takes.visits[take.place]
        if not visits and not groups and not self._doubts:
            self._doubt(
                "no image was taken between the node's writes, since the workload caused no file call in its "
                "directory; a store that writes only through a mapping must call `msync` to be tested"
            )

        # A valid verdict says that every image has passed, which the mere absence of findings and doubts does not show.
        left = len(search.rounds.first) - len(search.passed)
        if left and not groups and not self._doubts:
            self._doubt(f"the crash images of {left:,} of {plural(places, 'place')} have no verdict")

        self._outcome = CrashOutcome(
            states=list(search.covered_states),
            places=places,
            unsteady=unsteady,
            checked=search.checked,
            visits=search.visits,
            starts=starts,
            call_kinds=sorted(visits, key=lambda kind: (visits[kind], kind)),
            findings=[save(number, bug, self.context, trials.histories) for number, bug in enumerate(groups, 1)],
        )

    def _doubt_open_trials(self, trials: Trials) -> None:
        """Name one trial that has no verdict. If its recovery did not end, keep its image."""
        open_trials = [*trials.undecided, *((trial, trials.describe_delay(trial)) for trial in trials.put_off)]
        if not open_trials:
            return
        trial, reason = max(open_trials, key=lambda one: one[0].outcome.is_slow)
        if trial.outcome.is_slow or trial.outcome.is_unproven:
            save_image(UNDECIDED_FOLDER, trial, self.context, trials.histories)
            reason = joined(reason, f"The run's folder has that image in {FOLDER}/{UNDECIDED_FOLDER}")
        self._doubts.insert(0, ImagesUndecided(detail=reason))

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

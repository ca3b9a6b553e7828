"""Runs the families ``crash-images`` and ``start-errors``: has tracers take images, and starts the nodes on them."""

import math
import time
from collections import Counter
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from functools import partial

import trio

from linearizability.shared_output.formatting import plural
from telegraft.harness.checks.check import Found
from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.nodes.disks import printable
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.tracer.crash_images import END_OF_WORKLOAD, WITHOUT_CALL
from telegraft.harness.cluster.tracer.cuts import connect_tracers
from telegraft.harness.cluster.tracer.messages import Restore, Take, Takes
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.crash_images.action_calls import ActionCalls
from telegraft.harness.crash_images.cluster_disks import ClusterDisks
from telegraft.harness.crash_images.fault_during_start import FaultyStarter
from telegraft.harness.crash_images.findings import describe, save, save_image
from telegraft.harness.crash_images.grouping import group, group_starts
from telegraft.harness.crash_images.recovery.cluster_recovery import ClusterRecovery
from telegraft.harness.crash_images.recovery.recovery_clients import RecoveryClients
from telegraft.harness.crash_images.recovery.start_nodes import Recovery
from telegraft.harness.crash_images.search import Search
from telegraft.harness.crash_images.start_fault_search import Starts
from telegraft.harness.crash_images.trials import Trial, Trials, Undecided
from telegraft.harness.faults.episodes import is_episode
from telegraft.harness.faults.families.crash_images import CrashImages as Family
from telegraft.harness.faults.families.start_errors import StartErrors
from telegraft.harness.faults.family import Target
from telegraft.harness.faults.ledger import Entry
from telegraft.harness.message import Text, as_message, joined
from telegraft.harness.report.crash_findings import FOLDER, announcement, coverage, progress
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import start_faults
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import MIN_SUCCEEDED
from telegraft.harness.verdict.doubts import FaultNotSupported, ImagesLeft, ImagesUndecided, StartErrorsLeft
from telegraft.harness.verdict.findings import Covered, NotChecked
from telegraft.harness.verdict.hints import SearchEndedEarly
from telegraft.harness.verdict.remarks import Doubt
from telegraft.harness.verdict.result_keys import CrashOutcome, SystemKeys
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder

SEARCH_PATIENCES = 10
"""The time limit of the search on an idle machine, as a multiple of ``patience_s``. Half is enough after a finding."""

CALLS_PER_KIND = 2
"""``start-errors`` must fail this many calls of each kind, so it gets as much more time."""

SEARCH_DURATIONS = 20
"""A cluster gets at least this multiple of ``--duration``, since no option sets the patience of a built-in adapter."""

POWER_LOSS_FACTOR = 3
"""With ``--lose-unsynced``, a place of a cluster has about this many distinct images, so it gets as much more time."""

RARE_VISITS = 5
"""A call is rare if the members have made it no more than this many times each."""

START_KILLS_S = 60.0
"""No kill of a start begins after this time. The verdict does not depend on their end."""

BRIEF_START_KILLS_S = 8.0
"""The same if the search has a finding already."""

MAX_EXTENSION_S = 60.0
"""How much longer the workload may run, to make up for the time that the images have taken."""

CLOSING_S = 10.0
"""What a campaign's time limit must leave for saving the findings and writing the verdict."""

OVERTIME_PATIENCES = 2
"""The time beyond that limit for the trials that were put off, as a multiple of ``patience_s``."""

UNDECIDED_FOLDER = "undecided"
"""Beside the folders of the findings, it has the image of a recovery that did not end."""

PROGRESS_INTERVAL_S = 5.0
POLL_S = 0.1


class CrashImages(SystemCheck):
    """These are faults as well as a check, so they get the ``recorder``, as the nemesis does."""

    def __init__(
        self,
        run: SystemView,
        system: System,
        check: CheckCommand | None,
        digest: DigestCommand | None,
        recorder: Recorder,
        deadline: float,
        until_end: ExitStack,
    ) -> None:
        """``deadline`` is the Unix time at which a campaign interrupts the run."""
        super().__init__(run, system)
        self._ledger = recorder.ledger
        self._deadline = deadline
        self._is_cluster = self.params.nodes > 1
        self._updates_at_kill: dict[int, int] = {}  # of the nodes that are down
        self._missed_updates = 0
        self._clients: RecoveryClients | None = None
        self._recovery: Recovery | None = None
        self._entries: dict[str, Entry] = {}  # by family
        self._takes_places = Family.name in self.params.image_faults
        self._fails_calls = StartErrors.name in self.params.image_faults
        self._actions = ActionCalls(run, recorder)
        self._is_at_starts = False
        self._has_ended_early = False  # at a finding
        self._was_aborted = False  # since no image can be judged
        self._outcome: CrashOutcome | None = None
        self._doubts: list[Doubt] = []
        self._check = check if check and check.system.description.check else None
        self._digest = digest
        self._disk = self._set_up_disks(until_end)  # if the family is selected

    def _set_up_disks(self, until_end: ExitStack) -> TracedDisk | ClusterDisks | None:
        disks = self.cluster.traced_disks
        if not (self.params.crash_states and disks):
            return None
        for disk in disks.values():
            # Losing the files of the first start would fail every image alike, and so hide all else.
            disk.settings = replace(disk.settings, crash_states=self.params.crash_states, keeps_startup_names=True)
            disk.settings = replace(disk.settings, takes_places=self._takes_places)
            disk.kills_cut_power = False  # a finding must not depend on an earlier loss
        if self._is_cluster:
            for disk, peers in zip(disks.values(), connect_tracers(len(disks), until_end), strict=True):
                disk.settings = replace(disk.settings, peers=peers)
        return ClusterDisks(disks) if self._is_cluster else disks[1]

    async def during_workload(self) -> None:
        if self._takes_places:
            await self._actions.run()

    async def before_clients(self, clients: KeyedWorkload) -> None:
        if self._disk:
            self._clients = RecoveryClients(self.system, keeps_programs=not self._is_cluster)

    async def before_faults(self, target: Target) -> None:
        if self._disk:
            ledger = self._ledger
            self._entries = {name: ledger.start(name, name.replace("-", " ")) for name in self.params.image_faults}
            self._actions.begin(target)

    def node_changed(self, node: SupervisedNode) -> None:
        if self._disk and self.cluster.all_exited:  # which ends the faults without ``after_faults``
            self._actions.cancel()
        updates = self.run.recorder.ledger.updates
        if node.state == "down":
            self._updates_at_kill.setdefault(node.node_id, updates)
        else:
            self._missed_updates = max(self._missed_updates, updates - self._updates_at_kill.pop(node.node_id, updates))

    async def after_faults(self, target: Target) -> None:
        if not (disk := self._disk):
            return
        if self.run.course.faults_end == "fail-fast":  # the history has a violation, so no image will be tried
            self._actions.cancel()
            await trio.to_thread.run_sync(disk.end_workload)
        else:
            await self._actions.finish()
            await self._finish_workload(disk)
        for entry in self._entries.values():
            self._ledger.healed(entry)

    async def _finish_workload(self, disk: TracedDisk | ClusterDisks) -> None:
        recorder = self.run.recorder
        needed = self.params.needed(MIN_SUCCEEDED)
        began_s = trio.current_time()
        with self.run.machine.move_on_after(MAX_EXTENSION_S):
            while True:
                status = await trio.to_thread.run_sync(disk.query)
                has_enough = recorder.counted_successes >= needed
                has_made_up = self._is_cluster or trio.current_time() - began_s >= status.taking_s
                if status.problem or not recorder.ledger.updates or (has_enough and has_made_up):
                    break
                await trio.sleep(POLL_S)

        await trio.to_thread.run_sync(disk.end_workload)
        held_s = (await trio.to_thread.run_sync(disk.query)).taking_s
        succeeded = recorder.counted_successes
        if succeeded < needed:
            self._doubt(
                f"only {succeeded} of at least {needed} operations succeeded while the images were "
                f"taken, which held {self._subject} up for {held_s:.0f} s; use a longer --duration, or less data"
            )
        if self._is_cluster:
            self._require_episodes()

    def _require_episodes(self) -> None:
        planned = sum(map(is_episode, self.run.schedule.faults))
        started = len(self.run.nemesis.started) if self.run.nemesis else 0
        if started < planned:
            self._doubt(
                f"only {started} of {planned} kills took place, since the cluster was slow to become healthy; "
                f"raise --duration and {self.words.of('patience_s')}"
            )

    @property
    def _subject(self) -> str:
        return "the cluster" if self._is_cluster else "the node"

    async def before_stop(self) -> None:
        course = self.run.course
        if not (self._disk and self._entries and course.is_complete and course.has_read_everything):
            return
        if self._check and self._check.verdict != "valid":  # without any crash
            return
        if self._digest and self._digest.verdict == "invalid":  # it would show in the images too
            return

        await self._kill_nodes()
        takes = await trio.to_thread.run_sync(self._disk.list_takes)
        recovery = self._recovery = self._new_recovery()
        if not self._takes_places and not recovery.workload.read_removes:  # see ``_search_starts``
            takes = takes._replace(takes=takes.takes[-1:])
        trials = Trials(self.run, self.system, recovery, self._disk, takes)
        if (await trials.histories.check(trials.real_kill, b"")).verdict == "invalid":
            return  # it needed no crash, and would show in the images too

        if self._takes_places:
            self._entries[Family.name].took_effect = True
        self.run.machine.include(lambda: [pid for node in recovery.nodes.values() for pid in node.pids])
        search = Search(trials, takes, self.params.crash_states, self.params.duration_s)
        assert course.workload is not None
        starts = None
        if not isinstance(self._disk, ClusterDisks):
            starts = Starts(trials.apart(), FaultyStarter(recovery, self._disk), course.workload.reads)
        trials.on_failure = partial(self._announce, trials)
        search.may_end_early = self.params.fail_fast or self._left_s < math.inf
        try:
            async with trio.open_nursery() as nursery:
                if self.params.fail_fast:
                    trials.on_failure = partial(self._end_search, nursery.cancel_scope)
                if self.params.fail_fast and starts:
                    starts.trials.on_failure = trials.on_failure
                nursery.start_soon(self._show_progress, search, starts)
                if await self._search(search) and starts:
                    await self._search_starts(search, starts)
                nursery.cancel_scope.cancel()
        finally:
            if self._clients:
                self._clients.end()
            with trio.CancelScope(shield=True):  # an interrupted run keeps what it has found
                if starts:
                    await trio.to_thread.run_sync(starts.close)
                started = recovery.node.starts - self.cluster.nodes[1].starts
                await trio.to_thread.run_sync(self._conclude, search, starts, takes, started)
                await trio.to_thread.run_sync(self._disk.restore, Restore(trials.real_kill.images["kill"]))

    def _new_recovery(self) -> Recovery:
        if self._is_cluster:
            digest = self._digest if self._digest and self._digest.verdict == "valid" else None
            return ClusterRecovery(self.run, self.system, self._check, self._clients, digest)
        return Recovery(self.run, self.system, [1], self._check, self._clients)

    async def _kill_nodes(self) -> None:
        async with trio.open_nursery() as nursery:
            for node in self.cluster.nodes.values():
                node.on_state_change = lambda state: None  # this kill is no fault
                nursery.start_soon(partial(node.crash, cuts_power=False))
        for node in self.cluster.nodes.values():
            if node.step_log:
                node.step_log.seal()

    def _announce(self, trials: Trials, failure: Trial) -> None:
        """A later failure may be a better example, or show that two findings are one."""
        if any(len(bug) == 1 and bug[0] is failure for bug in group(trials.failures, trials.passes)):
            finding = self._actions.named_in(describe([failure], trials), failure.take)
            if failure.check.verdict == "invalid":  # that reason refers to calls which only the verdict lists
                finding.reason = ""
            self.run.progress.alert(announcement(finding.violation))

    def _end_search(self, search: trio.CancelScope, failure: Trial) -> None:
        self._has_ended_early = True
        search.cancel()

    def _time_limit(self, factor: int = 1) -> tuple[float, str]:
        """Return the time for a search on an idle machine, and how to get more."""
        patiences = factor * SEARCH_PATIENCES
        limit_s = patiences * self.system.patience_s
        advice = f"that time is {patiences} times {self.words.of('patience_s')}, so raise that"
        if self._is_cluster:
            durations = SEARCH_DURATIONS * (POWER_LOSS_FACTOR if self.params.lose_unsynced else 1)
            limit_s = max(limit_s, durations * self.params.duration_s)
            advice = (
                f"that time is {durations} times --duration, or {patiences} times "
                f"{self.words.of('patience_s')} if that is longer, so raise either"
            )
        if self._left_s < limit_s:
            return self._left_s, "give the campaign more time"
        if self._left_s == math.inf:
            self.run.progress.expect_delay(limit_s)
        return limit_s, advice

    @property
    def _left_s(self) -> float:
        """The time that a campaign leaves."""
        return max(self._deadline - time.time() - CLOSING_S, 0)

    def _move_on_after(self, limit_s: float) -> AbstractContextManager[trio.CancelScope]:
        """A busy machine extends the limit, but not beyond the end of a campaign."""
        return self.run.machine.move_on_after(limit_s, trio.current_time() + self._left_s)

    async def _search(self, search: Search) -> bool:
        """Return whether further trials can be judged."""
        trials = search.trials
        limit_s, advice = self._time_limit()
        has_first_round = False
        try:
            with self._move_on_after(limit_s) as search.limit:
                has_first_round = await search.check_first_round()
                if trials.hang:
                    return False
                await search.check_extra_states()
                await search.check_further_visits()
            if search.limit.cancelled_caught and not self._left_s:  # the campaign's end must not leave a suspect open
                with trio.move_on_after(OVERTIME_PATIENCES * self.system.patience_s):
                    await search.repeat_put_off()
        except Undecided as reason:
            self._doubt(as_message(reason))
            self._was_aborted = True
            return False
        if not has_first_round:
            advice = f"{trials.started:,} of about {search.images:,} images were started; {advice}"
            self._doubts.append(ImagesLeft(checked=search.checked, places=len(search.rounds.first), detail=advice))
        return True

    async def _search_starts(self, search: Search, starts: Starts) -> None:
        """The errors and the kills each have a time limit of their own."""
        trials = search.trials
        take = trials.real_kill
        if trials.recovery.workload.read_removes:  # the final reads have left nothing to lose
            take = next((one for one in search.rounds.first if one.place == END_OF_WORKLOAD), take)
        if not any(trial.take is take and trial.state == "kill" for trial in trials.passes):
            return  # the search says why

        self._is_at_starts = True
        try:
            if self._fails_calls:
                await self._fail_calls(starts, take)
            if self._takes_places and not self._doubts and not trials.undecided:
                await self._kill_starts(search, starts, take)
        except Undecided as reason:
            self._doubt(as_message(reason))

    async def _fail_calls(self, starts: Starts, take: Take) -> None:
        limit_s, advice = self._time_limit(CALLS_PER_KIND)
        is_out_of_time = True
        try:
            with self._move_on_after(limit_s):
                await starts.check_errors(take)
                is_out_of_time = False
                await starts.check_errors_between(take)
            detail = f"the time ended; {advice}" if is_out_of_time else ""
        except FaultUnsupported as error:
            is_out_of_time = False
            detail = str(error)

        errors = starts.count(kills=False)
        is_explained = detail or starts.trials.undecided or starts.trials.failures
        if not is_explained and not errors.kinds:
            detail = "apart from shells, nothing used the node's directory before the node had answered its reads"
        elif not is_explained and not errors.injected:
            detail = "no call came again in a later start"
        if detail:
            doubt = StartErrorsLeft(
                injected=errors.injected, kinds=errors.kinds, detail=detail, is_out_of_time=is_out_of_time
            )
            self._doubts.append(doubt)

    async def _kill_starts(self, search: Search, starts: Starts, first: Take) -> None:
        takes = [first]
        wanted_s = BRIEF_START_KILLS_S
        if not search.trials.failures:
            takes += [take for take in search.rounds.first if take is not first]
            wanted_s = min(START_KILLS_S, max(search.spare_s, BRIEF_START_KILLS_S))

        limit_s, _ = self._time_limit()
        try:
            with self._move_on_after(limit_s):
                await starts.check_kills(takes, trio.current_time() + min(wanted_s, limit_s / 2))
        except FaultUnsupported as error:
            self._doubt(f"the node could not be killed during its starts: {error}")

    async def _show_progress(self, search: Search, starts: Starts | None) -> None:
        trials = search.trials
        while True:
            findings = len(_groups(search, starts))
            waiting_s = trials.wait_s if trials.evidence.is_waiting else 0
            if starts and (self._is_at_starts or not self._takes_places):
                self.run.progress.enter(
                    start_faults.progress(sum(starts.faults.values()), len(starts.faults), findings)
                )
            else:
                self.run.progress.enter(
                    progress(trials.started, search.checked, len(search.rounds.first), findings, waiting_s)
                )
            await trio.sleep(PROGRESS_INTERVAL_S)

    def _conclude(self, search: Search, starts: Starts | None, takes: Takes, started: int) -> None:
        trials = search.trials
        groups = _groups(search, starts)
        self._doubt_open_trials(trials if trials.undecided or trials.put_off or not starts else starts.trials)

        outcome = self._count_places(search, takes, bool(groups)) if self._takes_places else CrashOutcome()
        outcome.starts = started
        outcome.findings = [
            self._actions.named_in(save(number, bug, trials), bug[0].take) for number, bug in enumerate(groups, 1)
        ]
        if starts and self._takes_places:
            outcome.start_kills = starts.count(kills=True)
        if starts and self._fails_calls:
            outcome.start_errors = starts.count(kills=False)
            self._entries[StartErrors.name].took_effect = outcome.start_errors.injected > 0
        self._outcome = outcome

    def _count_places(self, search: Search, takes: Takes, has_findings: bool) -> CrashOutcome:
        places = len(takes.visits)
        unsteady = places - len(search.rounds.first)
        if takes.limit:
            self._doubt(f"{takes.limit}, so later ones gave no image; use a shorter --duration")
        if unsteady > places / 2:
            self._doubt(
                f"{unsteady:,} of {places:,} places gave no steady image, since {self._subject}'s files kept changing"
            )

        visits: Counter[str] = Counter()
        for take in search.rounds.first:
            if take.place not in WITHOUT_CALL and not take.place.is_moment:
                visits[printable(take.place.call)] += takes.visits[take.place]
        if not visits and not has_findings and not self._doubts:
            detail = (
                f"no image was taken between {self._subject}'s writes, since the workload caused no file call in its "
                "directory; a store that writes only through a mapping must call `msync` to be tested"
            )
            self._doubts.append(FaultNotSupported(detail=detail))

        # A valid verdict says that every image has passed, which the mere absence of findings and doubts does not show.
        left = len(search.rounds.first) - len(search.passed)
        if left and not has_findings and not self._doubts:
            self._doubt(f"the crash images of {left:,} of {plural(places, 'place')} have no verdict")

        kinds = sorted(visits, key=lambda kind: (visits[kind], kind))
        rare = [kind for kind in kinds if visits[kind] <= RARE_VISITS * self.params.nodes]
        return CrashOutcome(
            nodes=self.params.nodes,
            states=list(search.covered_states),
            places=places,
            unsteady=unsteady,
            checked=search.checked,
            visits=search.visits,
            call_kinds=kinds,
            rare_calls=rare if self._is_cluster else [],
            missed_updates=self._missed_updates if self._is_cluster else 0,
        )

    def _doubt_open_trials(self, trials: Trials) -> None:
        """Name one trial that has no verdict. If its recovery did not end, keep its image."""
        put_off = [] if self._was_aborted else trials.put_off  # the doubt that has ended the search is their cause
        open_trials = [*trials.undecided, *((trial, trials.describe_delay(trial)) for trial in put_off)]
        if not open_trials:
            return
        trial, reason = max(open_trials, key=lambda one: one[0].outcome.is_slow)
        if trial.outcome.is_slow or trial.outcome.is_unproven:
            missing = save_image(UNDECIDED_FOLDER, trial, trials)
            reason = joined(reason, missing or f"The run's folder has that image in {FOLDER}/{UNDECIDED_FOLDER}")
        self._doubts.insert(0, ImagesUndecided(detail=reason))

    def _doubt(self, detail: Text) -> None:
        self._doubts.append(ImagesUndecided(detail=detail))

    def judge(self, history: HistoryCheck) -> Found:
        yield from self._doubts
        if self._outcome:
            yield from (finding.violation for finding in self._outcome.findings)
            yield SystemKeys(crash_images=self._outcome)
            yield Covered(coverage(self._outcome, has_history=not self.params.has_load))
        if self._has_ended_early:
            yield SearchEndedEarly()
        if isinstance(self._recovery, ClusterRecovery) and self._recovery.has_skipped_keys:
            yield NotChecked("some of the older keys in each crash image")


def _groups(search: Search, starts: Starts | None) -> list[list[Trial]]:
    at_starts = group_starts(starts.trials.failures) if starts else []
    return [*group(search.trials.failures, search.trials.passes), *at_starts]

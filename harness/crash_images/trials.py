"""Tries single crash images: restores one, starts the nodes on it, has the checker judge that, and records the result.

The first start is on what a real kill has left. If that works, the node's command can restart it, which is the control
of ``telegraft.harness.crash_images.recovery.start_nodes``. A second control writes the same files anew, in case the
node cannot use a copy.

``telegraft.harness.cluster.tracer.places`` defines the terms, and ``search`` chooses what to try.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from copy import copy
from typing import Any, NamedTuple

import trio

from telegraft.harness.checks.nodes.disks import FILES_NAMED, printable
from telegraft.harness.checks.system_check import SystemView
from telegraft.harness.cluster.tracer.messages import CrashState, Restore, Take, Takes
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.crash_images.client_control import ClientControl
from telegraft.harness.crash_images.cluster_disks import ClusterDisks, late_members
from telegraft.harness.crash_images.evidence import Evidence, Outcome
from telegraft.harness.crash_images.histories import Histories
from telegraft.harness.crash_images.recovery.cluster_recovery import ClusterRecovery
from telegraft.harness.crash_images.recovery.start_nodes import AGREE, PASS_CHECK, Recovery, Symptom
from telegraft.harness.message import Message, Text, joined, prefixed
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.workloads.words import words_of

SLOW_FACTOR = 4
MIN_SLOW_S = 3.0
"""A recovery that takes this long, and ``SLOW_FACTOR`` times as long as the first, is put off."""


class Undecided(Exception):
    """No image can be judged. The message says why."""


class Trial(NamedTuple):
    """What the node did on the image of one state of a take, and what the checker says about that."""

    take: Take
    state: CrashState
    outcome: Outcome
    check: HistoryCheck


class Trials:
    """Each trial ends in one of four lists. Methods raise ``Undecided``.

    A *patient* trial gives the node all of ``patience_s``. Any other is put off if the node is slow or gives errors.
    """

    def __init__(
        self, run: SystemView, system: System, recovery: Recovery, disk: TracedDisk | ClusterDisks, takes: Takes
    ) -> None:
        self.passes: list[Trial] = []
        self.failures: list[Trial] = []
        self.put_off: list[Trial] = []
        self.undecided: list[tuple[Trial, Text]] = []
        """Each with the reason why it has no verdict."""

        self.on_failure: Callable[[Trial], None] = lambda trial: None
        self.view = run
        self.system = system
        self.recovery = recovery
        self.disk = disk
        self.histories = Histories(run, system, recovery.workload)
        self.evidence = Evidence(recovery, self.histories, system.patience_s, run.time_scale)
        self.real_kill = takes.takes[-1]
        self.patience_s = system.patience_s
        self.wait_s = self.patience_s * run.time_scale
        """How long an error must last, which is longer on a busy machine."""
        self.slow_s = self.patience_s
        """How long a step may stall unless the trial is patient."""

        self._longer = words_of(system).longer("patience_s")
        self._latest_use = {image: take for take in takes.takes for image in take.images.values()}
        self._outcomes: dict[int, Outcome] = {}  # by image
        self._restored = Restore(self.real_kill.images["kill"])
        self._client_control = recovery.clients and ClientControl(recovery.clients, self.histories)
        self._has_control = False
        self._has_check_control = False

    @property
    def started(self) -> int:
        """The number of distinct images on which the node was started."""
        return len(self._outcomes)

    @property
    def hang(self) -> Trial | None:
        """The first trial in which the node was still not ready after all of the patience."""
        return next((trial for trial, _ in self.undecided if trial.outcome.is_slow), None)

    def apart(self) -> Trials:
        """Return trials with lists of their own, which share the evidence with these."""
        other = copy(self)
        other.passes = []
        other.failures = []
        other.put_off = []
        other.undecided = []
        return other

    async def begin(self) -> None:
        """Start the node on the files of the real kill, which shows how long a recovery takes."""
        began_s = trio.current_time()
        self._outcomes[self.real_kill.images["kill"]] = outcome = await self.recover(self.real_kill, "kill")
        self.slow_s = min(max(SLOW_FACTOR * (trio.current_time() - began_s), MIN_SLOW_S), self.patience_s)
        await self.record(self.real_kill, "kill", outcome)

    async def run(self, take: Take, state: CrashState, *, is_patient: bool = False) -> None:
        """Equal images share a start, but each is judged by the history up to its own take."""
        image = take.images[state]
        outcome = self._outcomes.get(image)
        if outcome is None or (is_patient and (outcome.is_slow or outcome.is_unproven)):
            known = outcome and self.evidence.without_start(outcome, state)
            if not known:
                await self.restore(Restore(image))
            outcome = known or await self.recover(self._latest_use[image], state, is_patient=is_patient)
            self._outcomes[image] = outcome
        await self.record(take, state, outcome, is_patient=is_patient)

    async def restore(self, request: Restore) -> None:
        self._restored = request
        await trio.to_thread.run_sync(self.disk.restore, request)
        for node in self.recovery.nodes.values():
            if node.machine:
                node.machine.root.clear_memory()

    async def recover(
        self,
        take: Take,
        state: CrashState,
        *,
        is_patient: bool = True,
        goes_on: bool = False,
        prepare: Callable[[], Awaitable[None]] | None = None,
    ) -> Outcome:
        """Start the node on the files in its directory. ``goes_on`` continues the history of the last start.

        The trial may have to be repeated. ``prepare`` makes those files again, unless they are the last image.
        """
        slow_s = None if is_patient else self.slow_s
        if isinstance(self.recovery, ClusterRecovery):
            self.recovery.late_members = late_members(take)

        async def repeat() -> Outcome:
            await (prepare() if prepare else self.restore(self._restored))
            return await self.evidence.gather(take, state, slow_s, goes_on=goes_on)

        async def probe(keys: Sequence[Any], lasting: Symptom) -> Symptom | None:
            await (prepare() if prepare else self.restore(self._restored))
            return await self.evidence.probe(keys, lasting)

        outcome = await self.evidence.gather(take, state, slow_s, goes_on=goes_on)
        if self._client_control:
            outcome = await self._client_control.reconsider(take, outcome, repeat, probe)
        if read := (await trio.to_thread.run_sync(self.disk.query)).outside_data:
            self.failures.clear()
            raise Undecided(prefixed("a recovery read data from after the crash: ", _outside(read)))
        return outcome

    async def record(self, take: Take, state: CrashState, outcome: Outcome, *, is_patient: bool = True) -> None:
        """Judge an outcome, and add it to its list."""
        check = await self.histories.check(take, outcome.history)
        if check.verdict == "invalid" and outcome.symptom and outcome.symptom.verb == AGREE:  # that needs no wait
            outcome = outcome._replace(symptom=None, is_confirmed=True, is_unproven=False)
        trial = Trial(take, state, outcome, check)
        when = _describe(trial)

        if check.verdict == "invalid" or outcome.failure:
            # A recovery can look for a journal or a marker without reading it.
            if changed := {path for path, _ in take.outside ^ self.real_kill.outside}:
                self.undecided.append(
                    (
                        trial,
                        prefixed(f"{when}, {self.recovery.subject(outcome.symptom)} failed, but ", _outside(changed)),
                    )
                )
            else:
                await self._require_control()
                if outcome.failure and outcome.failure.verb == PASS_CHECK:
                    await self._require_check_control()
                self.failures.append(trial)
                self.evidence.has_finding = True
                self.on_failure(trial)
        elif outcome.symptom and not is_patient:
            self.put_off.append(trial)
        elif outcome.symptom:
            self.undecided.append((trial, self.describe_delay(trial)))
        elif outcome.doubt:
            self.undecided.append((trial, f"{when}, {outcome.doubt}"))
        elif check.verdict == "unknown" and self.histories.has_update_at(take):
            self.undecided.append((trial, prefixed(f"{when}, the history has no verdict: ", check.message)))
        else:
            self.passes.append(trial)

    def describe_delay(self, trial: Trial) -> str:
        """Say why a trial has no verdict although it has a symptom."""
        symptom = trial.outcome.symptom
        assert symptom is not None
        if trial.outcome.is_unproven:
            failed = f"{self.recovery.subject(symptom)} could not {symptom.verb} ({symptom.error})"
            return f"{_describe(trial)}, {failed}, but the search did not wait to see whether that lasts"
        late = f"{self.recovery.subject(symptom)} did not {symptom.verb} in time ({symptom.error})"
        return f"{_describe(trial)}, {late}; {self._longer}"

    async def _require_control(self) -> None:
        if self._has_control:
            return
        image = self.real_kill.images["kill"]
        real = self._outcomes[image]
        if real.symptom:
            if symptom := await self.recovery.control():
                failure = f"cannot {symptom.verb} after a kill even in an empty directory ({symptom.error})"
                raise Undecided(f"{self.recovery.subject(symptom)} {failure}, so the cause may be its command")
        elif (await self.histories.check(self.real_kill, real.history)).verdict != "invalid":
            await self.restore(Restore(image, is_fresh=True))
            copied = await self.recover(self.real_kill, "kill")
            check = await self.histories.check(self.real_kill, copied.history)
            if copied.symptom or check.verdict == "invalid":
                subject = self.recovery.subject(copied.symptom)
                raise Undecided(
                    f"{subject} recovers from a kill, but not on a copy of its directory, so it "
                    f"depends on more than those files: {copied.symptom.error if copied.symptom else check.reason}"
                )
        self._has_control = True

    async def _require_check_control(self) -> None:
        """A ``check`` that compares the node with the load's own records would miss all later updates in any image."""
        if not self._has_check_control and (symptom := await self.recovery.control()):
            subject = self.recovery.subject(symptom)
            raise Undecided(
                joined(
                    f"{subject} cannot {symptom.verb} even in an empty directory ({symptom.error})",
                    "For crash images, `load` and `check` must not depend on files that earlier calls have written",
                )
            )
        self._has_check_control = True


def _describe(trial: Trial) -> str:
    take = trial.take
    if start := trial.outcome.start:
        return f"after {start.describe()}"
    moment = f"before `{printable(take.next_call)}`" if take.next_call else f"at {take.place.call}"
    crash = "a kill" if trial.state == "kill" else "a power loss"
    if take.peers:
        moment = f"of all nodes, when node {take.node} was {moment}"
    return f"after {crash} {moment}" + (", a recovery and a second kill" if trial.outcome.follows_kill else "")


def _outside(paths: Collection[str]) -> Message:
    named = ", ".join(map(printable, sorted(paths)[:FILES_NAMED]))
    return joined(
        f"no image has {named}, which the node wrote outside its directory",
        "Keep its data inside, and list files that hold none in `scratch_files`",
    )

"""Chooses which crash images to try, and when. ``telegraft.harness.cluster.tracer.places`` defines the terms.

A valid verdict needs the first round of ``order``, in the states of ``PASSES``. Everything else is an *extra*: it gets
a bounded time and can show a bug, but the verdict does not depend on its end.

A trial in which the node is slow or gives errors is repeated with patience after the others, so that one long wait
does not keep the search from the remaining places. Members that disagree need only one such wait for all images. So a
search that may end early repeats their trial at once.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeAlias

import trio

from telegraft.harness.cluster.tracer.messages import CrashState, Place, Take, Takes
from telegraft.harness.crash_images.order import rounds_of
from telegraft.harness.crash_images.recovery.start_nodes import AGREE
from telegraft.harness.crash_images.trials import Trial, Trials
from telegraft.harness.verdict.violations import REJOIN

PASSES: tuple[tuple[CrashState, ...], ...] = (("kill", "ext4-later"), ("ext4", "posix"))
"""With little time, all kills first would leave none for a power loss. Any state that is not listed is an extra."""

SAMPLED_PLACES = 4

EXTRA_S = 10.0
"""The time for each extra. Visits with other effects may take as long as the first round did."""

EXTRA_AFTER_FINDING_S = 5.0

EXTRA_STATE_ROUNDS = 3
"""Further states count only if they reach every place, so they may take this many times as long as the first round."""

SPARE_UNTIL_S = 220.0
"""As a search nears this age, further visits and kills of starts shrink to their minimum, so that it ends soon."""

CLUSTER_TRIALS = 100
FULL_DURATION_S = 30.0
"""A cut fails only if the other members are in the right state too. So further visits go on until a cluster has been
started on this many images, or after a finding for as long as the first round took. A run whose
``--duration`` is shorter than this gets fewer in proportion."""

Choice: TypeAlias = tuple[Take, CrashState]


class Search:
    """Methods raise ``Undecided``. The caller cancels them with ``limit``, whose deadline a busy machine defers."""

    def __init__(self, trials: Trials, takes: Takes, states: Sequence[CrashState], duration_s: float) -> None:
        self.trials = trials
        self.rounds = rounds_of(takes)
        self._states = states
        self._required = [state for state in states if any(state in group for group in PASSES)]
        self.limit = trio.CancelScope()
        self.may_end_early = False
        """Whether its first finding or a campaign's deadline ends it."""
        self._began_s = trio.current_time()
        self._round_s = 0.0
        self._cluster_trials = CLUSTER_TRIALS * min(duration_s / FULL_DURATION_S, 1)

    # --- what was checked ---

    @property
    def images(self) -> int:
        """The number of distinct images in the first round."""
        return len({take.images[state] for take in self.rounds.first for state in self._required})

    @property
    def passed(self) -> set[Place]:
        """The places whose take of the first round has passed in every required state, and that have never failed."""
        passes = _keys(self.trials.passes)
        takes = (take for take in self.rounds.first if all(_key(take, state) in passes for state in self._required))
        return {take.place for take in takes} - self._failed

    @property
    def checked(self) -> int:
        """The number of places that have passed, or failed in any state."""
        return len(self.passed | self._failed)

    @property
    def visits(self) -> int:
        """The number of visits that have passed or failed in any state."""
        return len({(trial.take.place, trial.take.at_ns) for trial in (*self.trials.passes, *self.trials.failures)})

    @property
    def covered_states(self) -> list[CrashState]:
        """The required states, and the extra ones that have reached every place."""
        passes = _keys(self.trials.passes)
        takes = [take for take in self.rounds.first if take.place not in self._failed]
        return [
            state
            for state in self._states
            if state in self._required or all(_key(take, state) in passes for take in takes)
        ]

    @property
    def _failed(self) -> set[Place]:
        return {failure.take.place for failure in self.trials.failures}

    # --- the steps ---

    @property
    def _ends_s(self) -> float:
        return self.limit.deadline

    async def check_first_round(self) -> bool:
        """Return whether it has finished. A finding decides the verdict, so the round then gets only half the time."""
        began_s = trio.current_time()
        await self.trials.begin()
        if self.trials.hang:
            return True

        def is_over() -> bool:
            return bool(self.trials.failures) and trio.current_time() >= (began_s + self._ends_s) / 2

        await self._try(self._first_round, is_over)
        self._round_s = trio.current_time() - began_s
        return not (is_over() and any(self._is_open(take, state) for take, state in self._first_round()))

    def _first_round(self) -> Iterator[Choice]:
        # A missing sync shows at most places, so a few get every state before a large store uses up the time.
        takes = self.rounds.first
        sample = [self.trials.real_kill, *takes[:: len(takes) // SAMPLED_PLACES + 1]]
        yield from ((take, state) for take in sample for state in self._required)
        if any(failure.state != "kill" for failure in self.trials.failures):  # more of them would mostly repeat that
            yield from ((take, "kill") for take in takes)
        yield from self._in_passes(takes)

    async def check_extra_states(self) -> None:
        states = [state for state in self._states if state not in self._required]
        choices = [(take, state) for state in states for take in self.rounds.first]
        await self._try(lambda: choices, self._timer(EXTRA_STATE_ROUNDS * self._round_s))

    async def check_further_visits(self) -> None:
        """The same place may leave other states, such as in the middle of a series of writes."""
        is_rest_over = self._timer()
        are_effects_over = self._timer(min(self._round_s, self.spare_s / 2))
        if self.trials.real_kill.peers:
            is_rest_over = are_effects_over = self._cluster_timer()
        await self._try(lambda: self._in_passes(self.rounds.other_effects), are_effects_over)
        await self._try(lambda: self._in_passes(self.rounds.rest), is_rest_over)

    @property
    def spare_s(self) -> float:
        return self._began_s + SPARE_UNTIL_S - trio.current_time()

    def _timer(self, wanted_s: float = 0) -> Callable[[], bool]:
        """Return a function that tells whether an extra must end. It gets at most half of the time that is left."""
        wanted_s = EXTRA_AFTER_FINDING_S if self.trials.failures else max(wanted_s, EXTRA_S)
        now_s = trio.current_time()
        until_s = now_s + min(wanted_s, (self._ends_s - now_s) / 2)
        return lambda: trio.current_time() >= until_s

    def _cluster_timer(self) -> Callable[[], bool]:
        trials = self.trials
        is_minimum_over = self._timer()
        after_finding_s = trio.current_time() + self._round_s

        def is_over() -> bool:
            last_s = self._ends_s - 2 * trials.slow_s  # a trial that is cut off has no verdict
            until_s = min(after_finding_s, last_s) if trials.failures else last_s
            return is_minimum_over() and (trials.started >= self._cluster_trials or trio.current_time() >= until_s)

        return is_over

    def _in_passes(self, takes: Sequence[Take]) -> Iterator[Choice]:
        return ((take, state) for states in PASSES for take in takes for state in states if state in self._states)

    async def _try(self, choices: Callable[[], Iterable[Choice]], is_over: Callable[[], bool]) -> None:
        """Begin no trial once the time ``is_over``, except for those that were put off."""
        trials = self.trials
        # An error that was put off may be a finding. Its wait must fit into the time, and so must the starts that
        # confirm the other errors afterwards. Both take longer on a busy machine.
        reserve_s = 2 * trials.wait_s

        # A trial that was put off holds back the harsher states of its place. If it passes, they are still to do.
        for is_patient in (False, True):
            for take, state in choices():
                if is_over() or (is_patient and self._has_hung):
                    break
                if self._is_open(take, state):
                    await trials.run(take, state, is_patient=is_patient)
                must_hurry = trio.current_time() >= self._ends_s - reserve_s
                errors = [trial.outcome.symptom for trial in trials.put_off if trial.outcome.is_unproven]
                do_members_differ = any(error and error.verb == AGREE for error in errors)
                if (must_hurry and errors) or (self.may_end_early and do_members_differ):
                    await self.repeat_put_off()
            await self.repeat_put_off()

    @property
    def _has_hung(self) -> bool:
        """Whether a recovery has never ended. Other slow ones would hang too, and could not make the run valid."""
        symptoms = (failure.outcome.symptom for failure in self.trials.failures)
        return self.trials.hang is not None or any(symptom and symptom.verb == REJOIN for symptom in symptoms)

    def _is_open(self, take: Take, state: CrashState) -> bool:
        """Return whether the image has yet to be tried, and could show something new."""
        trials = self.trials
        milder = self._states[: self._states.index(state) + 1]
        undecided = [trial for trial, _ in trials.undecided]
        suspects = [*trials.failures, *trials.put_off, *(trial for trial in undecided if trial.outcome.symptom)]
        if any(trial.take.place == take.place and trial.state in milder for trial in suspects):
            return False
        return not any(trial.take is take and trial.state == state for trial in (*trials.passes, *undecided))

    async def repeat_put_off(self) -> None:
        """Only the first errors that last are waited for, so begin with the mildest state and the worst symptom."""
        trials = self.trials

        def rank(trial: Trial) -> tuple[bool, int, bool]:
            can_read = trial.outcome.symptom is not None and trial.outcome.symptom.verb == "write"
            return trial.outcome.is_slow, self._states.index(trial.state), can_read

        trials.put_off.sort(key=rank)
        while trials.put_off:
            trial = trials.put_off[0]
            if not (trial.outcome.is_slow and self._has_hung):
                await trials.run(trial.take, trial.state, is_patient=True)
            del trials.put_off[0]


def _key(take: Take, state: CrashState) -> tuple[Place, int, CrashState]:
    return take.place, take.at_ns, state


def _keys(trials: Iterable[Trial]) -> set[tuple[Place, int, CrashState]]:
    return {_key(trial.take, trial.state) for trial in trials}

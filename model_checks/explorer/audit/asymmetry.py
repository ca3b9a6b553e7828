"""Tests that a model has the symmetry that it declares.

The reduction is sound if all states of an orbit lead to the same orbits, and if all or none of them violate a property.
So a model may break a tie by a server's number, and may have one property per server.
"""

from collections.abc import Collection
from itertools import cycle, islice
from random import Random
from typing import Any

from telegraft.model_checks.explorer.audit.mistake import Mistake
from telegraft.model_checks.explorer.audit.probe import Answers, Probe
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.model_checks.explorer.transitions.direct_system import DirectSystem
from telegraft.model_checks.explorer.transitions.state_orbits import StateOrbits
from telegraft.model_checks.explorer.transitions.transition_system import MAX_PERMUTATIONS, Key

ADVICE = "correct `permute` or `permutations`, or run without symmetry"

TRIES_PER_IMAGE = 8
"""Many permutations of a state give the same image."""


class SymmetryCheck:
    """Compares states with their images."""

    def __init__(self, system: DirectSystem, orbits: StateOrbits, probe: Probe) -> None:
        self._system = system
        self._orbits = orbits
        self._probe = probe
        self._shuffled = Random(0).sample(orbits.permutations, len(orbits.permutations))

    def examine(self, state: Any) -> Mistake | None:
        """Compare a state with all its images."""
        key = self._system.encode(state)
        images = self._orbits.images(key)
        return self.lost_data(key, images) or self.in_invariants(key, images) or self.in_steps(key, images)

    def some_images(self, key: Key, count: int, start: int) -> dict[Key, Any]:
        """Return up to ``count`` other images of a state, with their permutations. They vary with ``start``."""
        total = len(self._shuffled)
        start %= total
        images: dict[Key, Any] = {}
        for permutation in islice(cycle(self._shuffled), start, start + min(total, count * TRIES_PER_IMAGE)):
            image = self._orbits.image(permutation, key)
            if image != key:
                images[image] = permutation
            if len(images) == count:
                break
        return images

    def lost_data(self, key: Key, images: Collection[Key]) -> Mistake | None:
        """Repeating a permutation must lead back to the state, which it does not if ``permute`` omits a field."""
        if key in images or len(self._shuffled) == 1:  # with only one, ``permute`` is meant to sort the state
            return None
        permutation = self._orbits.permutations[0]
        passed: set[Key] = set()
        image = self._orbits.image(permutation, key)
        while image not in passed and len(passed) < MAX_PERMUTATIONS:
            passed.add(image)
            image = self._orbits.image(permutation, image)
        if key in passed:
            return None
        evidence = self._both(key, self._orbits.image(permutation, key))
        return Mistake(f"`permute` loses a part of the state; {ADVICE}", evidence)

    def in_invariants(self, key: Key, images: Collection[Key]) -> Mistake | None:
        decode = self._system.decode
        ours = self._probe.violated_invariants(decode(key))
        for image in images:
            theirs = self._probe.violated_invariants(decode(image))
            if bool(ours) != bool(theirs):
                return self._in_properties(key, image, ours | theirs)
        return None

    def in_steps(self, key: Key, images: dict[Key, Any]) -> Mistake | None:
        ours = self._probe.answers(self._system.decode(key))
        our_keys = self._successors(ours)
        for image, permutation in images.items():
            theirs = self._probe.answers(self._system.decode(image))
            if bool(ours.violated) != bool(theirs.violated):
                return self._in_properties(key, image, ours.violated | theirs.violated)
            if theirs.failures and not ours.failures:
                evidence = (*self._both(key, image), f"only the latter raises {theirs.failures[0].error!r}")
                return Mistake(f"the model is not symmetric; {ADVICE}", evidence)
            if self._successors(theirs) == {self._orbits.image(permutation, each) for each in our_keys}:
                continue

            for which, one, other in (("former", ours, theirs), ("latter", theirs, ours)):
                if step := self._unmatched_step(key, one, other):
                    evidence = (*self._both(key, image), f"only the {which} has a step like {step}")
                    return Mistake(f"the steps or bounds are not symmetric; {ADVICE}", evidence)
        return None

    def in_goal(self, name: str, state: Any) -> Mistake | None:
        """Return a mistake if a goal may be met only in an image of a reachable state, which need not be reachable."""
        initial = set(self._system.initial())
        if all(initial.issuperset(self.some_images(key, TRIES_PER_IMAGE, 0)) for key in initial):
            return None
        images = map(self._system.decode, self._orbits.images(self._system.encode(state)))
        if len({name in self._probe.answers(image).met for image in images}) == 1:
            return None
        reason = (
            f"neither {name!r} nor the initial states are symmetric, so it may be unreachable; run without symmetry"
        )
        return Mistake(reason, hides_states=False)

    def _successors(self, answers: Answers) -> set[Key]:
        return {self._system.encode(step.after) for step in answers.steps if step.bound is None}

    def _unmatched_step(self, key: Key, one: Answers, other: Answers) -> str:
        """Return a step of ``one`` into another orbit that ``other`` does not reach, or ""."""
        reached = self._system.canonical({key, *self._successors(other)})
        unmatched = (
            f"{action_text(action)}, to {snapshot(after)}"
            for action, after, bound in one.steps
            if bound is None and self._orbits.representative(self._system.encode(after)) not in reached
        )
        return min(unmatched, default="")

    def _in_properties(self, key: Key, image: Key, violated: set[str]) -> Mistake:
        evidence = (*self._both(key, image), "it holds for only one of them")
        return Mistake(f"the property {min(violated)!r} is not symmetric; {ADVICE}", evidence)

    def _both(self, key: Key, image: Key) -> tuple[str, str]:
        return f"state: {snapshot(self._system.decode(key))}", f"permuted: {snapshot(self._system.decode(image))}"

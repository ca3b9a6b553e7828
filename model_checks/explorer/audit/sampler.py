"""Picks states for the audit while a search runs, because a mistake may show only far from the initial states.

It keeps one state for each *occasion*: the first use of an action, a random draw, merged named tuples, or a lack of
symmetry. Of the states in the first level with that occasion it keeps the smallest, so the choice depends neither on
the hash seed nor on the number of workers.
"""

import re
from collections.abc import Collection, Iterable
from functools import lru_cache

from telegraft.model_checks.explorer.audit.asymmetry import SymmetryCheck
from telegraft.model_checks.explorer.audit.model_audit import Audit
from telegraft.model_checks.explorer.notation import action_name
from telegraft.model_checks.explorer.search.search_base import Observer, Sample
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.model_checks.explorer.transitions.direct_system import DirectSystem, ExactSystem
from telegraft.model_checks.explorer.transitions.transition_system import DeadlineCheck, Key, no_deadline

MAX_KINDS_OF_ACTION = 100

IMAGES_PER_ORBIT = 8
THOROUGH_ORBITS = 2000
"""The steps of later orbits are compared with those of one image. Invariants are always tested on all images."""

ASYMMETRY = "asymmetry"


class Sampler(Observer):
    """Observes the search of a direct system."""

    def __init__(self, system: DirectSystem, audit: Audit) -> None:
        super().__init__()
        self._system = system
        self._audit = audit
        self._level = 0
        self._states = 0
        steps = (step for each in audit.examined.values() for step in each.answers.steps)
        self._kinds = {_kind(action_name(step.action)) for step in steps}
        self._generator = audit.probe.random_state()

        self._symmetry = None
        if system.orbits is not None:
            self._symmetry = SymmetryCheck(system, system.orbits, audit.probe)
            system.orbits.on_orbit = self._compare_images

    def expanded(self, keys: Collection[Key], names: Iterable[str], check: DeadlineCheck = no_deadline) -> None:
        if len(self._kinds) < MAX_KINDS_OF_ACTION and (kinds := set(map(_kind, names)) - self._kinds):
            self._find_first_uses(keys, set(sorted(kinds)[:MAX_KINDS_OF_ACTION]))
        if self._generator and self._wants("draw") and self._audit.probe.random_state() != self._generator:
            self._find_draws(keys, check)
        if isinstance(self._system, ExactSystem) and self._wants("merge"):
            self._find_merges(keys, check)
        if self._symmetry is not None and self._wants(ASYMMETRY):
            self._compare_steps(self._symmetry, keys, check)

        self._states += len(keys)
        self._level += 1

    def _wants(self, occasion: str) -> bool:
        return occasion not in self.samples or self.samples[occasion].level == self._level

    def _keep(self, occasion: str, key: Key) -> None:
        state = self._system.decode(key)
        self.add(occasion, Sample(self._level, snapshot(state), state))

    def _find_first_uses(self, keys: Collection[Key], kinds: set[str]) -> None:
        system = self._system
        self._kinds |= kinds
        for key in keys:
            names = map(action_name, system.specification.actions(system.constants, system.decode(key)))
            for kind in kinds.intersection(map(_kind, names)):
                self._keep(f"action {kind}", key)

    def _find_draws(self, keys: Collection[Key], check: DeadlineCheck) -> None:
        self._generator = self._audit.probe.random_state()
        for key in keys:
            check()
            self._audit.probe.answers(self._system.decode(key))
            if self._audit.probe.random_state() != self._generator:
                self._generator = self._audit.probe.random_state()
                self._keep("draw", key)

    def _find_merges(self, keys: Collection[Key], check: DeadlineCheck) -> None:
        for key in keys:
            check()
            if self._audit.merged_classes(self._system.decode(key)):
                self._keep("merge", key)

    def _compare_steps(self, symmetry: SymmetryCheck, keys: Collection[Key], check: DeadlineCheck) -> None:
        count = IMAGES_PER_ORBIT if self._states < THOROUGH_ORBITS else 1
        for key in keys:
            check()
            if symmetry.in_steps(key, symmetry.some_images(key, count, start=self._level * count)):
                self._keep(ASYMMETRY, key)

    def _compare_images(self, key: Key, representative: Key, images: Collection[Key]) -> None:
        if self._symmetry is None or not self._wants(ASYMMETRY):
            return
        if self._symmetry.lost_data(key, images):
            self._keep(ASYMMETRY, key)
        elif self._symmetry.in_invariants(representative, images):
            self._keep(ASYMMETRY, representative)


@lru_cache(maxsize=4096)
def _kind(name: str) -> str:
    """Return the first word of an action's name, which may include arguments, as in "send 2"."""
    word = re.search(r"[^\W\d]+(\.[^\W\d]+)?", name)
    return word[0] if word else ""

"""Keeps the plans that reach new code, and derives variants from them, as a coverage-guided fuzzer does.

A variant has its parent's seed. It therefore repeats its parent's run up to the first change, and so starts from the
rare state that made the parent worth keeping.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.faults.kinds import FAULT_KINDS
from telegraft.harness.simulation.cluster.moments import MOMENTS
from telegraft.harness.simulation.cluster.outcome import Outcome
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.code_coverage import BlockId

MAX_FAULTS = 600
"""Plans with more get no further ones, so that variants of variants stay within a seed's CPU limit."""

SHIFTS_S = (-0.3, -0.03, -0.003, 0.003, 0.03, 0.3)


class KeptPlan(NamedTuple):
    plan: Plan
    discovered: frozenset[BlockId]
    """The blocks that no earlier passing plan had reached."""


class Corpus:
    """The coverage of a campaign, and the passing plans that added to it. There is at most one plan for each block."""

    def __init__(self) -> None:
        self.hits: Counter[BlockId] = Counter()
        """How many plans reached each block."""
        self.kept: list[KeptPlan] = []
        self._reached_by_kept: set[BlockId] = set()

    def add(self, plan: Plan, outcome: Outcome) -> None:
        discovered = outcome.reached - self._reached_by_kept
        self.hits.update(outcome.reached)
        if discovered and outcome.failure is None:
            self.kept.append(KeptPlan(plan, discovered))
            self._reached_by_kept |= discovered

    def rarest_first(self) -> list[Plan]:
        """Return the kept plans, ordered by how seldom the campaign reached what they discovered."""
        return [kept.plan for kept in sorted(self.kept, key=self._rarity, reverse=True)]

    def variants(self, numbers: Iterable[int]) -> dict[int, Plan]:
        """Return a variant for each number, or none if no plan is kept. Plans that reach rare code are favored."""
        if not self.kept:
            return {}

        plans = [kept.plan for kept in self.kept]
        weights = [self._rarity(kept) for kept in self.kept]
        variants = {}
        for number in numbers:
            random = substream(number, "variant")
            [parent] = random.choices(plans, weights)
            variants[number] = replace(vary(parent, random), variant=number)
        return variants

    def _rarity(self, kept: KeptPlan) -> float:
        return 1 / min(self.hits[block] for block in kept.discovered)


def vary(plan: Plan, random: Random) -> Plan:
    """Return the plan with a few of its faults changed, or with other timing.

    A variant has only the kinds of faults that its parent has, because a narrow theme sets up the conditions for those.
    """
    if not plan.faults:
        return replace(plan, seed=random.getrandbits(31))  # only the seed varies its workloads
    if plan.mode == "calm" or random.random() < 0.15:
        return replace(plan, timing_seed=random.getrandbits(16))

    faults = list(plan.faults)
    for _ in range(random.choice((1, 2, 4, 8))):
        if faults:
            position = random.randrange(len(faults))
            change = random.choice(CHANGES)
            faults[position : position + 1] = change(faults[position], plan, random)
    return replace(plan, faults=tuple(faults))


def _moved_near(fault: Fault, time_s: float, plan: Plan, random: Random) -> Fault:
    at_s = round(time_s + random.choice(SHIFTS_S), 3)
    return replace(fault, at_s=at_s if 0 <= at_s < plan.duration_s else time_s)


def _shift(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    return [_moved_near(fault, fault.at_s, plan, random)]


def _resize(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    longest_s = max(other.duration_s for other in plan.faults)
    duration_s = round(fault.duration_s * random.choice((0.25, 0.5, 2, 4)), 3)
    return [replace(fault, duration_s=min(duration_s, longest_s))]


def _reseed(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    return [replace(fault, seed=random.getrandbits(16))]


def _retarget(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    return [replace(fault, node=random.randint(0, plan.voters + plan.learners))]


def _aim(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    return [replace(fault, trigger=random.choice(list(MOMENTS)), hits_peer=random.random() < 0.3)]


def _overlap(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    """Add a copy of another fault of the plan at about the same time."""
    if len(plan.faults) >= MAX_FAULTS:
        return [fault]
    return [fault, _moved_near(random.choice(plan.faults), fault.at_s, plan, random)]


def _drop(fault: Fault, plan: Plan, random: Random) -> list[Fault]:
    """Remove a fault. An operator's action stays, because it may add the node that a later fault names."""
    return [] if fault.kind in FAULT_KINDS else [fault]


CHANGES: tuple[Callable[[Fault, Plan, Random], list[Fault]], ...] = (
    _shift,
    _resize,
    _reseed,
    _retarget,
    _aim,
    _overlap,
    _drop,
)
"""Each returns what replaces one fault of a plan."""

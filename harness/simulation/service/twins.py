"""Checks one version of a state machine by giving the same commands to several copies that are treated differently.

Replicas differ in the queries that they answer, and in when they take and restore snapshots. Each twin differs from
another in one such way, so a disagreement tells its cause.

Only behavior decides: results, digests and the content of snapshots. Attributes merely explain a disagreement, so a
cache that snapshots omit, or that a query fills, is no failure.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import islice
from random import Random
from typing import Any

from telegraft.harness.message import Text, joined
from telegraft.harness.simulation.service import diagnosis
from telegraft.harness.simulation.service.attributes import changes, contents_of, shared_values
from telegraft.harness.simulation.service.diagnosis import Diagnosis, described
from telegraft.harness.simulation.service.instance import Factory, Instance, Result, Step
from telegraft.harness.simulation.service.outside_calls import OutsideCalls
from telegraft.impl.embedded.values import short_hash

RESTORE_SHARE = 0.5
"""The share of the commands after which twins are restored. Some damage shows only after several commands in a row."""

MAX_NAMED = 3

LOST = "{path} is {before} before snapshot() and {after} after restore()"
DIFFERS = "{path} is {before} in one and {after} in the other"


def listed(clues: Iterable[str]) -> str:
    """Return the first few clues as the end of a sentence."""
    text = "; ".join(islice(clues, MAX_NAMED))
    return f": {text}" if text else ""


def restores_after(step: Step) -> bool:
    """Depends only on the step, so that a failure survives the removal of other steps."""
    return step.context is not None and Random(step.context.index).random() < RESTORE_SHARE


class Twins:
    """Copies of one state machine. Methods raise ``Diagnosis``."""

    def __init__(self, factory: Factory, invariants: Sequence[Callable[[Any], object]]) -> None:
        self.factory = factory
        self._invariants = invariants
        self._calls = OutsideCalls()
        self.steps: list[Step] = []
        self.results: list[Result] = []

        self._idle = Instance(factory)  # gets no command
        self._plain = Instance(factory)  # only applies commands
        self._inspected = Instance(factory)  # the invariants see it, and may change it by accident
        self._saved = Instance(factory)  # also takes snapshots
        self.main = Instance(factory, self._calls.watching)
        """Also takes snapshots and answers queries."""
        self._restored = Instance(factory)  # its state keeps moving to a new object, as at a restart
        self._overwritten = Instance(factory)  # its state keeps moving to an outdated object, as on a slow follower
        self._outdated = Instance(factory)
        self._answers: dict[tuple[bytes, str], Result] = {}  # by the hash of the digest, and the query

        self._initial_shared = shared_values(self._idle.machine)
        self._initial_snapshot = self._idle.snapshot()
        self.snapshot = self.main.snapshot()
        """The latest of ``main``."""
        self._restore_twins()

    def run(self, step: Step) -> Result:
        """Run a step on all twins that take it, and return its result."""
        before = self.snapshot
        result = self.main.run(step)
        self.steps.append(step)
        self.results.append(result)
        if self._calls.forbidden:
            detail = f"{step} calls {self._calls.forbidden}, which differs between nodes and in a replay"
            raise Diagnosis(
                diagnosis.NOT_DETERMINISTIC, joined(detail, "Use the context, or let the caller pass the value")
            )
        if result.kind == "unserializable" or (result.kind == "raised" and step.context):
            raise Diagnosis(diagnosis.EXCEPTION, f"{step} {result.text}", result.error)

        self.snapshot = self.main.snapshot()
        if step.context is None:
            self._check_query(step, result, before)
        else:
            self._check_command(step, result, before)

        for twin in (self._restored, self._overwritten):
            if symptom := self._disagreement(step, result, twin, "a replica that was restored from a snapshot"):
                raise self.explain(symptom, twin, was_restored=True)
        if step.context is None:
            self._check_digest(step, result)
        if restores_after(step):
            self._restore_twins()
        return result

    def _restore_twins(self) -> None:
        self._restored = Instance(self.factory).restore(self._restored.snapshot())
        source = self._overwritten
        self._overwritten = self._outdated.restore(source.snapshot())
        self._outdated = source

    def _check_query(self, step: Step, result: Result, before: bytes) -> None:
        if changed := self.state_changes(before, self.snapshot):
            found = self._read_effects(f"{step} changes the snapshot")
            raise found or self.explain(f"two snapshots of one state differ{changed}", self._saved)
        again = self.main.run(step)
        if again != result:
            raise self.explain(f"{step} {result.text}, and if it is repeated, it {again.text}", self._saved)

    def _check_digest(self, step: Step, result: Result) -> None:
        """Two states in which a query has different answers must have different digests."""
        earlier = self._answers.setdefault((short_hash(self.main.digest()), repr(step.request)), result)
        if earlier != result:
            detail = (
                f"{step} {earlier.text} in one state and {result.text} in another, but both have one state_digest()"
            )
            raise Diagnosis(diagnosis.INCOMPLETE_DIGEST, joined(detail, "Return all of the state from it"))

    def _check_command(self, step: Step, result: Result, before: bytes) -> None:
        if changed := self.state_changes(self._initial_snapshot, self._idle.snapshot()):
            raise self.explain(f"{step} changes the snapshot of another object{changed}", self._idle)

        for twin in (self._plain, self._saved):
            if symptom := self._disagreement(step, result, twin, "another replica"):
                raise self.explain(symptom, twin)
        if self.state_changes(self.snapshot, self._saved.snapshot()):
            raise self.explain(f"after {step}, the snapshots of two replicas differ", self._saved)

        if result.kind == "refused" and (changed := self.state_changes(before, self.snapshot)):
            detail = joined(
                f"{step} {result.text}, but has an effect{changed}", "Raise Refused before changing anything"
            )
            raise Diagnosis(diagnosis.REFUSAL_CHANGES_STATE, detail, result.error)

        self._inspected.replay([step])
        for invariant in self._invariants:
            self._check_invariant(invariant, step)

    def _check_invariant(self, invariant: Callable[[Any], object], step: Step) -> None:
        name = getattr(invariant, "__name__", "an invariant")
        violated = f"{name} does not hold after {step}"
        try:
            holds = invariant(self._inspected.machine)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            if diagnosis.is_failed_assertion(error):
                raise Diagnosis(diagnosis.INVARIANT, f"{violated}: {described(error)}", error) from None
            raise Diagnosis(diagnosis.UNUSABLE, f"{name} raises {described(error)} after {step}", error) from None

        # A complaint, conditions without all(), or a method that is not called would count as true.
        if isinstance(holds, Iterable | Awaitable) or callable(holds):
            detail = f"{name} returns {diagnosis.shown(holds)}, but must assert or return True or False"
            raise Diagnosis(diagnosis.UNUSABLE, detail)
        if holds is not None and not holds:
            raise Diagnosis(diagnosis.INVARIANT, violated)

    def _disagreement(self, step: Step, expected: Result, twin: Instance, name: str) -> str:
        result = twin.run(step)
        if result != expected:
            return f"{step} {expected.text}, but on {name} it {result.text}"
        if twin.digest() != self.main.digest():
            return f"after {step}, {name} has another state_digest()"
        return ""

    def state_changes(self, first: bytes, second: bytes, *wording: str) -> str:
        """Describe how the states in two snapshots differ, or return "". Equal states may have different bytes."""
        if first == second:
            return ""

        def restored(snapshot: bytes) -> dict[str, str]:
            return contents_of(Instance(self.factory).restore(snapshot).machine).values

        values = restored(first)
        found = changes(values, restored(second), *wording)
        unstable = changes(values, restored(first)) if found else {}  # such as the time of the object's creation
        return listed(clue for attribute, clue in found.items() if attribute not in unstable)

    def answer(self, query: Step, index: int) -> Result:
        """Return the result of a query after the commands up to a log index."""
        last_index = next((step.context.index for step in reversed(self.steps) if step.context), 0)
        if index >= last_index and self.steps and self.steps[-1] is query:
            return self.results[-1]

        copy = Instance(self.factory)
        copy.replay(step for step in self.steps if step.context and step.context.index <= index)
        return copy.run(query)

    # --- explanations ------------------------------------------------------------------------------------------------

    def explain(self, symptom: str, other: Instance, *, was_restored: bool = False) -> Diagnosis:
        """Name the most likely reason why ``other`` disagrees with ``main``."""
        if shared := changes(self._initial_shared, shared_values(self._idle.machine)):
            cause = f"Some state is outside of the object{listed(shared.values())}"
            return Diagnosis(diagnosis.SHARED_STATE, joined(symptom, cause, "Create it in __init__"))

        ours = contents_of(self.main.machine)
        theirs = contents_of(other.machine)
        if found := self._losses(symptom) if was_restored else self._read_effects(symptom):
            return found
        clues = changes(ours.values, theirs.values, DIFFERS) or changes(ours.layout, theirs.layout, DIFFERS)
        if was_restored and not clues and not self._calls.suspects:
            return Diagnosis(diagnosis.INCOMPLETE_SNAPSHOT, symptom)  # the state is opaque, such as a database
        return self.not_deterministic(symptom + listed(clues.values()))

    def not_deterministic(self, symptom: Text) -> Diagnosis:
        if self._calls.suspects:
            symptom = joined(symptom, f"The code calls {', '.join(islice(self._calls.suspects, MAX_NAMED))}")
        return Diagnosis(diagnosis.NOT_DETERMINISTIC, symptom)

    def _read_effects(self, symptom: str) -> Diagnosis | None:
        """Repeat the steps, and blame the queries and snapshots that change an attribute, if there are any."""
        copy = Instance(self.factory)
        clues: dict[str, str] = {}
        for step in self.steps:
            copy.replay([step])
            before = contents_of(copy.machine)
            if step.context is None:
                copy.run(step)
            else:
                copy.snapshot()
            after = contents_of(copy.machine)

            reader = "snapshot()" if step.context else step
            changed = changes(before.values, after.values) or changes(before.layout, after.layout)
            for attribute, clue in changed.items():
                clues.setdefault(attribute, f"in {reader}, {clue}")
        return Diagnosis(diagnosis.READ_CHANGES_STATE, symptom + listed(clues.values())) if clues else None

    def _losses(self, symptom: str) -> Diagnosis | None:
        """Repeat the commands, and blame the attributes that do not survive a snapshot, if there are any."""
        copy = Instance(self.factory)
        follower = Instance(self.factory)
        lost: dict[str, str] = {}
        kept: dict[str, str] = {}
        rearranged: dict[str, str] = {}
        set_orders: set[str] = set()
        for step in self.steps:
            before = contents_of(copy.machine)
            snapshot = copy.snapshot()
            after = contents_of(Instance(self.factory).restore(snapshot).machine)
            lost = changes(before.values, after.values, LOST) | lost
            kept = changes(before.values, contents_of(follower.restore(snapshot).machine).values, LOST) | kept
            rearranged = changes(before.layout, after.layout, LOST) | rearranged
            set_orders |= before.set_orders | after.set_orders
            copy.replay([step])

        if leftovers := [clue for attribute, clue in kept.items() if attribute not in lost]:
            detail = f"{symptom}. restore() keeps a part of the state that it must replace{listed(leftovers)}"
            return Diagnosis(diagnosis.INCOMPLETE_RESTORE, detail)
        if not lost and set_orders.issuperset(rearranged):
            return self.not_deterministic(symptom + listed(rearranged.values())) if rearranged else None
        detail = f"{symptom}. snapshot() or restore() loses a part of the state{listed((lost or rearranged).values())}"
        return Diagnosis(diagnosis.INCOMPLETE_SNAPSHOT, detail)

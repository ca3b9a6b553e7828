"""Computes the correct result of each step from the user's own code, and checks that two versions of it agree."""

from collections.abc import Sequence

from linearizability.shrinking import shrink
from telegraft.harness.message import joined, prefixed
from telegraft.harness.simulation.service.attributes import changes, contents_of
from telegraft.harness.simulation.service.definition import Service
from telegraft.harness.simulation.service.diagnosis import INCOMPATIBLE_UPGRADE, SHARED_STATE, UNUSABLE, Diagnosis
from telegraft.harness.simulation.service.instance import Factory, Instance, Result, Step
from telegraft.harness.simulation.service.twins import DIFFERS, Twins, listed, restores_after

MAX_REDUCTION_STEPS = 1500
"""The steps that all attempts to reduce a failure may run together, apart from the failing one."""


class Reference:
    """The service without a cluster. Methods raise ``Diagnosis``, and so does the constructor."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self.steps: list[Step] = []
        self.version = service.version
        """The version of the last command."""
        self.twins = {service.version: Twins(service.machine, service.invariants)}
        """By the version of their code."""

        # During a rolling upgrade, snapshots pass in both directions. Each of these has one from the other version.
        self._migrated: dict[int, Instance] = {}
        if service.upgrade is not None:
            self.twins[service.version + 1] = Twins(service.upgrade, service.invariants)

    def run(self, step: Step) -> Result:
        """Run a step on each version that a node may still have, and return the result of the oldest."""
        self.steps.append(step)
        if step.context is not None:
            self.version = max(self.version, step.context.version)

        results = {version: self._run_on(version, step) for version in self.twins if version >= self.version}
        expected = results[self.version]
        if len(results) > 1 and step.context is not None:
            self._compare_versions(step, *results.values())

        for version, result in results.items():
            if version in self._migrated:
                self._check_migrated(version, step, result)
        if len(results) > 1 and restores_after(step):
            old, new = self.twins
            self._migrated[new] = _migrate(self.twins[new].factory, new, self.twins[old].snapshot, old)
            self._migrated[old] = _migrate(self.twins[old].factory, old, self.twins[new].snapshot, new)
        return expected

    def _run_on(self, version: int, step: Step) -> Result:
        try:
            return self.twins[version].run(step)
        except Diagnosis as found:
            if version > self._service.version:
                found.detail = prefixed(f"in version {version}, ", found.detail)
            raise

    def _compare_versions(self, step: Step, old_result: Result, new_result: Result) -> None:
        old, new = self.twins.values()
        written = f"{step} was written under version {self.version}"
        advice = "Make the change depend on context.version"
        if new_result != old_result:
            detail = f"{written} and {old_result.text}, but with the upgraded code it {new_result.text}"
            raise Diagnosis(INCOMPATIBLE_UPGRADE, joined(detail, advice))
        if old.main.digest() != new.main.digest():
            detail = f"{written}, and the upgraded code then has another state_digest()"
            raise Diagnosis(INCOMPATIBLE_UPGRADE, joined(detail, advice))

    def _check_migrated(self, version: int, step: Step, expected: Result) -> None:
        migrated = self._migrated[version]
        result = migrated.run(step)
        if result != expected:
            ours = contents_of(self.twins[version].main.machine).values
            clues = changes(ours, contents_of(migrated.machine).values, DIFFERS)
            detail = f"in version {version}, {step} {expected.text}, but after a snapshot of the other version it"
            raise Diagnosis(INCOMPATIBLE_UPGRADE, f"{detail} {result.text}{listed(clues.values())}")


def _migrate(factory: Factory, version: int, snapshot: bytes, source: int) -> Instance:
    try:
        return Instance(factory).restore(snapshot)
    except Diagnosis as found:
        found.name = INCOMPATIBLE_UPGRADE
        situation = f"during the upgrade, version {version} gets a snapshot of version {source}, and "
        found.detail = prefixed(situation, found.detail)
        raise


def reduce_steps(service: Service, steps: Sequence[Step], found: Diagnosis) -> tuple[list[Step], Diagnosis]:
    """Return as few of the steps as fail in the same way without a cluster, and their diagnosis."""
    if found.name in (SHARED_STATE, UNUSABLE):
        return list(steps), found  # shared state cannot be reset for another attempt

    *earlier, last = steps

    def fails_alike(rest: list[Step]) -> bool:
        nonlocal found
        again = _diagnosis_of_last(service, [*rest, last])
        if again is None or (again.name, again.place) != (found.name, found.place):
            return False
        found = again
        return True

    kept = shrink(earlier, fails_alike, MAX_REDUCTION_STEPS, from_end=True).items
    return [*kept, last], found


def _diagnosis_of_last(service: Service, steps: Sequence[Step]) -> Diagnosis | None:
    reference = Reference(service)
    try:
        for step in steps:
            reference.run(step)
    except Diagnosis as found:
        return found if len(reference.steps) == len(steps) else None
    return None

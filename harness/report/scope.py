"""Words the one line of a summary that says what a run or a campaign has checked, and what it has not."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from linearizability.shared_output.formatting import plural
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import CrashOutcome, VerdictName

CHECK_COMMAND = "`check`"
DIGESTS = "the members' agreement on `digest`"
POWER_LOSS = "power-loss"

FAMILIES_NAMED = 3
"""More families than this are counted. The report names them all."""


@dataclass
class Scope:
    """``not_tried`` has faults; the other lists have properties and parts of the run."""

    checked: list[str] = field(default_factory=list)
    not_checked: list[str] = field(default_factory=list)
    not_tried: list[str] = field(default_factory=list)

    def add(self, other: Scope) -> None:
        """Add what another run has checked and has left unchecked."""
        self.checked = list(dict.fromkeys([*self.checked, *other.checked]))
        self.not_checked = list(dict.fromkeys([*self.not_checked, *other.not_checked]))

    def line(self) -> str:
        checked = self.checked if self.checked or self.not_checked else ["nothing"]
        parts = {"Checked": checked, "Not checked": self.not_checked, "Not tried": self.not_tried}
        return " ".join(f"{label}: {'; '.join(items)}." for label, items in parts.items() if items)


def scope_of(result: Result) -> Scope:
    scope = scope_of_checks(result)
    if result.crash_images:
        add_crash_images(scope, result.crash_images)
        if result.has_leader and result.crash_images.nodes == 1 and result.crash_images.states:
            scope.not_tried.insert(0, "a cluster, which needs --nodes 3")
    else:
        scope.not_tried = faults_left_out(result.faults, result.faults_not_tried)
    return scope


def has_history(result: Result) -> bool:
    """Return whether the run has replies to check. The calls of ``load`` have none."""
    return result.guarantee != CHECK_COMMAND


def scope_of_checks(result: Result) -> Scope:
    """Return the scope of a run without its faults. A check that gave no verdict counts as not checked."""
    scope = Scope()
    verdicts: dict[str, VerdictName | None] = {}
    if has_history(result):
        verdicts[_history_property(result)] = result.history_verdict
    if result.check:
        verdicts[CHECK_COMMAND] = result.check.verdict
    if result.digest and result.digest.verdict:  # otherwise ``not_checked`` or a doubt says why there is none
        verdicts[DIGESTS] = result.digest.verdict
    if result.protocol:
        verdicts["the logged steps"] = result.protocol.verdict
    for name, verdict in verdicts.items():
        names = scope.checked if verdict in ("valid", "invalid") else scope.not_checked
        names.append(name)

    scope.not_checked += result.not_checked
    return scope


def _history_property(result: Result) -> str:
    if result.history_verdict not in ("valid", "invalid"):
        return "a history that got no verdict"
    if result.history_verdict == "invalid":  # the chat's rules or a model's own may be what it violates
        return result.guarantee or "the history"
    if result.coverage:
        return "linearizability and the chat's rules"
    return result.guarantee or "linearizability"


def add_crash_images(scope: Scope, images: CrashOutcome) -> None:
    has_power_loss = len(images.states) > 1
    is_cluster = images.nodes > 1
    if images.checked:
        crashes = "kills and power losses" if has_power_loss else "kills"
        scope.checked.append(f"recovery from {crashes} of all nodes" if is_cluster else f"recovery from {crashes}")
    if left := images.places - images.checked:
        scope.not_checked.append(f"{left:,} of {plural(images.places, 'place')} in the file calls")
    if is_cluster:
        scope.not_checked.append("other visits of the places, and races that have no place of their own")
    if images.start_errors and images.start_errors.injected:
        scope.checked.append("recovery from failed calls during a start")
    for label, faults in (("kills", images.start_kills), ("errors", images.start_errors)):
        if faults and (left := faults.kinds - faults.injected):
            scope.not_checked.append(f"{label} at {left:,} of {plural(faults.kinds, 'kind')} of calls in a start")

    if not images.states:
        scope.not_tried.append("crashes during the workload, which need --faults crash-images")
    elif not has_power_loss:
        scope.not_tried.append("power loss, which needs --lose-unsynced")
    elif images.start_kills:
        scope.not_tried.append("power loss during a start")
    if is_cluster:
        scope.not_tried.append("faults other than crashes")


def faults_left_out(started: Mapping[str, int], not_requested: Sequence[str]) -> list[str]:
    """Return the families of which no fault started, as at most one item.

    Power loss is always named, since only it shows a missing sync.
    """
    if not any(started.values()):
        return ["any fault"]

    idle = [family for family, count in started.items() if not count]
    names = sorted([*not_requested, *idle], key=lambda name: name != POWER_LOSS)
    if len(names) > FAMILIES_NAMED:
        return [f"{names[0]} and {len(names) - 1} other kinds of fault"]
    return [", ".join(names)] if names else []

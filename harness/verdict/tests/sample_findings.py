"""The findings of a valid run, for tests to vary."""

from typing import Any

from telegraft.harness.chat.checks import chat_sanity_rows
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.workloads.chat import KINDS
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import decide, sanity_rows
from telegraft.harness.verdict.findings import Findings, success_row
from telegraft.harness.verdict.violations import FailedRestart
from telegraft.harness.workloads.recorder import Tally

PARAMS = ChatParams(seed=1)

FAILED_RESTART = FailedRestart(name="node 1", cannot="restart", lost="", error="bad header")


def all_tested(faults: dict[str, int]) -> dict[str, dict[str, int]]:
    return {family: {"tested": number, "untested": 0, "missed": 0} for family, number in faults.items()}


def findings(
    markers_moved: int = 40, told: dict[str, int] | None = None, kinds: tuple[str, ...] = KINDS, **changes: Any
) -> Findings:
    """A run with nothing to object to, with these changes."""
    good: dict[str, Any] = {
        "history_check": HistoryCheck("valid", "all is explained", 0.5, 2000),
        "operations": {kind: Tally(ok=200, rejected=3) for kind in KINDS},
        "faults": {"kill": 2, "pause": 1},
        "leader_changes": 2,
        "updates_until_healed": 900,
    }
    good["fault_outcomes"] = all_tested((good | changes)["faults"])

    tallies = {kind: (good | changes)["operations"].get(kind, Tally()) for kind in kinds}
    good["workload_rows"] = [
        *(success_row(kind, tally.ok - tally.rejected) for kind, tally in tallies.items()),
        *chat_sanity_rows(markers_moved, told or {"events": 500, "sync": 290, "socket": 10}),
    ]
    return Findings(**(good | changes))


def verdict(found: Findings, params: ChatParams = PARAMS) -> tuple[str, str]:
    return decide(found, sanity_rows(params, found))

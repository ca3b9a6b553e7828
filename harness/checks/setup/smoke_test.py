"""Says whether the set-up has worked in a run without faults, and what to do next.

Such a run only asks whether the harness can start the nodes and whether each node serves clients. One successful
operation of each kind is then enough for ``valid``.
"""

import os
import shlex
from collections.abc import Mapping
from pathlib import Path

from telegraft.harness.checks.check import Explained
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.message import Text, joined
from telegraft.harness.params.base import DEFAULT_NODES, SYSTEM_FILES
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, hints
from telegraft.harness.verdict.findings import Findings, Outlined
from telegraft.harness.verdict.remarks import NO_COMMAND, Hint
from telegraft.harness.verdict.result_keys import SmokeTest, SystemKeys
from telegraft.harness.workloads.recorder import Tally
from telegraft.impl.cli.portable_paths import portable


class Smoke(SystemCheck):
    def explain(self, findings: Findings) -> Explained:
        if not self.params.is_smoke_test or findings.interrupted:
            return

        tallies = findings.operations
        # A slow worker is no fault of the set-up.
        problems = [doubt for doubt in findings.doubts if not isinstance(doubt, doubts.StillCatchingUp)]
        works = not (findings.crashes or problems or findings.liveness or findings.history_check.is_unreadable)
        works &= all(kind in tallies and tallies[kind].ok for kind in self.params.kinds)
        found: list[Hint] = [hints.AdapterWorks(detail=format_successes(tallies))] if works else []
        if findings.leader_problem:
            found.append(hints.NoLeaderFound(detail=findings.leader_problem))

        checked = "`check` passed" if self.params.has_load else "every reply was correct"
        headline: Text = joined(f"{self.words.name} works and {checked}", "No faults were injected")
        if findings.history_check.verdict == "invalid":
            found.append(hints.AdapterSuspected(is_toml_file=self.params.adapter.endswith(".toml")))
            headline = ""
        elif findings.violations:
            headline = ""
        elif not works:
            headline = f"{self.words.name} does not work yet"
        elif findings.history_check.verdict == "unknown":
            headline = f"{self.words.name} works, but its replies could not be checked"

        yield from found
        yield Outlined(headline)
        if self.run.course.has_ended_early:  # the control names the possible causes itself
            found = [hint for hint in found if not isinstance(hint, hints.AdapterSuspected)]
        outcome = SmokeTest(
            works=works,
            headline=str(headline),
            hints=[hint.sentence(NO_COMMAND) for hint in found],
            go_on=next_command(self.params, self.system, self.run.folder.root) if works and headline else "",
        )
        yield SystemKeys(adapter=outcome)


def format_successes(tallies: Mapping[str, Tally]) -> str:
    """Format the success counts as ``read 120, write 80 of 82``."""
    return ", ".join(
        f"{kind} {tally.ok:,}" + (f" of {tally.completed + tally.pending:,}" if tally.ok < tally.completed else "")
        for kind, tally in sorted(tallies.items())
    )


def next_command(
    params: SystemParams, system: System, root: Path, faults: str = "", *, may_lose_unsynced: bool = True
) -> str:
    """Return the shortest command that tests the same system with these faults, or else with the default ones."""
    adapter = portable(params.adapter, params.workdir)
    if adapter.endswith(SYSTEM_FILES):
        adapter = os.path.join(os.curdir, adapter)
    parts = ["telegraft", "harness", "run", "--system", adapter]
    if params.model != system.models[0]:
        parts += ["--model", params.model]
    for name, value in params.options.items():
        parts += ["--option", f"{name}={value}"]
    if faults:
        parts += ["--faults", faults]
    if faults or params.nodes != DEFAULT_NODES:  # a family may have a default of its own
        parts += ["--nodes", str(params.nodes)]
    if params.lose_unsynced and may_lose_unsynced:
        parts += ["--lose-unsynced"]
    if root != RUNS:
        parts += ["--out", portable(root, params.workdir)]
    return shlex.join(parts)

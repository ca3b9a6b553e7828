"""Adds to the result of a run with ``--system`` what was tested, the calls of a violation, and what to try next."""

import sys
from collections.abc import Callable, Collection
from functools import partial

from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.report.contradiction import MAX_ROWS
from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.history_calls import contradiction_lines
from telegraft.harness.checks.setup.smoke_test import next_command
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.families.double_request import DoubleRequest
from telegraft.harness.systems import registry
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Comment, FaultNote, Findings
from telegraft.harness.verdict.hints import TimeEnded, TryCrashImages, TryDoubleRequest
from telegraft.harness.verdict.result_keys import SystemDescription, SystemKeys

SET_UP_AGAIN = "after the faults no operation succeeded, so `set_up` was run again before the final reads"


class SystemSummary(SystemCheck):
    def __init__(
        self, run: SystemView, system: System, version: Callable[[], str], possible_faults: Collection[str]
    ) -> None:
        """The ``version`` is not known yet, unless the run has a cluster."""
        super().__init__(run, system)
        self._version = version
        self._possible_faults = possible_faults

    def judge(self, history: HistoryCheck) -> Found:
        course = self.run.course
        yield from self._system_keys()
        if course.was_set_up_again and history.verdict == "invalid":
            yield Comment(after=f" ({SET_UP_AGAIN})")
        if course.promotion:
            yield FaultNote(course.promotion)
        yield from self._further_searches()
        if course.faults_end == "time-limit":
            yield TimeEnded()

    def _system_keys(self) -> Found:
        params = self.params
        description = SystemDescription(
            name=self.system.name or registry.display_name(params.adapter),
            version=self._version(),
            model=params.model,
            options=params.all_options,
            uncut=list(self.system.uncut),
        )
        yield SystemKeys(system=description, has_leader=params.has_leader, pinned_writers=params.pinned_writers)

        if names := params.topology.names:
            yield SystemKeys(node_names=names)
        policies = {params.topology.host_name(n): node.restart_policy for n, node in self.cluster.nodes.items()}
        if restarts := {name: policy.exits for name, policy in policies.items() if policy}:
            yield SystemKeys(restarts=restarts)

    def _further_searches(self) -> Found:
        params = self.params
        command = partial(next_command, params, self.system, self.run.folder.root)
        if params.has_load and not params.doubles_requests:
            yield TryDoubleRequest(command=command(DoubleRequest.name, may_lose_unsynced=False))

        family = params.families[CrashImages.name]  # an adapter's own fault may have that name
        has_ordinary_faults = bool(params.faults) and not params.image_faults
        can_take_images = isinstance(family, CrashImages) and family.name in self._possible_faults
        if has_ordinary_faults and can_take_images and sys.platform == "linux":
            yield TryCrashImages(command=command(family.name))

    def explain(self, findings: Findings) -> Explained:
        history = findings.history_check
        if history.verdict == "invalid":
            shown = history.core[: MAX_ROWS if history.labels else MAX_CORE_SIZE]
            yield SystemKeys(contradiction=contradiction_lines(self.run.folder.history, shown, history.labels))
        if history.guarantee or history.labels:
            yield SystemKeys(
                guarantee=history.guarantee, cycle=history.cycle, cases=history.cases, labels=history.labels
            )

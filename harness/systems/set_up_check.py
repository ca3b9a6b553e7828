"""Checks what a run assumes about the set-up of a system, before the verdict blames or clears that system.

Evidence against an assumption is a doubt, and also sets aside a violation that the mistake can explain. A mere
suspicion is a warning.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cached_property

import trio

from harness.faults.ledger import FaultLedger, Unreached
from harness.report import doubts
from harness.report.remarks import Doubt
from harness.run.checker_process import HistoryCheck
from harness.run.disk_findings import printable
from harness.systems import initial_data
from harness.systems.cluster import SystemCluster
from harness.systems.params import SystemParams
from harness.systems.service.adapter import DescribedService, scratch_patterns
from harness.systems.shared_files import SharedFiles
from harness.systems.system import System

FILES_NAMED = 3

REGISTERS = ("register", "cas-register")

MIN_REPLICATION_BYTES = 10
"""The least that a peer must be sent to learn the key and the value of an update."""


class SetUpCheck:
    """Collects the evidence of one run."""

    def __init__(self, system: System, params: SystemParams, cluster: SystemCluster, ledger: FaultLedger) -> None:
        self._system = system
        self._params = params
        self._cluster = cluster
        self._ledger = ledger
        scratch = [pattern for site in cluster.sites.values() for pattern in scratch_patterns(system, site)]
        self.files = SharedFiles(cluster, scratch)
        self.initial = initial_data.InitialData()

    async def before_workload(self, timeout_s: float) -> None:
        await trio.to_thread.run_sync(self.files.scan)
        self.initial = await initial_data.examine(
            self._system, self._cluster.sites, self._params.shape, timeout_s, may_have_data=bool(self.files.outside)
        )

    # --- after the run ---

    @property
    def check_options(self) -> dict[str, str]:
        """If new registers have a value, the option with which the checker finds only violations beyond that."""
        default = self.initial.default
        if default is None or self._params.model_name not in REGISTERS:
            return {}
        return {"initial": json.dumps(default.value, default=str)}

    @cached_property
    def _shared(self) -> doubts.DataFileShared | None:
        if not (files := self.files.data_files()):
            return None
        nodes = sorted(set().union(*files.values()))
        return doubts.DataFileShared(paths=[printable(path) for path in files][:FILES_NAMED], nodes=nodes)

    @cached_property
    def _bypassed_faults(self) -> set[str]:
        """The families of the faults between nodes that have started, if the nodes share their data."""
        started = {entry.family for entry in self._ledger.entries}
        return {name for name in started if self._shared and self._params.families[name].is_between_nodes}

    @cached_property
    def _extra_answer(self) -> doubts.ExtraAnswer | None:
        answer = self._system.extra_answer() if isinstance(self._system, DescribedService) else ""
        return doubts.ExtraAnswer(answer=answer) if answer else None

    def mark_untested_faults(self) -> None:
        self._ledger.bypassed(self._bypassed_faults, Unreached("the nodes write the same data file"))

    def doubts(self) -> Iterator[Doubt]:
        if self._extra_answer:
            yield self._extra_answer
        if default := self.initial.default:
            yield doubts.NewKeyHasValue(key=default.key, value=default.text)
        if self._shared and self._bypassed_faults:
            yield self._shared

    def explains_violation(self) -> bool:
        """Return whether a mistake in the set-up could make the history of a correct system invalid."""
        if self._extra_answer or (self.initial.default and not self.check_options):
            return True

        # Replicas in one file overwrite each other's data. Without replication, the file is simply the only copy.
        needed_bytes = MIN_REPLICATION_BYTES * self._ledger.updates * (self._params.nodes - 1)
        return bool(self._bypassed_faults) and self._cluster.links.peer_bytes >= needed_bytes

    def warnings(self, history_check: HistoryCheck) -> Iterator[str]:
        if old := self.initial.old:
            found = f"the service did not start empty: the key {old.key} had the value {old.text}"
            yield f"{found}, so this run used other keys. {self._outside_files()}"
        if history_check.verdict != "invalid":
            return

        if self._shared:
            yield f"{self._shared.finding}. If each should have its own, that may be the cause"
        elif self.files.outside and not self.initial.first_generation:
            yield f"data of an earlier run may be the cause. {self._outside_files()}"
        if default := self.initial.default:
            yield f"a key that was never written returned {default.text}, so that was taken for the initial value"

    def _outside_files(self) -> str:
        advice = "Keep each node's data in its own folder, with a relative path or in `volumes`"
        files = [f"{printable(path)} (node {node})" for path, node in sorted(self.files.outside.items())]
        return f"{advice}. These files are outside: {', '.join(files[:FILES_NAMED])}" if files else advice

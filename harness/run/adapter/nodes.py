"""Makes any ``System`` a system under test."""

from contextlib import ExitStack
from typing import Any

from linearizability.shared_output.formatting import visible
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.faults.family import Family
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.run.adapter.clients import AdapterClients
from telegraft.harness.run.adapter.observer import SystemObserver
from telegraft.harness.run.state import RunState
from telegraft.harness.run.system_under_test import SystemUnderTest
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.systems import registry
from telegraft.harness.systems.client_log import logging_to
from telegraft.harness.systems.clusters.system_cluster import SystemCluster, prepare
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.words import words_of


class AdapterUnderTest(SystemUnderTest[SystemParams, SystemCluster]):
    def __init__(self, params: SystemParams, schedule: Schedule, folder: RunFolder, time_scale: float) -> None:
        super().__init__(params, schedule, folder, time_scale)
        self.adapter = registry.create(params.adapter, params.model, params.all_options)
        if params.shape.value_bytes:
            self.adapter.value_bytes = params.shape.value_bytes
        self.words = words_of(self.adapter)
        self._version = ""

    def supports(self, family: Family) -> bool:
        return super().supports(family) and (family.requires != "disk" or self.adapter.capabilities.disk_faults)

    @property
    def may_share_files(self) -> bool:
        """Whether it matters if a node writes a file of another node, or of another run."""
        params = self.params
        families = (params.families[plan.family] for plan in self.schedule.faults)
        has_faults_between_nodes = params.topology.size > 1 and any(family.is_between_nodes for family in families)
        may_meet_other_run = params.in_campaign and bool(params.user_file)
        return has_faults_between_nodes or may_meet_other_run or bool(params.tiers)

    async def prepare(self, instruments: dict[str, Any], resources: ExitStack) -> SystemCluster:
        adapter = self.adapter
        self._version = visible(registry.version_of(adapter))  # an error here gets a verdict
        resources.enter_context(logging_to(self.folder.client_log))
        if isinstance(adapter, DescribedService):
            resources.callback(adapter.plain_paths.close)
        nodes = self.params.nodes
        return await prepare(
            adapter, self.folder.path, nodes, resources=resources, watch_files=self.may_share_files, **instruments
        )

    def discard(self, cluster: SystemCluster) -> None:
        """Its files may hold its addresses."""
        (self.folder.path / "nodes").rename(self.folder.path / "nodes-first-attempt")
        for site in cluster.sites.values():
            if site.trace is not None:
                site.trace.unlink(missing_ok=True)
        if isinstance(self.adapter, DescribedService):
            self.adapter.forget_clients()

    def without_nodes(self) -> SystemCluster:
        return SystemCluster({}, Links({}), {}, {})

    def observer(self, cluster: SystemCluster, recorder: Recorder) -> SystemObserver:
        return SystemObserver(cluster, self.adapter, self.params, recorder, self.time_scale)

    def clients(self, run: RunState[SystemParams, SystemCluster], restarts: Restarts) -> AdapterClients:
        return AdapterClients(run, self.adapter, lambda: self._version, restarts)

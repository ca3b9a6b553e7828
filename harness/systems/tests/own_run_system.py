"""An adapter with a ``Run`` of its own, which uses only what 0.7.0 has released."""

from typing import ClassVar

from telegraft.harness.run.params import RunParams, SystemParams
from telegraft.harness.run.verdict import SanityRow
from telegraft.harness.systems import Capabilities
from telegraft.harness.systems.system_run import SystemRun
from telegraft.harness.systems.tests import small_system


class OwnRun(SystemRun):
    async def run_clients(self, cluster, params):
        assert isinstance(params, RunParams)
        assert isinstance(params, SystemParams)
        await super().run_clients(cluster, params)
        self.problems.append(f"the audit of {params.model} failed")

        # A node that is still dying when the run stops it would count as stopped, not as crashed.
        server = cluster.nodes[1].processes[0]
        server.kill()
        server.wait(10)

    def findings(self, history_check):
        found = super().findings(history_check)
        found.problems = [problem for problem in found.problems if "audit" in problem]
        found.workload_rows.append(SanityRow("audits", 1, 0, "install the auditor"))
        return found

    def verdict_extras(self):
        extras = super().verdict_extras()
        extras["system"]["version"] = "9"
        return extras | {
            "audit": {"crashes": self.crashes, "chats": self.params.chats},
            "filled": "mine",
            "headline": 1,
        }


class OwnStore(small_system.SmallStore):
    capabilities: ClassVar = Capabilities(runs={"system": "telegraft.harness.systems.tests.own_run_system:OwnRun"})

"""Warns if a graceful restart did not stop a server as its author intends.

A launcher is a command without TCP sockets. Its servers are the processes that have one, or that handle the stop
signal. So neither the helpers of a server nor a script's ``sleep`` cause a warning.
"""

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.warnings import OtherWarning, ServerKilled


class GracefulStops(SystemCheck):
    def judge(self, history: HistoryCheck) -> Found:
        stopped = [node for node in self.cluster.nodes.values() if node.shutdowns]
        for problem in sorted({node.stop_signal.problem for node in stopped} - {""}):
            yield OtherWarning(detail=problem)

        if killed := [node for node in stopped if any(node.shutdowns)]:
            labels = ", ".join(node.label for node in killed)
            signals = " or ".join(sorted({node.stop_signal.name for node in killed}))
            servers = ", ".join(sorted({name for node in killed for names in node.shutdowns for name in names}))
            detail = (
                f"the command of {labels} exited on {signals} while its server ({servers}) was running, so the server "
                "was killed, as in a container. Start it with `exec`, or forward the signal and wait for its exit"
            )
            yield ServerKilled(nodes=[node.node_id for node in killed], detail=detail)

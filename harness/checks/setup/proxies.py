"""Checks that the traffic of nodes and clients went through the links that faults affect."""

from collections.abc import Iterator
from typing import cast

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.message import Text, joined
from telegraft.harness.systems.clusters.bypass_detection import udp_socket
from telegraft.harness.systems.clusters.shared_proxies import SharedProxies
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck

BYPASSES_SHOWN = 6


class Proxies(SystemCheck):
    def judge(self, history: HistoryCheck) -> Found:
        return [doubts.ProxiesBypassed(detail=text) for text in self._problems()] if self.cluster.nodes else ()

    def _bypasses(self, links: SharedProxies) -> list[str]:
        """Name each flow outside the proxies, except those to the ports that the adapter declares as ``uncut``."""
        uncut = set(self.system.uncut)
        for site in self.cluster.sites.values():
            uncut.update(udp_socket(port) for name, port in site.bind.items() if name in self.system.uncut)
        flows = [flow for flow in links.bypasses if flow.socket not in uncut]

        # A flow from an unknown source adds nothing if a known one goes to the same socket.
        attributed = {(flow.target, flow.socket) for flow in flows if flow.source}
        return sorted(str(flow) for flow in flows if flow.source or (flow.target, flow.socket) not in attributed)

    def _problems(self) -> Iterator[Text]:
        links = self.cluster.links
        advice = "Configure each node with its peers' `advertise` ports, and never publish the `bind` ports"
        named = [] if self.system.own_network else self._bypasses(cast("SharedProxies", links))
        is_one_cluster = self.params.nodes > 1 and not self.params.tiers  # with tiers, each fault checks its own links
        has_partition = any(fault.family == "partition" for fault in self.run.recorder.ledger.entries)
        if named:
            more = f" and {len(named) - BYPASSES_SHOWN} more" if len(named) > BYPASSES_SHOWN else ""
            yield joined(
                f"traffic bypassed the proxies, so partitions did not affect it: "
                f"{', '.join(named[:BYPASSES_SHOWN])}{more}",
                "Only TCP to the ports in `ports` and UDP to those in `udp_ports` can be cut",
                advice,
                "List a port that carries no data in `ports` and in `uncut`",
            )
        elif has_partition and is_one_cluster and not links.has_blocked_peer_traffic:
            if self.system.own_network:
                yield joined(
                    "no partition blocked any traffic", "Check that the nodes form a cluster, and share no files"
                )
            else:
                yield joined("no partition blocked any traffic, so the nodes bypass the proxies", advice)

        if self.run.recorder.operations_succeeded and not links.has_client_traffic:
            cause = "clients bypassed the proxies, so client-link faults did not affect them"
            yield joined(cause, self.words.address_advice)

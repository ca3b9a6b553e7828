"""The tables of metrics, from a scrape of the leader of a simulated cluster."""

import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import msgspec
import trio
from prometheus_client.parser import text_string_to_metric_families
from structlog.testing import capture_logs

from telegraft.dev.reference.markdown import table
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.impl.api.metrics import metrics_of
from telegraft.impl.http.counters import HttpCounters

HEADINGS = {
    "build": "Server",
    "server": "Server",
    "disk": "Disk",
    "network": "Network",
    "http": "HTTP",
    "push": "Web Push",
}
"""The section of a metric, by the second word of its name."""

ELECTION_S = 3
"""Virtual time that is enough to elect a leader."""


def blocks() -> Iterator[str]:
    clock = VirtualClock()
    with tempfile.TemporaryDirectory() as folder, capture_logs():
        scraped = trio.run(_scrape_leader, clock, Path(folder), clock=clock)

    sections = defaultdict(list)
    for metric in text_string_to_metric_families(scraped):
        prefix, component, *_ = metric.name.split("_")
        if prefix != "telegraft":  # those of the process depend on the platform
            continue
        name = f"{metric.name}_total" if metric.type == "counter" else metric.name
        labels = ", ".join(f"`{label}`" for label in metric.samples[0].labels)
        sections[HEADINGS[component]].append((f"`{name}`", metric.type, labels, metric.documentation))

    for heading, rows in sections.items():
        yield f"## {heading}"
        yield table(("metric", "type", "labels", "meaning"), sorted(rows))


async def _scrape_leader(clock: VirtualClock, folder: Path) -> str:
    cluster = ChatCluster(clock, folder, 2, seed=1)
    async with cluster.running():
        await trio.sleep(ELECTION_S)
        processes = [machine.process for machine in cluster.machines.values()]
        servers = [process.server for process in processes if process and process.server]
        (leader,) = [server for server in servers if server.node.status().role == "leader"]

        # A metric shows its labels only if it has a sample, and some have none without an alarm or a certificate.
        status = msgspec.structs.replace(leader.node.status(), alarms=("fenced",), certificate_days=1)
        scrape = metrics_of(leader.node.statistics, leader.network.statistics, lambda: status, HttpCounters)
        return scrape().decode()

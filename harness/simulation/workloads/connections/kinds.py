"""Lists the workloads of this package."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from harness.simulation.workloads.connections import (
    addresses,
    http_clients,
    lineages,
    links,
    peer_credentials,
    peer_streams,
    renewals,
)
from harness.simulation.workloads.connections.testbed import Suite, play
from harness.simulation.workloads.workload import WorkloadKinds

SUITES: dict[str, Sequence[Suite[Any]]] = {
    "links": links.SUITES,
    "peer-streams": peer_streams.SUITES,
    "peer-credentials": peer_credentials.SUITES,
    "lineages": lineages.SUITES,
    "addresses": addresses.SUITES,
    "renewals": renewals.SUITES,
    "http-clients": http_clients.SUITES,
}

CONNECTION_WORKLOADS: WorkloadKinds = {name: partial(play, suites) for name, suites in SUITES.items()}

COVERAGE = (
    *links.COVERAGE,
    *lineages.COVERAGE,
    *peer_streams.COVERAGE,
    *peer_credentials.COVERAGE,
    *renewals.COVERAGE,
    *http_clients.COVERAGE,
)

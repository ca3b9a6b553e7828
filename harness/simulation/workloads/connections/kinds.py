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
from harness.simulation.workloads.connections.testbed import Deck, play
from harness.simulation.workloads.workload import WorkloadKinds

DECKS: dict[str, Sequence[Deck[Any]]] = {
    "links": links.DECKS,
    "peer-streams": peer_streams.DECKS,
    "peer-credentials": peer_credentials.DECKS,
    "lineages": lineages.DECKS,
    "addresses": addresses.DECKS,
    "renewals": renewals.DECKS,
    "http-clients": http_clients.DECKS,
}

CONNECTION_WORKLOADS: WorkloadKinds = {name: partial(play, decks) for name, decks in DECKS.items()}

COVERAGE = (
    *links.COVERAGE,
    *lineages.COVERAGE,
    *peer_streams.COVERAGE,
    *peer_credentials.COVERAGE,
    *renewals.COVERAGE,
    *http_clients.COVERAGE,
)

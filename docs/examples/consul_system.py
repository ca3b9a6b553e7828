"""Tests the key-value store of Consul: telegraft harness run --system docs/examples/consul_system.py

Consul can advertise another IP address but not another port, and it gossips over UDP; see docs/faults/networking.md.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Any, ClassVar

from telegraft.harness.systems import Site, System

REQUEST_TIMEOUT_S = 2.0
STATUS_TIMEOUT_S = 0.5


def request(connection: HTTPConnection, method: str, path: str, body: str | None = None) -> Any:
    """Return the JSON value of the response, or None if the key does not exist."""
    connection.request(method, f"/v1/{path}", body)
    response = connection.getresponse()
    content = response.read()
    if response.status == 404:
        return None
    if response.status != 200:
        raise HTTPException(f"status {response.status}: {content.decode(errors='replace')}")
    return json.loads(content)


def raft_state(site: Site) -> dict[str, str]:
    """Return a node's own Raft statistics, or nothing if it does not respond."""
    direct = HTTPConnection(site.bind_host, site.bind["http"], timeout=STATUS_TIMEOUT_S)
    with suppress(OSError, HTTPException), closing(direct):
        return dict(request(direct, "GET", "agent/self")["Stats"]["raft"])
    return {}


class Consul(System):
    name = "consul"
    ports = ("http", "raft", "gossip")
    udp_ports = ("gossip",)
    own_addresses = True
    options: ClassVar[Mapping[str, str]] = {"stale": "any server serves reads from local state, which may be stale"}
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "stale": "invalid"}
    fault_s = (4.0, 6.0)

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        listeners = {"http": site.bind["http"], "server": site.bind["raft"], "serf_lan": site.bind["gossip"]}
        peers = [other for other in site.sites.values() if other is not site]
        settings = {
            "node_name": f"node-{site.node}",
            "data_dir": "data",
            "server": True,
            "bootstrap_expect": len(site.sites),
            "bind_addr": site.bind_host,
            "client_addr": site.bind_host,
            "advertise_addr": site.advertise_host,
            "ports": listeners | dict.fromkeys(("dns", "grpc", "https", "serf_wan"), -1),
            "retry_join": [f"{peer.advertise_host}:{peer.advertise['gossip']}" for peer in peers],
            "retry_interval": "500ms",
            "performance": {"raft_multiplier": 1},  # elections after 1 s instead of 5 s
            "disable_update_check": True,
        }
        (site.directory / "consul.json").write_text(json.dumps(settings))
        return [["consul", "agent", "-config-file", "consul.json"]]

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        states = [raft_state(site) for site in sites.values()]
        roles = sorted(state.get("state", "") for state in states)
        same_term = len({state.get("term") for state in states}) == 1
        return same_term and roles == ["Follower"] * (len(sites) - 1) + ["Leader"]

    def leader(self, sites: Mapping[int, Site]) -> int | None:
        states = {node: raft_state(site) for node, site in sites.items()}
        terms = {int(state["term"]): node for node, state in states.items() if state.get("state") == "Leader"}
        return terms[max(terms)] if terms else None

    def connect(self, site: Site) -> HTTPConnection:
        connection = HTTPConnection(site.advertise_host, site.advertise["http"], timeout=REQUEST_TIMEOUT_S)
        connection.connect()
        return connection

    def close(self, connection: HTTPConnection) -> None:
        connection.close()

    def ask(self, connection: HTTPConnection, f: str, key: str, value: Any) -> Any:
        if f == "read":
            return request(connection, "GET", f"kv/{key}?raw&{'stale' if self.is_on('stale') else 'consistent'}")
        if not request(connection, "PUT", f"kv/{key}", json.dumps(value)):
            raise HTTPException("the write was not confirmed")
        return None

    def missing(self) -> str:
        return "" if shutil.which("consul") else "Consul is not installed: put the `consul` program on the PATH"

    def version(self) -> str:
        return subprocess.check_output(["consul", "version"], text=True).split()[1].removeprefix("v")

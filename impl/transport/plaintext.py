"""Refuses to start a node whose traffic would leave the machine unencrypted, and tells its operator what to do.

A node has two sides, ``peer`` and ``http``. Each needs its certificate, or its ``*_allow_plain`` option, if any of its
addresses is beyond loopback. Names are not resolved, because the answer may change: only ``localhost`` is loopback.
Addresses that a node learns from its cluster are checked when it dials them (``telegraft.impl.transport.tcp``).
"""

import json
import os
import re
import shlex
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from telegraft.impl.runtime.config import (
    PREFIX,
    WILDCARD_HOSTS,
    ConfigError,
    NodeConfig,
    is_loopback_host,
    parse_address,
    url_host,
)
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.initialization import has_run
from telegraft.impl.transport.peer_tls import check_cluster_name

MANUAL = "`telegraft manual operations/encryption`"

SWITCH_URLS = "Write https:// in peer_urls and advertise_url."
SWITCH_CLIENTS = "Clients need https://, and ca.pem in TELEGRAFT_CA."

Setting = Path | bool


@dataclass(frozen=True)
class OptionSource:
    """Where a node's options come from, which decides how the advice spells them."""

    place: str  # completes "set ..."
    folder: Path  # in which the advice creates certificates
    spell: Callable[[str, Setting], str]


def _as_toml(name: str, value: Setting) -> str:
    return f"{name} = {json.dumps(value, default=str, ensure_ascii=False)}"


def _as_variable(name: str, value: Setting) -> str:
    text = "true" if value is True else str(value)
    return f"export {PREFIX}{name.upper()}={shlex.quote(text)}"


def _as_argument(name: str, value: Setting) -> str:
    literal = str(value) if isinstance(value, Path) else value
    return f"{name}={literal!r},"


ARGUMENTS = OptionSource("in the call of open_node", Path(), _as_argument)
"""The source of an embedded node."""


def option_source(config_path: Path | None) -> OptionSource:
    """Return the source of a node that reads this file, or only its environment."""
    if config_path is None:
        return OptionSource("in the node's environment", Path(), _as_variable)
    return OptionSource(f"at the top of {config_path}", config_path.parent, _as_toml)


def check_encryption(config: NodeConfig, disk: Disk, source: OptionSource) -> None:
    """Raise ``ConfigError`` if the node would talk beyond loopback without TLS, and its operator has not allowed that.

    Call this before a node opens a port or writes a file.
    """
    exposed = _exposed_sides(config)
    if not exposed:
        return

    problems = [
        f"{address}, which is beyond loopback, and {side}_certificate is not set" for side, address in exposed.items()
    ]
    risk = "Others could read this node's traffic"
    if "peer" in exposed:
        risk += ", and pose as a member of its cluster"
    allowance = _settings(source, {f"{side}_allow_plain": True for side in exposed})

    try:
        check_cluster_name(config.cluster)
    except ConfigError as error:
        advice = [f"However, {error}.", *_accepting_steps(source, allowance)]
    else:
        if has_run(disk, config.data_dir):
            advice = _rolling_steps(config, source, exposed, allowance)
        else:
            advice = _first_steps(config, source, exposed, allowance)
    raise ConfigError("\n".join([f"{'; '.join(problems)}. {risk}.", *advice, f"See {MANUAL}."]))


def _exposed_sides(config: NodeConfig) -> dict[str, str]:
    """Return each side that is neither encrypted nor allowed to be plain, with its first address beyond loopback."""
    exposed: dict[str, str] = {}
    if config.dials_only_loopback:
        for option, address in _peer_addresses(config).items():
            if not is_loopback_host(_host(address)):
                exposed.setdefault("peer", f"{option} is {address!r}")

    is_embedded = not config.http
    if not is_embedded and config.http_certificate is None and not config.http_allow_plain:
        is_behind_tls_proxy = config.url.lower().startswith("https://")
        if not is_loopback_host(_host(config.http)):
            exposed["http"] = f"http is {config.http!r}"
        elif not is_behind_tls_proxy and not is_loopback_host(url_host(config.url)):
            option = "advertise_url" if config.advertise_url else f"peer_urls.{config.node_id}"
            exposed["http"] = f"{option} is {config.url!r}"
    return exposed


def _peer_addresses(config: NodeConfig) -> dict[str, str]:
    """Return the peer addresses at which this node listens, is reached, or dials, by option."""
    addresses = {"peer": config.peer}
    addresses |= {f"peers.{node_id}": address for node_id, address in config.peers.items()}
    addresses |= {f"dial.{node_id}": address for node_id, address in config.dial.items()}
    addresses["advertise_peer"] = config.reply_to
    return addresses


def _accepting_steps(source: OptionSource, allowance: list[str]) -> list[str]:
    return [f"To accept the risk instead, as on a private network or behind a proxy, set {source.place}:", *allowance]


def _first_steps(config: NodeConfig, source: OptionSource, sides: Collection[str], allowance: list[str]) -> list[str]:
    steps = _certificate_steps(config, source, sides)
    if "http" in sides:
        steps.append(f"{SWITCH_URLS} {SWITCH_CLIENTS}")
    return steps + _accepting_steps(source, allowance)


def _rolling_steps(config: NodeConfig, source: OptionSource, sides: Collection[str], allowance: list[str]) -> list[str]:
    """Return the way to TLS for a member, which a certificate alone would cut off from its peers and clients."""
    checks = {"peer": "Fix every `TLS with a peer failed` warning.", "http": SWITCH_CLIENTS}
    last_step = "Step 4: restart every node without the options of step 1."
    if "http" in sides:
        last_step += f" {SWITCH_URLS} For each member that was added or moved, run `telegraft member add` with its URL."
    return [
        "This node already has data. To move its cluster to TLS without an outage, restart one node at a time.",
        f"Step 1: accept the risk for now, or for good behind a proxy. On every node, set {source.place}:",
        *allowance,
        "Step 2: restart every node with a certificate, and keep the options of step 1.",
        *_certificate_steps(config, source, sides),
        f"Step 3: check that nothing needs plaintext. {' '.join(checks[side] for side in sides)}",
        last_step,
    ]


def _certificate_steps(config: NodeConfig, source: OptionSource, sides: Collection[str]) -> list[str]:
    folder = (source.folder / "certs").absolute()
    own_file = folder / f"node-{config.node_id}.pem"
    options: dict[str, Setting] = {f"{side}_certificate": own_file for side in sides}
    if "peer" in sides:
        options["peer_ca"] = folder / "ca.pem"

    settings = _settings(source, options)
    if os.path.exists(own_file):  # `telegraft certs` would refuse to replace it
        return [f"This node's certificate exists already. Set {source.place}:", *settings]

    more_hosts = " Append any other host by which clients reach it, after a comma." if "http" in sides else ""
    return [
        f"Create this node's certificate.{more_hosts} All nodes need the same CA, so run each node's command on one "
        "machine, with the same --dir:",
        f"    {_certs_command(config, folder)}",
        f"Give this node ca.pem and {own_file.name}, readable by its user, and set {source.place}:",
        *settings,
    ]


def _certs_command(config: NodeConfig, folder: Path) -> str:
    node = f"{config.node_id}={','.join(_own_hosts(config) or ['localhost'])}"
    end_of_options = ["--"] if config.cluster.startswith("-") else []
    return shlex.join(["telegraft", "certs", "--dir", str(folder), *end_of_options, config.cluster, node])


def _own_hosts(config: NodeConfig) -> list[str]:
    """Return the hosts by which the configuration knows this node, as far as a certificate can name them."""
    addresses = [config.http, config.peer, config.reply_to, config.peers.get(config.node_id, "")]
    named = [url_host(config.url), *(_host(address) for address in addresses if address)]
    hosts = []
    for host in named:
        with suppress(UnicodeError):
            hosts.append(host.encode("idna").decode().lower())
    return [host for host in dict.fromkeys(hosts) if re.fullmatch(r"[\w.:%-]+", host) and host not in WILDCARD_HOSTS]


def _host(address: str) -> str:
    host, _ = parse_address(address)
    return host


def _settings(source: OptionSource, options: Mapping[str, Setting]) -> list[str]:
    return [f"    {source.spell(name, value)}" for name, value in options.items()]

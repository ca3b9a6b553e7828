"""Creates and validates the node directories of ``telegraft cluster up``.

All directories are created together, and only if none exists. An existing one is never bootstrapped again, even if its
data is gone: a node that returns with the same identity and an empty log can make the cluster lose acknowledged
entries. It stays down, and the operator gets instructions for replacing it. After creation, the configuration files are
authoritative and conflicting options are rejected.
"""

import re
import shlex
import shutil
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import tomli_w

from telegraft.impl.cli.node.init import format_node
from telegraft.impl.cli.path_limits import check_path_length
from telegraft.impl.runtime.config import (
    NodeConfig,
    checked_contact,
    decode_text,
    load_config,
    parse_address,
    read_toml,
)
from telegraft.impl.runtime.sockets.port_conflicts import TIME_WAIT_MESSAGE, ephemeral_ports, port_conflict
from telegraft.impl.storage.disk import file_exists
from telegraft.impl.storage.identity import IDENTITY_FILE
lazy from telegraft.impl.cli.certificates import Authority, CannotCertify
lazy from telegraft.impl.cli.push_key import create_key  # needs the extra

HOST = "127.0.0.1"


class ClusterError(Exception):
    """The cluster or one of its nodes cannot be started."""


CLUSTER = "local"

CERTIFICATES = "certs"
"""The directory for the certificates of a TLS cluster."""

PUSH_KEY = "push.pem"


def node_config(
    node_id: int, nodes: int, http_port: int, peer_port: int, *, tls: bool = False, state_machine: Path | None = None
) -> dict[str, Any]:
    """Return the contents of a node's TOML configuration."""
    members = range(1, nodes + 1)
    scheme = "https" if tls else "http"
    certificate = f"../{CERTIFICATES}/node-{node_id}.pem"
    secure = {
        "peer_certificate": certificate,
        "peer_ca": f"../{CERTIFICATES}/ca.pem",
        "http_certificate": certificate,
    }
    return {
        "cluster": CLUSTER,
        "node_id": node_id,
        "data_dir": "data",
        "http": f"{HOST}:{http_port + node_id - 1}",
        "peer": f"{HOST}:{peer_port + node_id - 1}",
        "peers": {str(member): f"{HOST}:{peer_port + member - 1}" for member in members if member != node_id},
        "peer_urls": {str(member): f"{scheme}://{HOST}:{http_port + member - 1}" for member in members},
        "trust_user_header": True,
        **(secure if tls else {}),
        **({"state_machine": str(state_machine)} if state_machine else {}),
    }


def node_folder(data_dir: Path, node_id: int) -> Path:
    return data_dir / f"node-{node_id}"


def bootstrap(
    data_dir: Path,
    nodes: int,
    http_port: int,
    peer_port: int,
    *,
    tls: bool = False,
    state_machine: Path | None = None,
) -> None:
    """Bootstrap a new cluster: check the ports, then create certificates (with ``tls``), configurations and data
    directories. Raises ``ClusterError``, ``ConfigError`` and ``StorageError``."""
    configs = {
        node_id: node_config(node_id, nodes, http_port, peer_port, tls=tls, state_machine=state_machine)
        for node_id in range(1, nodes + 1)
    }
    check_ports(configs, http_port, peer_port)
    check_path_length(node_folder(data_dir, nodes) / configs[nodes]["data_dir"])
    if tls:
        _certify(data_dir / CERTIFICATES, nodes)
    for node_id, config in configs.items():
        folder = node_folder(data_dir, node_id)
        try:
            folder.mkdir(parents=True)
            (folder / "node.toml").write_text(tomli_w.dumps(config), encoding="utf-8")
        except OSError as error:
            raise ClusterError(
                f"{folder} cannot be created ({error.strerror}): choose a writable --data-dir"
            ) from error
        format_node(load_config(folder / "node.toml"), join=False)


def _certify(folder: Path, nodes: int) -> None:
    try:
        authority = Authority(folder, CLUSTER)
        for node_id in range(1, nodes + 1):
            if not authority.file_of(node_id).exists():  # may remain from an interrupted first start
                authority.certify(node_id, [])
    except (CannotCertify, OSError) as error:
        raise ClusterError(f"cannot create certificates in {folder}: {error}") from error


def enable_push(data_dir: Path, configs: Mapping[int, NodeConfig], contact: str) -> None:
    """Set the push options in every node's file, and create a key unless there is one. Raises ``ClusterError``."""
    try:
        checked_contact(contact)
    except ValueError as error:
        raise ClusterError(f"--push: {error}") from error

    for node_id, config in configs.items():
        changes = {"push_contact": contact}
        if config.push_key_file is None:
            changes["push_key_file"] = f"../{PUSH_KEY}"
            with suppress(FileExistsError):
                create_key(data_dir / PUSH_KEY)
        _set_options(node_folder(data_dir, node_id) / "node.toml", changes)


def trust_user_header(data_dir: Path, configs: Mapping[int, NodeConfig]) -> None:
    """Set that option in each file that lacks it, if only local programs reach the node. Raises ``ClusterError``."""
    for node_id, config in configs.items():
        if config.serves_only_loopback and "trust_user_header" not in config.model_fields_set:
            _set_options(node_folder(data_dir, node_id) / "node.toml", {"trust_user_header": True})


def _set_options(file: Path, changes: Mapping[str, str | bool]) -> None:
    """Change options in a node's file atomically, and keep its other lines. Raises ``ClusterError``."""
    options = read_toml(file, "--data-dir")
    if {**options, **changes} == options:
        return

    text = decode_text(file.read_bytes())
    for name, value in changes.items():
        text = _with_option(text, name, value)
    try:
        is_correct = tomllib.loads(text) == {**options, **changes}
    except tomllib.TOMLDecodeError:
        is_correct = False
    if not is_correct:
        raise ClusterError(f"{file} cannot be edited safely: set these options by hand:\n{tomli_w.dumps(changes)}")

    draft = file.with_suffix(".new")
    draft.write_text(text, encoding="utf-8")
    shutil.copymode(file, draft)
    draft.replace(file)


def _with_option(text: str, name: str, value: str | bool) -> str:
    """Replace the assignment of a string in TOML. A new one comes first, where it belongs to no table."""
    assignment = tomli_w.dumps({name: value}).rstrip()
    old = re.search(rf"""^[ \t]*{name}[ \t]*=[ \t]*("[^"]*"|'[^']*')""", text, re.MULTILINE)
    return text[: old.start()] + assignment + text[old.end() :] if old else f"{assignment}\n{text}"


def check_ports(configs: Mapping[int, Mapping[str, Any]], http_port: int, peer_port: int) -> None:
    """Raise ``ClusterError`` if the port ranges overlap or a port is in use. Ports in TIME-WAIT count as free."""
    if abs(http_port - peer_port) < len(configs):
        raise ClusterError(
            f"--http-port {http_port} and --peer-port {peer_port} are too close for {len(configs)} nodes, each of "
            f"which takes the next port of both ranges: set them at least {len(configs)} apart"
        )
    for config in configs.values():
        for use, option in (("http", "--http-port"), ("peer", "--peer-port")):
            try:
                taken = port_conflict(*parse_address(config[use]))
                why = f"it is {taken}, or" if taken not in ("", TIME_WAIT_MESSAGE) else ""
            except OSError as error:
                why = f"{error.strerror}:"
            if why:
                raise ClusterError(
                    f"{config[use]} cannot be used for node {config['node_id']}: {why} choose another {option}; "
                    "nothing was created"
                )


def port_in_use(config: NodeConfig) -> str:
    """Describe what occupies the node's HTTP or peer port, or return an empty string if both are free. Other errors
    with an address are left for the node to report when it starts."""
    for use, address in (("http", config.http), ("peer", config.peer)):
        with suppress(OSError):
            if taken := port_conflict(*parse_address(address)):
                return f"its {use} address {address} is {taken}"
    return ""


def ephemeral_port_warning(configs: Mapping[int, NodeConfig]) -> str:
    """Return a warning for the first node port in the ephemeral port range, or an empty string."""
    outgoing = ephemeral_ports()
    for config in configs.values():
        for address in (config.http, config.peer):
            if (port := parse_address(address)[1]) in outgoing:
                return (
                    f"port {port} of node {config.node_id} is in the ephemeral port range "
                    f"({outgoing.start} to {outgoing.stop - 1}): while the node is down, a connection may take it"
                )
    return ""


def resume(data_dir: Path, nodes: int, http_port: int | None, peer_port: int | None) -> dict[int, NodeConfig]:
    """Load an existing cluster's node configurations. Raises ``ConfigError``, or ``ClusterError`` if the command-line
    options conflict with them."""
    check_folders(data_dir, nodes)
    configs = {node_id: load_config(node_folder(data_dir, node_id) / "node.toml") for node_id in range(1, nodes + 1)}
    for option, given, use in (("--http-port", http_port, "http"), ("--peer-port", peer_port, "peer")):
        for node_id, config in configs.items():
            port = parse_address(getattr(config, use))[1]
            if given is not None and port != given + node_id - 1:
                raise ClusterError(
                    f"{option} {given} is for a new cluster, and {data_dir} holds one whose node {node_id} has port "
                    f"{port}: omit the option, use another --data-dir, or stop the cluster and change `{use}`, "
                    "`peers` and `peer_urls` in every node.toml"
                )
    return configs


def check_folders(data_dir: Path, nodes: int) -> None:
    """Raise ``ClusterError`` unless exactly the nodes 1 to ``nodes`` have a directory."""
    existing = initial_members(data_dir)
    if existing == list(range(1, nodes + 1)):
        return
    names = ", ".join(f"node-{node_id}" for node_id in existing)
    if existing == list(range(1, len(existing) + 1)):
        advice = (
            f"use --nodes {len(existing)}, or another --data-dir; if the first start was interrupted before any "
            "node ran, remove the folder"
        )
    else:
        advice = (
            "a folder is missing. Restore it, or use another --data-dir. A node whose folder is permanently lost "
            "must be replaced, not bootstrapped again (see `telegraft manual operations/operating`)"
        )
    raise ClusterError(f"{data_dir} holds a cluster of {len(existing)} nodes ({names}), not {nodes}: {advice}")


def initial_members(data_dir: Path) -> list[int]:
    """Return the sorted ids of the nodes that have a directory."""
    suffixes = (name.removeprefix("node-") for name in _names_in(data_dir) if name.startswith("node-"))
    return sorted(int(suffix) for suffix in suffixes if suffix.isdecimal())


def _names_in(folder: Path) -> list[str]:
    """List a folder that need not exist. Raises ``ClusterError``, where ``glob`` would find nothing."""
    try:
        return [path.name for path in folder.iterdir()]
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise ClusterError(f"{folder} cannot be read ({error.strerror}): check its owner and its mode") from error


def lost_data_advice(node_id: int, configs: Mapping[int, NodeConfig]) -> str:
    """Return recovery instructions if an initial member's data is gone, otherwise an empty string. The node itself
    reports corrupt data."""
    config = configs[node_id]
    if file_exists(config.data_dir / IDENTITY_FILE) or any(
        name.startswith("log-") for name in _names_in(config.data_dir)
    ):
        return ""
    other = next((config.url for other, config in configs.items() if other != node_id), "URL")
    file = config.data_dir.parent / "node.toml"
    return (
        f"its data in {config.data_dir} is gone, and {file} shows that it has run before. It is not formatted again: a "
        "node that has lost its log could make the cluster lose acknowledged messages. If the data is elsewhere (an "
        "unmounted disk?), restore it. If it is lost, replace the node while the others run:\n"
        f"  telegraft member remove {node_id} --cluster {shlex.quote(other)}\n"
        f"  telegraft init --join --config {shlex.quote(str(file))}\n"
        f"  telegraft node --config {shlex.quote(str(file))}\n"
        f"  telegraft member add {shlex.quote(config.url)} --cluster {shlex.quote(other)}"
    )

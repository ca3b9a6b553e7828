"""``telegraft validate``: checks a node's configuration without writing a file or opening a port."""

import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from telegraft.impl.chat.push.settings import load_push_settings
from telegraft.impl.chat.push.transport import tls_context
from telegraft.impl.cli.node.init import check_name
from telegraft.impl.cli.node.node_process import OPERATOR_ERRORS, https
from telegraft.impl.cli.path_limits import check_paths
from telegraft.impl.client.operator import InvalidUrl, is_url_of_a_node
from telegraft.impl.node.disk.data_directory import check_owner
from telegraft.impl.runtime.config import ConfigError, NodeConfig, load_config
from telegraft.impl.runtime.output import print_error, print_result
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import NotFormatted, QuarantineInterrupted
from telegraft.impl.transport.peer_tls import peer_security
from telegraft.impl.transport.plaintext import check_encryption, option_source


def _check_https(config: NodeConfig) -> None:
    if (secured := https(config)) is not None and (secured.certificates.expiry.days(time.time()) or 0) < 0:
        raise ConfigError(f"{config.http_certificate} has expired: renew it, or clients will reject this node")


def _check_urls(config: NodeConfig) -> None:
    for node_id, url in config.peer_urls.items():
        if not is_url_of_a_node(url):
            raise ConfigError(f"peer_urls.{node_id}: {InvalidUrl(url)}")


def _check_peers(config: NodeConfig) -> None:
    owners: dict[str, int] = {}
    for node_id, address in ({config.node_id: config.reply_to} | config.peers).items():
        if "/" in address:
            raise ConfigError(f"peers.{node_id}: {address!r} is a URL: write host:port, with the node's peer port")
        if owners.setdefault(address, node_id) != node_id:
            raise ConfigError(f"peers: nodes {owners[address]} and {node_id} are both at {address}: give each its own")


def _check_state_machine(config: NodeConfig) -> None:
    if config.state_machine is not None and not config.state_machine.is_file():
        raise ConfigError(f"state_machine: {config.state_machine} is not a file: set it to the program's path")


def _check_data_directory(config: NodeConfig, *, join: bool) -> None:
    """Accept a directory that belongs to this node, or that ``telegraft init`` would format."""
    existing = next(path for path in (config.data_dir, *config.data_dir.absolute().parents) if os.path.exists(path))
    if not (existing.is_dir() and os.access(existing, os.W_OK | os.X_OK)):
        raise ConfigError(
            f"data_dir: {existing} is not a directory that this user can write to: choose another path, or run this "
            "command as the node's user"
        )
    try:
        check_owner(RealDisk(), config)
    except QuarantineInterrupted:
        raise
    except NotFormatted:
        if config.peer_certificate is None:  # otherwise ``peer_security`` has checked the name
            check_name(config, join=join)


def _check_push(config: NodeConfig) -> None:
    if load_push_settings(config) is not None:
        tls_context()


CHECKS: tuple[Callable[[NodeConfig], object], ...] = (
    peer_security,
    _check_https,
    _check_urls,
    _check_peers,
    _check_state_machine,
    _check_push,
    check_paths,
)


def main(config_path: Path | None, *, join: bool = False) -> int:
    """Run ``telegraft validate`` and return the exit status."""
    try:
        config = load_config(config_path, is_strict=True)
    except ConfigError as error:
        return print_error(error)
    status = 0
    checks: list[Callable[[NodeConfig], object]] = [
        *CHECKS,
        partial(_check_data_directory, join=join),
        partial(check_encryption, disk=RealDisk(), source=option_source(config_path)),
    ]
    for check in checks:
        try:
            check(config)
        except OPERATOR_ERRORS as error:
            status = print_error(error)
    return status or print_result(
        f"valid: node {config.node_id} of cluster {config.cluster!r}, data in {config.data_dir}, "
        f"clients at {config.url}, peers at {config.reply_to}"
    )

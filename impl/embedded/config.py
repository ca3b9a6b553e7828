"""Defines and validates the options of an embedded node."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypedDict

import pydantic

from telegraft.impl.embedded.records import FIRST_VERSION, UNLIMITED_BYTES
from telegraft.impl.runtime.config import ConfigError, NodeConfig


class Options(TypedDict, total=False):
    """Optional settings of ``open_node``."""

    cluster: str  # the name of the cluster, "embedded" by default; a node rejects peers and data with another
    version: int  # the newest version of your rules that this code can apply; 1 by default
    check_results: bool  # whether results and states are checked against the log and the snapshot; true by default
    machine_factory: Callable[[], Any]  # returns a new, independent state machine, to verify a sole voter's snapshots
    peer: str  # the address to listen on; by default this node's entry in ``peers``
    tick_ms: int  # the time unit of the Raft core
    heartbeat_ticks: int  # the interval between heartbeats
    election_ticks: int  # the shortest election timeout
    lease_ms: int  # how long a leader may serve ``lease`` queries locally
    snapshot_entries: int  # entries between snapshots
    snapshot_bytes: int  # bytes of entries between snapshots
    keep_entries: int  # entries before a snapshot that stay in the log
    erase_hours: int  # a repair's safety copy is erased after three eighths of this; 720 by default, 0 for never
    keep_responses: int  # the latest named commands whose results are stored for retries; 100,000 by default
    keep_response_bytes: int  # the total size of the stored results of over 64 bytes; unlimited by default
    peer_certificate: Path  # enables mutual TLS, which addresses beyond loopback need
    peer_key: Path  # the private key, if it is not in the certificate's file
    peer_ca: Path  # the certificate authority of all nodes
    peer_allow_plain: bool  # accepts plaintext beyond loopback: anyone who reaches the port can impersonate a member


class EmbeddedConfig(NodeConfig):
    """The configuration of an embedded node. It has no HTTP address and ignores ``TELEGRAFT_*`` variables."""

    cluster: str = pydantic.Field("embedded", pattern=r"^[A-Za-z0-9._-]{1,64}$")
    http: str = ""
    keep_responses: pydantic.PositiveInt = 100_000
    keep_response_bytes: int = pydantic.Field(UNLIMITED_BYTES, ge=0, le=UNLIMITED_BYTES)
    version: int = pydantic.Field(FIRST_VERSION, ge=FIRST_VERSION, lt=2**63, strict=True)
    check_results: bool = True
    machine_factory: Callable[[], Any] | None = None

    @classmethod
    def _with_environment(cls, values: dict[str, Any]) -> dict[str, Any]:  # type: ignore[override]
        return values

    @property
    def url(self) -> str:
        return ""


def configure(
    node_id: int, peers: Mapping[int, str], data_dir: str | os.PathLike[str], options: Mapping[str, Any]
) -> EmbeddedConfig:
    """Return the configuration that the arguments of ``open_node`` describe. Raises ``ConfigError``."""
    if unknown := options.keys() - Options.__optional_keys__:
        raise ConfigError(f"Unknown option {min(unknown)!r}; expected one of {', '.join(Options.__annotations__)}")
    if node_id not in peers:
        raise ConfigError(f"peers has no address for this node ({node_id!r}); list every member")
    data_dir = Path(data_dir).absolute()  # the program may change its working directory
    given = {"node_id": node_id, "peers": peers, "data_dir": data_dir, "peer": peers[node_id], **options}
    try:
        return EmbeddedConfig.model_validate({**given, "advertise_peer": peers[node_id]})
    except pydantic.ValidationError as error:
        fault = error.errors()[0]
        name = ".".join(map(str, fault["loc"])) or "options"
        raise ConfigError(f"Invalid {name}: {fault['msg'].removeprefix('Value error, ')}") from None

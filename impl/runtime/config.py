"""The configuration of one node: a TOML file, with environment variables on top.

``TELEGRAFT_HTTP=127.0.0.1:8107 telegraft node --config node-1.toml`` changes one value; a nested one is written
``TELEGRAFT_PEERS='{"2": "127.0.0.1:9102"}'``. Every mistake is reported with the file, the key and what to do.
"""

from __future__ import annotations

import difflib
import json
import os
import re
import tomllib
from ipaddress import ip_address
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError, model_validator

from impl.runtime.node_ids import MAX_NODE_ID

PREFIX = "TELEGRAFT_"
"""The beginning of environment variables that set options."""

RESEMBLANCE = 0.75
"""The similarity to an option, as ``difflib`` measures it, from which a variable counts as a misspelt option."""

COMMON_NAMES = frozenset({"allowed_origins"})
"""Options that other programs have, too: ``TELEGRAFT_CORS_ALLOWED_ORIGINS`` may be a proxy's, and is not refused."""

OF_CLIENTS = frozenset({"ca", "client_certificate", "token", "url"})
"""Variables of the same prefix that clients and commands read."""

EVERY_ADDRESS = ("0.0.0.0", "::")
"""Hosts that a node can listen at, but that others cannot dial: a node that dials one reaches itself."""


FILES = (
    "data_dir",
    "state_machine",
    "trace_file",
    "peer_certificate",
    "peer_key",
    "peer_ca",
    "http_certificate",
    "http_key",
)
"""Options that are paths. In a configuration file, relative ones start at the folder of that file."""


class ConfigError(Exception):
    """The configuration cannot be used; the message names the file and every key at fault."""


def parse_address(text: str) -> tuple[str, int]:
    """``host:port`` as a pair. Raises ``ValueError`` with the offending text."""
    host, colon, port = text.rpartition(":")
    if not colon or not host or not port.isdecimal() or not 1 <= int(port) <= 65535:
        raise ValueError(f"{text!r} is not an address: write host:port, with a port from 1 to 65535")
    return host.strip("[]"), int(port)


def _address(text: str) -> str:
    parse_address(text)
    return text


def _origin(text: str) -> str:
    """An origin as browsers write it: in lower case, and without the default port of the scheme."""
    from pydantic import AnyUrl  # few nodes have such an option

    try:
        origin = str(AnyUrl(text)).removesuffix("/")
    except ValueError:
        origin = ""
    if not re.fullmatch(r"[^:/]+://[^/?#@*,]+", origin):
        raise ValueError(f"{text!r} is not an origin: write scheme://host or scheme://host:port, and nothing else")
    return origin


def _ip_address(text: str) -> str:
    try:
        return str(ip_address(text))
    except ValueError:
        raise ValueError(f"{text!r} is not an IP address: write one like 10.0.0.5, without a port") from None


IpAddress = Annotated[str, AfterValidator(_ip_address)]
Address = Annotated[str, AfterValidator(_address)]
Origin = Annotated[str, AfterValidator(_origin)]
NodeKey = Annotated[int, Field(gt=0, le=MAX_NODE_ID)]


class NodeConfig(BaseModel):
    """The options of one node, with the environment on top. Times in ticks of ``tick_ms``."""

    model_config = ConfigDict(extra="forbid", frozen=True, validate_default=True)

    cluster: Annotated[str, Field(min_length=1, max_length=64, pattern=r"^[A-Za-z0-9._-]+$")]
    node_id: NodeKey
    data_dir: Path
    http: Address
    """The address at which clients are served."""
    peer: Address
    """The address at which the other nodes connect."""
    peers: dict[NodeKey, Address] = {}
    """The founding members of the group, this node among them or not: node id -> the address that this node dials to
    reach it. A node that joins needs none: it learns them from the group."""
    peer_urls: dict[NodeKey, str] = {}
    """Founding member -> its URL for clients, unless the group has learned another one since."""
    dial: dict[NodeKey, Address] = {}
    """Node id -> the address that this node dials instead of the one in the group's configuration: for proxies and
    forwarded ports."""
    advertise_peer: Address | None = None
    """The address at which other nodes reach this one, if not ``peer`` (which may be 0.0.0.0)."""
    advertise_url: Annotated[str, Field(pattern=r"^https?://[^/\s]+$")] | None = None
    """The URL at which clients reach this node, if not at ``http``."""
    allowed_origins: tuple[Origin, ...] = ()
    """Origins of web pages that may write, besides those that ``impl.api.cross_site`` takes for the node's own."""
    peer_certificate: Path | None = None
    """This node's certificate for its peers, which names it (``impl.transport.peer_tls``); None: peers talk in clear.
    """
    peer_key: Path | None = None
    """None: the key is in the file of the certificate."""
    peer_ca: Path | None = None
    """The authority that signs the certificates of all nodes."""
    peer_allow_plain: bool = False
    """Talk in clear with peers that have no certificate yet: while a running group is changed to TLS."""
    http_certificate: Path | None = None
    """The certificate for clients; None: they are served over plain HTTP."""
    http_key: Path | None = None
    http_allow_plain: bool = False
    """Serve clients over plain HTTP, too, on the same port."""
    proxies: tuple[IpAddress, ...] = ()
    """Addresses of reverse proxies: their ``X-Forwarded-For`` names the client whose log-ins are counted."""
    user_writes_per_s: Annotated[int, Field(ge=0)] = 2000
    """The writes that this node takes from one user in a second, each message of a batch counted; 0: there is no limit.
    A client that waits for each answer before it writes again hardly reaches it."""
    tick_ms: Annotated[int, Field(ge=1, le=10_000)] = 10
    heartbeat_ticks: Annotated[int, Field(ge=1)] = 6
    election_ticks: Annotated[int, Field(ge=2)] = 30
    """A follower stands for election after 30 to 59 ticks without a message from the leader: 300 to 590 ms. The finer
    the ticks, the rarer two members stand for election within the same one and split the vote."""
    priority: Annotated[int, Field(ge=0, le=2)] = 2
    """When this node stands for election: 2 at once, 1 an election timeout later, 0 only if leadership is handed to
    it."""
    lease_ms: Annotated[int, Field(ge=0)] = 0
    """The time after a confirmed round in which a leader answers `consistency=lease` by its clock alone; 0: never, such
    reads are then like any other. At most (election_ticks - 3) * tick_ms, less the share by which clocks may drift
    apart."""
    snapshot_entries: Annotated[int, Field(ge=1)] = 100_000
    snapshot_bytes: Annotated[int, Field(ge=1)] = 64 * 1024 * 1024
    """A snapshot is taken when this number of entries, or of their bytes, has been applied since the last one."""
    keep_entries: Annotated[int, Field(ge=0)] = 10_000
    """Entries before a snapshot that stay in the log, for members that are a little behind."""
    erase_hours: Annotated[int, Field(ge=0)] = 720
    """What was deleted is gone from this node's log and snapshots after this time at the latest; 0: no limit."""
    state_machine: Path | None = None
    """A program that carries out the commands of `/v1/state-machine`; all nodes of the group need it. None: there is
    none."""
    chat_process: Literal["none", "child", "separate"] = "none"
    """The process that runs the chat's state machine. none: that of the node; child: one that the node starts;
    separate: one that `telegraft statemachine` starts, and for which the node waits."""
    check_invariants: bool = False
    """Check every invariant of the core after every step, and stop if one is broken."""
    trace_file: Path | None = None
    """Write down every step of the core there, to be checked by `telegraft model trace`; None: do not."""
    trace_limit_bytes: Annotated[int, Field(ge=4096)] = 1024 * 1024 * 1024
    """The size at which a trace ends; the node continues."""

    @model_validator(mode="before")
    @classmethod
    def _with_environment(cls, values: dict[str, Any]) -> dict[str, Any]:
        """A table in the environment adds to the one in the file."""
        merged = dict(values)
        for name, value in _environment().items():
            below = values.get(name)
            merged[name] = {**below, **value} if isinstance(value, dict) and isinstance(below, dict) else value
        return merged

    @model_validator(mode="after")
    def _consistent(self) -> NodeConfig:
        if self.http == self.peer:
            raise ValueError(f"http and peer are both {self.http}: give each a port of its own")
        if parse_address(self.reply_to)[0] in EVERY_ADDRESS:
            raise ValueError(
                f"peer is {self.peer}, every address of this machine: say with advertise_peer at which one the other "
                "nodes reach it"
            )
        self._check_certificates()
        if self.heartbeat_ticks >= self.election_ticks:
            raise ValueError(
                f"heartbeat_ticks ({self.heartbeat_ticks}) must be less than election_ticks ({self.election_ticks})"
            )
        most_ms = (self.election_ticks - 3) * self.tick_ms
        if self.lease_ms > max(most_ms, 0):
            raise ValueError(
                f"lease_ms ({self.lease_ms}) must be at most (election_ticks - 3) * tick_ms ({max(most_ms, 0)}), or "
                "another leader could be elected while this one still answers by its lease"
            )
        return self

    def _check_certificates(self) -> None:
        """Check that options that belong to a certificate are not set without it."""
        for name in ("peer_key", "peer_ca", "peer_allow_plain", "http_key", "http_allow_plain"):
            certificate = f"{name.partition('_')[0]}_certificate"
            if getattr(self, name) and getattr(self, certificate) is None:
                raise ValueError(f"{name} is set without {certificate}: name the certificate, too, or remove {name}")
        if self.peer_certificate is not None and self.peer_ca is None:
            raise ValueError(
                "peer_certificate is set without peer_ca: name the CA that signs the certificates of all nodes"
            )

    @property
    def voters(self) -> tuple[int, ...]:
        """The founding members, if this configuration is used to found a group."""
        return tuple(sorted({self.node_id, *self.peers}))

    @property
    def reply_to(self) -> str:
        """host:port at which other nodes reach this one."""
        return self.advertise_peer or self.peer

    @property
    def url(self) -> str:
        """The URL at which clients reach this node."""
        scheme = "http" if self.http_certificate is None else "https"
        return self.advertise_url or self.peer_urls.get(self.node_id) or f"{scheme}://{self.http}"


def _environment() -> dict[str, Any]:
    """The options that environment variables set: as text, which the model reads, or lists and tables out of JSON.
    Raises ``ConfigError``."""
    options: dict[str, Any] = {}
    for variable, text in os.environ.items():
        name = variable.lower().removeprefix(PREFIX.lower())
        if name == variable.lower() or name not in NodeConfig.model_fields:
            continue
        options[name] = text
        if isinstance(NodeConfig.model_fields[name].default, dict | tuple):
            try:
                options[name] = json.loads(text)
            except ValueError as error:
                raise ConfigError(
                    f"environment variable {variable}: {name}: {error}: write a list or a table as JSON, as in "
                    f"""{PREFIX}ALLOWED_ORIGINS='["http://chat.corp"]'"""
                ) from error
    return options


def is_reachable(config: NodeConfig) -> bool:
    """Whether others than the programs of this machine can be clients of the node."""
    return not is_loopback(config.http) or bool(config.proxies)


def is_loopback(address: str) -> bool:
    """Whether only programs of this machine can connect to ``host:port``."""
    host, _ = parse_address(address)
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def load_config(path: Path) -> NodeConfig:
    """Read a node's configuration. Raises ``ConfigError``."""
    try:
        values: dict[str, Any] = tomllib.loads(path.read_text(encoding="utf-8"))
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read ({error.strerror}): name an existing file with --config") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ConfigError(f"{path}: not a TOML file: {error}") from error
    for key in FILES:
        if isinstance(values.get(key), str):
            values[key] = path.parent / values[key]
    if misspelt := _misspelt():
        raise ConfigError("\n".join(misspelt))
    try:
        return NodeConfig(**values)
    except ValidationError as error:
        raise ConfigError("\n".join(_say(path, fault) for fault in error.errors())) from error


def _misspelt() -> list[str]:
    """Messages about environment variables that look like misspelt options. Other variables with the same beginning are
    accepted."""
    said = []
    for variable in sorted(os.environ):
        name = variable.lower().removeprefix(PREFIX.lower())
        if name == variable.lower() or name in NodeConfig.model_fields.keys() | OF_CLIENTS:
            continue
        near = difflib.get_close_matches(name, NodeConfig.model_fields.keys() - COMMON_NAMES, n=1, cutoff=RESEMBLANCE)
        if near:
            said.append(
                f"environment variable {variable}: there is no option of this name: did you mean "
                f"{PREFIX}{near[0].upper()}? Correct it, or unset it"
            )
    return said


def _say(path: Path, fault: Any) -> str:
    """The message for one mistake: where it is, what is wrong, what to do."""
    key = ".".join(str(part) for part in fault["loc"])
    variable = f"TELEGRAFT_{str(fault['loc'][0]).upper()}" if fault["loc"] else ""
    where = f"environment variable {variable}" if variable in os.environ else str(path)
    match fault["type"]:
        case "extra_forbidden":
            near = difflib.get_close_matches(key, NodeConfig.model_fields, n=1)
            hint = f"did you mean {near[0]!r}?" if near else f"known keys: {', '.join(NodeConfig.model_fields)}"
            return f"{where}: unknown key {key!r}: {hint}"
        case "missing":
            return f"{where}: key {key!r} is missing"
        case "value_error" if not key:
            return f"{where}: {fault['ctx']['error']}"
        case _:
            return f"{where}: {key}: {fault['msg'].removeprefix('Value error, ')} (got {fault['input']!r})"

"""Loads and validates a node's configuration from a TOML file, environment variables, or both.

Environment variables take precedence: ``TELEGRAFT_HTTP=127.0.0.1:8107`` sets one value, and tables are JSON, as in
``TELEGRAFT_PEERS='{"2": "127.0.0.1:9102"}'``. Empty variables are ignored. Each error names the file, the key and the
remedy.
"""

import difflib
import json
import os
import re
import tomllib
from collections.abc import Mapping
from io import BytesIO, TextIOWrapper
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    ValidationError,
    ValidationInfo,
    model_validator,
)
lazy from pydantic import AnyUrl

from telegraft.impl.runtime.node_ids import MAX_NODE_ID
from telegraft.impl.runtime.push_hosts import BROWSER_SERVICES, checked_entry

PREFIX = "TELEGRAFT_"
"""The prefix of environment variables that set options."""

TYPO_SIMILARITY = 0.75
"""The ``difflib`` similarity at which an environment variable counts as a misspelled option."""

COMMON_NAMES = frozenset(
    {"allowed_origins", "file_quota_mib", "max_file_mib", "push_contact", "push_hosts", "push_key_file"}
)
"""Options exempt from the spelling check because other programs have similar ones: ``TELEGRAFT_CORS_ALLOWED_ORIGINS``
may belong to a proxy."""

MIN_ABBREVIATION = 3
"""The fewest letters that count as the start of a word in an option's name."""

CLIENT_VARIABLES = frozenset({"ca", "client_certificate", "token", "url", "user", "chat"})
"""Environment variables with the same prefix that configure clients, not nodes. A user's bot may read the last two."""

SERVICE_LINK = re.compile(r"tcp://|udp://|sctp://")
"""Starts the value of ``NAME_PORT``, which Kubernetes sets for each service ``name`` in a pod's namespace."""

MAX_FILE_BYTES = 1024 * 1024
MAX_TOML_DEPTH = 64

TOML_TEXT = re.compile(
    r'''"""(?:\\.|[^\\])*?(?:"{3,5}|\\?\Z)|"(?:\\.|[^"\\])*"?|'{3}.*?(?:'{3,5}|\Z)|'[^']*'?|#[^\n]*''', re.DOTALL
)
"""A string or a comment, whose dots belong to no key. One that does not end matches too, which keeps this linear."""

WILDCARD_HOSTS = ("0.0.0.0", "::")
"""Wildcard hosts. A node can listen on them, but a node that dials one reaches itself."""

DEFAULT_MAX_FILE_MIB = 10
DEFAULT_FILE_QUOTA_MIB = 2048

DEFAULT_WRITES_PER_S = 2000
"""The default of ``user_writes_per_s``."""


class ConfigError(Exception):
    """The configuration is invalid. The message names the file and each offending key."""


def parse_address(text: str) -> tuple[str, int]:
    """Split ``host:port`` into host and port. Raise ``ValueError`` if it is malformed."""
    host, colon, port = text.rpartition(":")
    if not colon or not host or not port.isdecimal() or not 1 <= int(port) <= 65535:
        raise ValueError(f"{text!r} is not an address: write host:port, with a port from 1 to 65535")
    return host.strip("[]"), int(port)


def url_host(url: str) -> str:
    """Return the host of a URL, or "" if it has none."""
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _address(text: str) -> str:
    parse_address(text)
    return text


def _origin(text: str) -> str:
    """Normalize an origin as browsers do: lowercase, and without the scheme's default port."""
    try:
        origin = str(AnyUrl(text)).removesuffix("/")
    except ValueError:
        origin = ""
    if not re.fullmatch(r"[^:/]+://[^/?#@*,]+", origin):
        raise ValueError(f"{text!r} is not an origin: write scheme://host or scheme://host:port, and nothing else")
    return origin


def _ip_range(text: str) -> str:
    try:
        return str(ip_network(text) if "/" in text else ip_address(text))
    except ValueError:
        raise ValueError(
            f"{text!r} is not an IP address or a CIDR range: write one like 10.0.0.5, without a port, or like "
            "10.0.0.0/24, without host bits"
        ) from None


def checked_contact(text: str) -> str:
    """Return a value of ``push_contact``. Raises ``ValueError``."""
    domain = r"[\w-]{1,63}(\.[\w-]{1,63}){1,8}"  # Apple's service refuses every push with a contact at localhost
    contact = rf"mailto:[\w.%+'=-]{{1,100}}@{domain}|https://{domain}([:/][!-~]{{0,200}})?"
    if text and not re.fullmatch(contact, text, re.ASCII):
        raise ValueError(
            f"{text!r} is not a contact at a public domain: write one like mailto:ops@example.org or "
            "https://example.org"
        )
    return text


def _from_pod_name(value: object) -> object:
    """Convert ``pod:NAME-ORDINAL`` to a node id. Ordinals start at 0, and node ids at 1."""
    if not isinstance(value, str) or not value.startswith("pod:"):
        return value
    if not (found := re.fullmatch(r"pod:.+-([0-9]{1,9})", value)):
        raise ValueError("the pod's name must end in its ordinal, as in pod:telegraft-0: use a StatefulSet")
    return int(found[1]) + 1


IpRange = Annotated[str, AfterValidator(_ip_range)]
Address = Annotated[str, AfterValidator(_address)]
Origin = Annotated[str, AfterValidator(_origin)]
NodeKey = Annotated[int, Field(gt=0, le=MAX_NODE_ID)]


class NodeConfig(BaseModel):
    """The options of one node. Environment variables override the constructor's arguments. Timeouts that are given in
    ticks are multiples of ``tick_ms``.

    The docstrings of the fields become ``docs/reference/configuration.md``.
    """

    model_config = ConfigDict(extra="forbid", frozen=True, validate_default=True)

    cluster: Annotated[str, Field(min_length=1, max_length=64, pattern=r"^[A-Za-z0-9._-]+$")]
    """The cluster's name, the same on all nodes: up to 64 letters, digits, dots, dashes and underscores."""
    node_id: Annotated[NodeKey, BeforeValidator(_from_pod_name)]
    """A number, or ``pod:NAME`` for the ordinal of that StatefulSet pod plus one: ``pod:telegraft-0`` is node 1."""
    data_dir: Path
    """The directory for the node's log, snapshots and state. SQLite limits its full path, with links resolved, to 480
    bytes. With ``chat_process``, a socket in it limits the path to 92 on Linux."""
    http: Address
    """The listen address for clients, as ``host:port``."""
    peer: Address
    """The listen address for other nodes, as ``host:port``."""
    peers: dict[NodeKey, Address] = {}
    """The peer address of each initial member by node id; this node may be omitted. A joining node needs none, because
    it learns them from the cluster."""
    peer_urls: dict[NodeKey, str] = {}
    """The client URL of each initial member, used until the cluster learns a newer one."""
    dial: dict[NodeKey, Address] = {}
    """Addresses to dial instead of those in the cluster's configuration, by node id: for proxies and forwarded ports.
    """
    advertise_peer: Address | None = None
    """The address at which other nodes reach this one, if not ``peer``. Required if that is 0.0.0.0."""
    advertise_url: Annotated[str, Field(pattern=r"^https?://[^/\s]+$")] | None = None
    """The URL at which clients reach this node, if not at ``http``."""
    allowed_origins: tuple[Origin, ...] = ()
    """Origins of other [web pages](docs/chat/http_protocol.md#call-the-api-from-a-web-page) than the node's own that
    may write, such as ``["http://chat.example.org"]``. Set it on every node behind the proxy."""
    peer_certificate: Path | None = None
    """The certificate that identifies this node to its peers. It enables [TLS](docs/operations/encryption.md) between
    nodes."""
    peer_key: Path | None = None
    """The private key of ``peer_certificate``, if it is not in that file."""
    peer_ca: Path | None = None
    """The certificate authority that signs the certificates of all nodes."""
    peer_allow_plain: bool = False
    """Accept the risk of [plaintext](docs/operations/encryption.md#run-without-tls) between nodes beyond loopback. With
    ``peer_certificate``, the node uses TLS where it can, and still accepts peers without a certificate."""
    http_certificate: Path | None = None
    """The server certificate for clients. It enables HTTPS."""
    http_key: Path | None = None
    """The private key of ``http_certificate``, if it is not in that file."""
    http_allow_plain: bool = False
    """Accept the risk of [plain HTTP](docs/operations/encryption.md#run-without-tls) beyond loopback, as behind a
    proxy. With ``http_certificate``, the port serves both HTTP and HTTPS."""
    proxies: tuple[IpRange, ...] = ()
    """IP addresses or CIDR ranges of trusted [proxies](docs/operations/reverse_proxy.md#client-addresses), such as
    ``["10.0.0.5", "10.1.0.0/16"]``. Their ``X-Forwarded-For`` header identifies the client for all per-address
    limits."""
    trust_user_header: bool = False
    """For development: until the cluster has an administrator, [require no logins](docs/operations/authentication.md),
    and let any local program act as any user. It needs ``http`` and the node's URL on loopback, and no ``proxies``.
    Never put a proxy or a tunnel in front of such a node."""
    user_writes_per_s: Annotated[int, Field(ge=0)] = DEFAULT_WRITES_PER_S
    """The [rate limit](docs/chat/http_protocol.md#rate-limits) per user and node, in short messages; each message of a
    batch counts. Above the default, the other limits grow in proportion. 0 disables all. Once set, even to the default,
    it also paces a lone user."""
    max_file_mib: Annotated[int, Field(ge=1, le=1024)] = DEFAULT_MAX_FILE_MIB
    """The size of the largest [file](docs/chat/files.md) that this node accepts, in MiB."""
    file_quota_mib: Annotated[int, Field(ge=0, le=1024 * 1024)] = DEFAULT_FILE_QUOTA_MIB
    """The total size of the cluster's files, in MiB; 0 refuses new files. The leader's value applies, so set the same
    on all nodes."""
    push_key_file: Annotated[Path | None, BeforeValidator(lambda path: path or None)] = None
    """The key from ``telegraft push-key``, the same on all nodes. It enables [Web Push](docs/operations/push.md)."""
    push_contact: Annotated[str, AfterValidator(checked_contact)] = ""
    """A ``mailto:`` or ``https:`` URL at which push services can reach the operator. Required with
    ``push_key_file``."""
    push_hosts: tuple[Annotated[str, AfterValidator(checked_entry)], ...] = BROWSER_SERVICES
    """The [push services](docs/operations/push.md#allowed-hosts) that this node may call. A host or ``*.domain`` allows
    HTTPS on port 443, and an origin such as ``http://127.0.0.1:8090`` exactly itself."""
    tick_ms: Annotated[int, Field(ge=1, le=10_000)] = 10
    """The time unit of the Raft core. Finer ticks make split votes rarer."""
    heartbeat_ticks: Annotated[int, Field(ge=1)] = 6
    """The interval between heartbeats; less than ``election_ticks``."""
    election_ticks: Annotated[int, Field(ge=2)] = 30
    """The election timeout is randomized between one and two times this: 300 to 590 ms by default."""
    priority: Annotated[int, Field(ge=0, le=2)] = 2
    """When this node starts an election: 2 on timeout, 1 an election timeout later, 0 only on leadership transfer."""
    lease_ms: Annotated[int, Field(ge=0)] = 0
    """How long after a confirmed heartbeat round the leader serves ``consistency=lease`` reads locally; 0 treats them
    as ordinary reads. At most ``(election_ticks - 3) * tick_ms``, minus an allowance for clock drift. The shortest
    among the voters applies."""
    snapshot_entries: Annotated[int, Field(ge=1)] = 100_000
    """A snapshot is due when this many entries have been applied since the last one."""
    snapshot_bytes: Annotated[int, Field(ge=1)] = 64 * 1024 * 1024
    """A snapshot is also due after this many bytes of entries. If the last snapshot is larger than this, the next waits
    until the log is twice its size, so allow disk space for that log and two snapshots."""
    keep_entries: Annotated[int, Field(ge=0)] = 10_000
    """Entries before a snapshot that stay in the log for lagging members, up to ``snapshot_bytes``. More stay while a
    member is catching up."""
    erase_hours: Annotated[int, Field(ge=0)] = 720
    """The maximum time until [deleted data](docs/operations/security.md#data-retained-after-closing-an-account) is gone
    from this node's log, snapshots, database and search index; 0 means no limit."""
    state_machine: Path | None = None
    """The [plug-in](docs/embedding/plugins.md) that executes the commands of ``/v1/state-machine``, the same on all
    nodes."""
    chat_process: Literal["none", "child", "separate"] = "none"
    """Where the chat's state machine runs. ``none``: in the node's process; ``child``: in a process that the node
    starts; ``separate``: in one started with ``telegraft statemachine``, for which the node waits."""
    check_invariants: bool = False
    """Also check the costly invariants of the Raft core and the other components, and stop if one is violated."""
    trace_file: Path | None = None
    """Record every step of the core in this file, for [trace validation](docs/conformance/trace_validation.md)."""
    trace_limit_bytes: Annotated[int, Field(ge=4096)] = 1024 * 1024 * 1024
    """The size at which the trace ends with a marker. The node keeps running."""

    @model_validator(mode="before")
    @classmethod
    def _with_environment(cls, values: dict[str, Any], info: ValidationInfo) -> dict[str, Any]:
        """Apply environment variables: the process's, or the validation context if there is one. A table in the
        environment is merged into the one in the file."""
        merged = dict(values)
        for name, value in _environment(os.environ if info.context is None else info.context).items():
            below = values.get(name)
            merged[name] = {**below, **value} if isinstance(value, dict) and isinstance(below, dict) else value
        return merged

    @model_validator(mode="after")
    def _check_consistency(self) -> NodeConfig:
        if self.http == self.peer:
            raise ValueError(f"http and peer are both {self.http}: give each a port of its own")
        if parse_address(self.reply_to)[0] in WILDCARD_HOSTS:
            raise ValueError(
                f"peer is {self.peer}, a wildcard address: set advertise_peer to the address at which other nodes "
                "reach this one"
            )
        if self.trust_user_header and not self.serves_only_loopback:
            raise ValueError(
                "trust_user_header lets every client act as any user, so it needs http and the node's URL on loopback, "
                "and no proxies: remove it, and have users log in"
            )
        self._check_paths()
        self._check_certificates()
        if self.push_key_file is not None and not self.push_contact:
            raise ValueError("push_key_file is set without push_contact: set it to a URL like mailto:ops@example.org")
        if self.heartbeat_ticks >= self.election_ticks:
            raise ValueError(
                f"heartbeat_ticks ({self.heartbeat_ticks}) must be less than election_ticks ({self.election_ticks})"
            )
        most_ms = max(self.election_ticks - 3, 0) * self.tick_ms
        if self.lease_ms > most_ms:
            raise ValueError(
                f"lease_ms ({self.lease_ms}) must be at most (election_ticks - 3) * tick_ms ({most_ms}), or "
                "another leader could be elected while this one still answers by its lease"
            )
        return self

    def _check_paths(self) -> None:
        """Raise ``ValueError`` if the operating system cannot be given a path."""
        for name, path in self:
            try:
                if isinstance(path, Path) and b"\0" in os.fsencode(path):
                    raise ValueError(f"{name} is {str(path)!a}: remove the null character")
            except UnicodeEncodeError as error:
                raise ValueError(
                    f"{name} is {str(path)!a}, which the locale's encoding ({error.encoding}) cannot express: set "
                    "LC_ALL=C.UTF-8"
                ) from error

    def _check_certificates(self) -> None:
        """Raise ``ValueError`` if a key or a CA is set without its certificate, or a peer certificate has no CA."""
        for name in ("peer_key", "peer_ca", "http_key"):
            certificate = f"{name.partition('_')[0]}_certificate"
            if getattr(self, name) and getattr(self, certificate) is None:
                raise ValueError(f"{name} is set without {certificate}: set both, or remove {name}")
        if self.peer_certificate is not None and self.peer_ca is None:
            raise ValueError(
                "peer_certificate is set without peer_ca: set it to the CA that signs the certificates of all nodes"
            )

    @property
    def serves_only_loopback(self) -> bool:
        """Whether no option says that clients on other machines reach this node."""
        return is_loopback(self.http) and is_loopback_host(url_host(self.url)) and not self.proxies

    @property
    def voters(self) -> tuple[int, ...]:
        """The ids of the initial members, if this configuration bootstraps a cluster."""
        return tuple(sorted({self.node_id, *self.peers}))

    @property
    def max_file_bytes(self) -> int:
        return self.max_file_mib * 1024 * 1024

    @property
    def file_quota_bytes(self) -> int:
        return self.file_quota_mib * 1024 * 1024

    @property
    def reply_to(self) -> str:
        """The ``host:port`` address at which other nodes reach this one."""
        return self.advertise_peer or self.peer

    @property
    def dials_only_loopback(self) -> bool:
        """Whether the node's peers must be on this machine, because nothing protects or excuses its traffic."""
        return self.peer_certificate is None and not self.peer_allow_plain

    @property
    def url(self) -> str:
        """The URL at which clients reach this node."""
        scheme = "http" if self.http_certificate is None else "https"
        return self.advertise_url or self.peer_urls.get(self.node_id) or f"{scheme}://{self.http}"


def _environment(variables: Mapping[str, str]) -> dict[str, Any]:
    """Return the options set by environment variables: lists and tables parsed as JSON, others as strings. Raise
    ``ConfigError`` on invalid JSON."""
    options: dict[str, Any] = {}
    for variable, line in variables.items():
        name = variable.lower().removeprefix(PREFIX.lower())
        text = line.rstrip("\r\n")  # left by a Windows env file, or by a secret that was written with echo
        if name == variable.lower() or name not in NodeConfig.model_fields or not text:
            continue
        options[name] = text
        if isinstance(NodeConfig.model_fields[name].default, dict | tuple):
            try:
                options[name] = json.loads(text)
            except (ValueError, RecursionError) as error:
                raise ConfigError(
                    f"environment variable {variable}: {name}: {error}: write a list or a table as JSON, as in "
                    f"""{PREFIX}ALLOWED_ORIGINS='["http://chat.corp"]' or {PREFIX}PEERS='{{"2": "node2:9101"}}'"""
                ) from error
    return options


def is_loopback(address: str) -> bool:
    """Return whether ``host:port`` is a loopback address."""
    host, _ = parse_address(address)
    return is_loopback_host(host)


def is_loopback_host(host: str) -> bool:
    """Return whether a host is a loopback address or ``localhost``. No name is resolved."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def is_configured_by_environment() -> bool:
    """Return whether environment variables set every required option."""
    given = {variable.upper() for variable, text in os.environ.items() if text.strip()}
    return all(PREFIX + name.upper() in given for name, field in NodeConfig.model_fields.items() if field.is_required())


def load_config(path: Path | None = None, *, is_strict: bool = False) -> NodeConfig:
    """Read a node's configuration from the environment and the file, if there is one. Raises ``ConfigError``.

    With a file, variables that are only fragments of an option's name are rejected only if ``is_strict``, because
    a script may use ``TELEGRAFT_DATA`` for its own purposes."""
    values = {} if path is None else _read_file(path)
    if misspelled := _misspelled_variables(with_fragments=is_strict or path is None):
        raise ConfigError("\n".join(misspelled))
    try:
        return NodeConfig(**values)
    except ValidationError as error:
        raise ConfigError("\n".join(_format_error(path, each) for each in error.errors())) from error


def _read_file(path: Path) -> dict[str, Any]:
    """Read a node's options, and resolve relative paths against the file's folder."""
    values = read_toml(path, "--config")
    if values.get("push_key_file") == "":  # push is off; any other empty path means the folder
        del values["push_key_file"]
    for key, field in NodeConfig.model_fields.items():
        if field.annotation in (Path, Path | None) and isinstance(values.get(key), str):
            values[key] = path.parent / values[key]
    return values


def decode_text(content: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, with any line endings. Raises ``UnicodeDecodeError``."""
    return TextIOWrapper(BytesIO(content), json.detect_encoding(content)).read()


def read_toml(path: Path, flag: str) -> dict[str, Any]:
    """Parse the TOML file that ``flag`` names. Raises ``ConfigError``."""
    _, content = read_toml_text(path, flag)
    return content


def read_toml_text(path: Path, flag: str) -> tuple[str, dict[str, Any]]:
    """Like ``read_toml``, but return the file's text before its content."""
    try:
        with path.open("rb") as file:
            content = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read ({error.strerror}): pass an existing file with {flag}") from error
    if len(content) > MAX_FILE_BYTES:
        raise ConfigError(f"{path}: larger than {MAX_FILE_BYTES:,} bytes: pass a TOML file with {flag}")
    try:
        text = decode_text(content)
        return text, _parse_toml(text)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise ConfigError(f"{path}: line {line} is not valid {error.encoding}: save the file as UTF-8") from error
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{path}: not a TOML file: {error}{_offending_line(text, error)}") from error
    except RecursionError as error:
        raise ConfigError(f"{path}: keys, tables or arrays are nested more than {MAX_TOML_DEPTH} deep") from error
    except ValueError as error:  # an integer with thousands of digits
        raise ConfigError(f"{path}: not a TOML file: a number has too many digits") from error


def _parse_toml(text: str) -> dict[str, Any]:
    """Raises ``RecursionError`` beyond ``MAX_TOML_DEPTH``. The parser needs quadratic memory for the dots of a key."""
    keys_and_values = re.split(r"[=,\n]", TOML_TEXT.sub("", text))
    if any(part.count(".") > MAX_TOML_DEPTH for part in keys_and_values):
        raise RecursionError

    content = tomllib.loads(text)
    level: list[Any] = [content]
    for _ in range(MAX_TOML_DEPTH + 1):
        children = (child for each in level for child in (each.values() if isinstance(each, dict) else each))
        level = [child for child in children if isinstance(child, dict | list)]
    if level:
        raise RecursionError
    return content


def _offending_line(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Quote the line of a syntax error, with escapes that expose typographic quotes and invisible characters."""
    found = re.search(r"at line (\d+)", str(error))
    line = text.split("\n")[int(found[1]) - 1] if found else ""
    advice = "" if line.isascii() else ": use plain quotes and spaces"
    return f": {line[:120]!a}{advice}" if line else ""


def _misspelled_variables(*, with_fragments: bool) -> list[str]:
    """Return an error message for each environment variable that looks like a misspelled option. Other variables with
    the prefix are accepted."""
    known = NodeConfig.model_fields.keys() | CLIENT_VARIABLES
    messages = []
    for variable, text in sorted(os.environ.items()):
        name = variable.lower().removeprefix(PREFIX.lower())
        if name == variable.lower() or name in known or not text.strip() or SERVICE_LINK.match(text):
            continue
        similar = _similar_options(name, with_fragments=with_fragments)
        if near := " or ".join(PREFIX + option.upper() for option in similar):
            messages.append(
                f"environment variable {variable}: unknown option: did you mean {near}? Correct it, or unset it"
            )
    return messages


def _similar_options(name: str, *, with_fragments: bool) -> list[str]:
    """Return the option that is spelled almost like the name. ``with_fragments`` prefers those with all its words."""
    options = sorted(NodeConfig.model_fields.keys() - COMMON_NAMES)
    if with_fragments:
        words = _stems(re.sub(r"_(file|path)$", "", name).replace("directory", "dir"))
        if containing := [option for option in options if all(_is_word_of(word, option) for word in words)]:
            return containing
    return difflib.get_close_matches(name, options, n=1, cutoff=TYPO_SIMILARITY)


def _is_word_of(word: str, option: str) -> bool:
    """Return whether the option has this word, or one that it abbreviates."""
    return any(word == own or (len(word) >= MIN_ABBREVIATION and own.startswith(word)) for own in _stems(option))


def _stems(name: str) -> list[str]:
    """Split a name into words, without the endings in which a singular and its plural differ."""
    return [re.sub(r"(?<=..)(ies|y|s)$", "", word) for word in name.split("_")]


def _format_error(path: Path | None, error: Any) -> str:
    """Format one validation error with its location and remedy."""
    key = ".".join(str(part) for part in error["loc"])
    variable = f"TELEGRAFT_{str(error['loc'][0]).upper()}" if error["loc"] else ""
    where = f"environment variable {variable}" if os.environ.get(variable) else str(path or "environment")
    match error["type"]:
        case "extra_forbidden":
            near = difflib.get_close_matches(key, NodeConfig.model_fields, n=1)
            hint = f"did you mean {near[0]!r}?" if near else f"known keys: {', '.join(NodeConfig.model_fields)}"
            return f"{where}: unknown key {key!r}: {hint}"
        case "missing" if path is None:
            return f"environment variable {variable} is not set: set it, or pass a file with --config"
        case "missing":
            return f"{where}: key {key!r} is missing"
        case "value_error" if not key:
            return f"{where}: {error['ctx']['error']}"
        case _:
            return f"{where}: {key}: {error['msg'].removeprefix('Value error, ')} (got {error['input']!r})"

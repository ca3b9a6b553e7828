"""Reads the TOML file that describes a service. Each error names its line."""

import re
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from difflib import get_close_matches
from functools import cached_property
from itertools import chain, islice, product
from pathlib import Path
from typing import Annotated, Any, NamedTuple

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationError

from linearizability.shared_output.formatting import visible
from telegraft.harness.cluster.topology import FRONT, host_names
from telegraft.harness.faults.family import TARGETS
from telegraft.harness.params.base import MAX_NODES, MAX_OPERATION_TIMEOUT_S
from telegraft.harness.systems.service.action_table import ACTION_KEYS, Action, action_commands, action_mistakes
from telegraft.harness.systems.service.http_request import RequestTemplate, body_text
from telegraft.harness.systems.service.protocol_file import protocol_path, why_unusable
from telegraft.harness.systems.service.shell_syntax import scripts_with_crlf, shell_words, unquoted_operator
from telegraft.harness.systems.service.value_types import Location, Seconds, Text, Words, matching
from telegraft.harness.systems.service.variables import (
    DOLLAR,
    LISTED,
    NAMES,
    OF_CHECK,
    OF_LOAD,
    STEPS,
    unknown_variables,
    uses_steps,
)
from telegraft.harness.systems.service.workload_file import WorkloadUnusable, load_workload, names_file
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.bank_workload import BANK_TOTAL
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.load_workload import LOAD
from telegraft.harness.workloads.workload import Workload
from telegraft.impl.runtime.config import ConfigError, read_toml_text

HEALTHY = "healthy"
LEADER = "leader"


class RequestKind(NamedTuple):
    variables: tuple[str, ...]  # a request that left one out would make a correct service look wrong
    meaning: str


REQUESTS = {
    HEALTHY: RequestKind((), "Succeeds once the node can serve clients. Only a file with ``load`` may omit it."),
    LEADER: RequestKind((), "Tells whether the node is the leader. Omit it if the service elects none."),
    "read": RequestKind(
        ("key",),
        "Returns the number in a register or a counter, or the list of a set's numbers. "
        "With ``bank-total``, it has no variable, and returns the balance of each account.",
    ),
    "get": RequestKind(("key",), "Returns the text of a key, for the model ``kv``."),
    "dequeue": RequestKind(("key",), "Removes any number from a queue, and returns it."),
    "write": RequestKind(("key", "value"), "Replaces the number in a register."),
    "put": RequestKind(("key", "value"), "Replaces the text of a key, for the model ``kv``."),
    "add": RequestKind(("key", "value"), "Adds a number to a set or to a counter."),
    "enqueue": RequestKind(("key", "value"), "Adds a number to a queue."),
    "cas": RequestKind(("key", "value", "old"), "Replaces the value if it is ``$old``, and tells whether it did."),
    "transfer": RequestKind(("from", "to", "amount"), "Moves money between two accounts, and refuses an overdraft."),
}
"""The keys of ``[http]``."""

REQUEST_VARIABLES = {f: kind.variables for f, kind in REQUESTS.items()}

HTTP_OPERATIONS = sorted(REQUEST_VARIABLES)

SHELL_FORMS = {
    "|": "bash -o pipefail -c 'first | second'",
    "\n": "sh -c 'first && second'",
    ";": "sh -c 'first && second'",
}
"""What to write instead of an operator, if a plain ``sh -c`` would lose the failure of the first command."""

TIER_NAME = re.compile(r"[a-z][a-z0-9_-]{0,31}")

RESERVED_NAMES = (FRONT, *TARGETS, "localhost", "hosts", "machines")
"""A tier's name is also a target, a host name, and the name of a folder beside the harness's own files."""

MAX_TIER_NODES = 24
"""In all tiers together."""

ADVICE_FOR_KEYS = {
    "nodes": "the option --nodes sets the number of top-level nodes",
    "depends_on": "all nodes start at once. If one exits without its database, give it restart = true",
    "port": "only the top level has one, before the first table. Nodes reach all ports of each other",
    **dict.fromkeys(ACTION_KEYS, "it belongs in a table such as [action.compact]"),
}

SEE_REFERENCE = "See `telegraft manual reference/system_file`"

MAX_OCCURRENCES = 50
"""How many places with a key's name are examined to find its line."""

WORDS_SHOWN = 4


def request_variables(model: str, f: str) -> tuple[str, ...]:
    return () if (model, f) == (BANK_TOTAL, "read") else REQUEST_VARIABLES[f]


class _Table(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class HttpOperation(_Table):
    request: Annotated[str, matching(r"[A-Z]+ /[!-~]*", 'a method and a path, as in "GET /keys/$key"')]
    """The method and the path, as in ``"GET /keys/$key"``. The path, ``headers`` and ``body`` together must use all
    variables of the operation. Values in the path are URL-encoded."""

    headers: dict[str, Text] = {}
    """Further headers, which may replace ``Host`` and ``Content-Type``. The values of variables are URL-encoded.
    ``Content-Length``, ``Transfer-Encoding``, ``Accept-Encoding`` and ``Expect`` cannot be set."""

    body: Annotated[str | None, BeforeValidator(body_text, json_schema_input_type=str | dict | list)] = None
    """A table, an array, or a string that begins with ``{`` or ``[`` is sent as JSON; a string such as ``"n=$value"``
    is sent as a form, and any other as plain text. Values are escaped for JSON, a form or XML, according to the
    ``Content-Type``. In a table or an array, a variable that stands alone, as in ``{ n = "$value" }``, keeps its
    type."""

    reply: str = ""
    """Where a JSON response has the reply, as in ``items.0.value``. ``items.*.value`` gives a list with that field of
    each record. Without this key, the reply is the whole body."""

    equals: str | bool | int | None = None
    """Makes the reply true if it equals this value, and false otherwise. An update whose reply is false has an unknown
    outcome, except for ``cas``. Reads do not take this key."""

    null: list[int] = []
    """The statuses with which a read finds nothing, such as ``[404]``."""

    false: list[int] = []
    """The statuses that mean *no* for ``cas``, ``healthy`` and ``leader``, or that another update certainly had no
    effect. A status that is outside 200 to 299, and is in neither ``false`` nor ``null``, leaves the outcome
    unknown."""

    @cached_property
    def template(self) -> RequestTemplate:
        return RequestTemplate(self.request, self.headers, self.body)


class NodeKeys(_Table):
    """The keys that say what a node runs. The top level and each tier have their own."""

    command: Words = []
    """Runs one node in the foreground. Without an ``image``, it is required, and runs in a folder of its own that
    begins empty and survives restarts. With one, it replaces the image's command, as with ``docker run``."""

    environment: dict[Annotated[str, matching(r"[^=\0]+", "the name of a variable")], Text] = {}
    """Environment variables, in addition to those of the image, or else to your own. A tier also gets those of the top
    level."""

    files: dict[Text, Text] = {}
    """The contents of files, by their paths, as in ``"/etc/store.conf" = "id = $id"``. They are written before the
    first start, and each node sees only its own."""

    volumes: list[Annotated[str, matching(r"/[^\0]+|\$(here|\{here\})(/[^\0]*)?", "an absolute path")]] = []
    """Absolute paths at which each node gets a folder of its own. They need not exist on this machine. A power loss
    rolls back these folders, the image's volumes and the node's own folder."""

    user: Text = ""
    """The name or number of the user as which the node runs. A node has only one user, so if an entry point starts as
    root and then switches, name the user that it switches to."""

    image: Text = ""
    """A container image: an archive from ``docker save``, or an OCI layout or archive. The path is relative to the TOML
    file, and ``$here`` is its only variable."""

    entrypoint: Words | None = None
    """Replaces the entry point of the image, as with ``docker run``. The image's command is then ignored too."""

    peer: Text = "$name"
    """The text that stands for one node in ``$peers``, as in ``"$name=http://$name:2380"``."""

    peer_separator: Text = ","
    """The text between the nodes in ``$peers``. If it is white space, a word that is only ``$peers`` becomes one
    argument for each node."""

    scratch_files: tuple[str, ...] = System.scratch_files
    """Patterns for files outside the volumes that hold no data, such as ``"/var/log/*"``. A run is not *unknown*
    because nodes share such a file, or because a power loss cannot roll it back. A tier also gets the patterns of the
    top level."""

    restart: bool = False
    """Whether a node that exits is started again, as a supervisor would do. It must still stay up once the faults are
    over."""


class Tier(NodeKeys):
    nodes: int = Field(default=1, ge=1, le=MAX_NODES)
    """The number of nodes. A single node has the name of the tier as its host name, and several are numbered, as in
    ``worker1``. All tiers together may have 24 nodes."""


class Description(NodeKeys):
    """The content of the file. The docstrings of all its fields become ``docs/reference/system_file.md``."""

    tier: dict[str, Tier] = {}
    """Each ``[tier.NAME]`` adds [nodes that run another program](docs/faults/tiers.md), such as a database. The name
    begins with a letter, and has up to 32 lower-case letters, digits, dashes and underscores."""

    action: dict[str, Action] = {}
    """Each ``[action.NAME]`` adds [a command of an administrator](docs/faults/actions.md) to the default faults. The
    name begins with a letter, and has lower-case letters, digits and dashes."""

    port: int = Field(ge=1, le=65_535)
    """The TCP port at which the top-level nodes serve clients. They must listen at 0.0.0.0 or at their own address.
    Faults also affect all other TCP and UDP ports."""

    model: str = System.models[0]
    """The name of [a built-in workload](docs/faults/workloads.md), or a Python file with your own, relative to the TOML
    file. If that file has several workloads, name one, as in ``"games.py:Games"``. Your own workload needs a
    ``client``."""

    http: dict[str, HttpOperation] = {}
    """The request for each operation of the model, and for ``healthy``. Redirects are not followed. A file cannot have
    both this table and ``client``."""

    client: Words = []
    """[A program that executes the operations](docs/faults/services.md#write-a-client), instead of ``[http]``. It runs
    in the folder of the TOML file, outside any image."""

    protocol: Text | None = None
    """A Python file with the model against which
    [the logged steps](docs/faults/services.md#check-the-steps-of-a-protocol) are checked, relative to the TOML file.
    Some node must then be given ``$steps``."""

    load: Words = []
    """[A command that acts as a user](docs/faults/applications.md#use-your-own-script-and-query), which each client
    repeats instead of the workload of ``model``. It runs in the folder of the TOML file, and may fail under faults. It
    needs a ``check``."""

    check: Words = []
    """A command that passes if it exits with 0, and prints nothing to stdout or stderr. It runs in the folder of the
    TOML file, before the workload and after the faults, and may then print no more empty lines than at first. The
    first and the last 16 KiB of each stream are kept."""

    check_always: bool = False
    """Whether ``check`` also runs during the workload. Any output with the status 0 is then a violation. Another
    failure makes the run *unknown*, unless the command could not connect, or a fault or its recovery may explain it."""

    digest: Words = []
    """A command that prints something which must be [equal on all members](docs/faults/verdicts.md#compare-the-members)
    at rest, such as a hash of their data. It runs like ``check``, for each top-level node: before the workload, after
    the faults, and on each crash image of a cluster. It must exit with 0, and write nothing to stderr."""

    # Attributes of ``System``.
    has_leader: bool | None = None
    """Whether the harness asks the nodes which of them leads. Without this key, it asks if ``[http]`` has ``leader``,
    or if the file has a ``client`` and no tiers."""

    keeps_startup_names: bool = System.keeps_startup_names
    """Whether the names and contents from [the first start](docs/faults/power_loss.md#the-first-start) survive every
    power loss without a sync."""

    fault_s: tuple[Seconds, Seconds] = System.fault_s
    """The shortest and the longest duration of a fault, in seconds. Both should exceed the time that a failover
    takes."""

    operation_timeout_s: Seconds = Field(System.operation_timeout_s, le=MAX_OPERATION_TIMEOUT_S)
    """The time limit of one operation, in seconds. With ``load``, it limits each call of that command, and the default
    is 30."""

    patience_s: Seconds = System.patience_s
    """How many seconds the nodes may take to become healthy, at the start and after the last fault. A run also waits
    this long for [late updates](docs/faults/workloads.md#late-updates), for ``check`` to pass in the end, and for the
    progress of members whose ``digest`` differs."""

    @property
    def variables(self) -> tuple[str, ...]:
        return NAMES if self.protocol is None else (*NAMES, STEPS)

    def missing_requests(self, model: str) -> list[str]:
        if self.client:
            return []
        if model == LOAD:
            return [LEADER] if self.has_leader and LEADER not in self.http else []
        if names_file(model):
            return ["client"]
        needed = [HEALTHY, *WORKLOADS[model].operations, *([LEADER] if self.has_leader else [])]
        usable = [name for name in self.http if request_variables(model, name) == request_variables(self.model, name)]
        return [name for name in needed if name not in usable]


def read_description(path: Path) -> tuple[Description, list[str]]:
    """Return the description, and warnings about it. Raise ``ConfigError`` for the file's first mistake."""
    text, content = read_toml_text(path, "--system")
    mistake = next(_unknown_keys(content), None)
    if mistake is None:
        try:
            description = Description.model_validate(content)
        except ValidationError as invalid:
            mistake = _wrong_value(invalid)
        else:
            folder = path.resolve().parent
            mistakes = chain(
                _contradictions(description),
                _text_mistakes(description, content),
                _broken_scripts(description, folder),
            )
            mistake = next(mistakes, None)
            if mistake is None:
                return description, [_located(f"in {path.name}", text, *one) for one in _warnings(description)]

    raise ConfigError(_located(str(path), text, *mistake))


def own_workload(path: Path, service: Description) -> type[Workload] | None:
    """Return the workload in the Python file that ``model`` names, if it names one. Raises ``ConfigError``."""
    if not names_file(service.model):
        return None
    try:
        return load_workload(service.model, path.resolve().parent, reserved=(HEALTHY, LEADER))
    except WorkloadUnusable as error:
        raise ConfigError(at_line(path, ["model"], f"`model`: {error}")) from error


def own_protocol(path: Path, service: Description) -> Path | None:
    """Return the file that ``protocol`` names, if there is that key. Raises ``ConfigError``."""
    if service.protocol is None:
        return None
    model = protocol_path(service.protocol, path.resolve().parent)
    if problem := why_unusable(model):
        raise ConfigError(at_line(path, ["protocol"], f"`protocol`: {problem}"))
    return model


def at_line(path: Path, location: Location, message: str) -> str:
    """Return a message about a key, with its file and its line."""
    text, _ = read_toml_text(path, "--system")
    return _located(str(path), text, location, message)


def _located(file: str, text: str, location: Location, message: str) -> str:
    line = _line_of(location, text)
    return f"{file}, line {line}: {message}" if line else f"{file}: {message}"


def _unknown_keys(content: dict[str, Any]) -> Iterator[tuple[Location, str]]:
    if content.get("http") and names_file(str(content.get("model"))):
        yield ["http"], "[http] serves only the built-in models. A workload of your own needs a `client` program"

    tiers = [("tier", name) for name in _keys(content, ["tier"])]
    actions = [("action", name) for name in _keys(content, ["action"])]
    expected: dict[tuple[str, ...], list[str]] = {(): list(Description.model_fields), ("http",): HTTP_OPERATIONS}
    expected |= {table: list(Tier.model_fields) for table in tiers}
    expected |= {table: list(ACTION_KEYS) for table in actions}
    expected |= {("http", name): list(HttpOperation.model_fields) for name in HTTP_OPERATIONS}
    for location, known in expected.items():
        for key in _keys(content, location):
            if key in known:
                continue
            if location and key in Description.model_fields.keys() - content.keys():
                yield (*location, key), f"`{key}` must come before [{'.'.join(location)}], or it belongs to that table"
            else:
                similar = get_close_matches(key, known, 1, 0.75)
                advice = f"did you mean `{similar[0]}`?" if similar else f"expected any of {', '.join(known)}"
                advice = ADVICE_FOR_KEYS.get(key, advice)
                end = "" if advice.endswith("?") else "."
                yield (*location, key), f"unknown key {key!r}; {advice}{end} {SEE_REFERENCE}"


def _wrong_value(invalid: ValidationError) -> tuple[Location, str]:
    error = invalid.errors()[0]
    name = ".".join(part for part in error["loc"] if isinstance(part, str))
    reason = error["msg"].removeprefix("Value error, ").replace("tuple", "list")
    if error["loc"][0] == "tier" and len(error["loc"]) <= 2:
        reason = "expected a table with the tier's name, as in [tier.db]"
    elif error["loc"][0] == "action" and len(error["loc"]) <= 2:
        reason = "expected a table with the action's name, as in [action.compact]"
    elif error["type"] == "model_type":
        reason = 'expected a table, as in { request = "GET /keys/$key" }'
    elif error["type"] == "missing":
        reason = "a value is required" + (" before the first table" if len(error["loc"]) == 1 else "")
    return error["loc"], f"`{name}`: {reason[0].lower()}{reason[1:]}"


def _contradictions(service: Description) -> Iterator[tuple[Location, str]]:
    if not service.command and not service.image:
        yield ["command"], "give a `command` or an `image` before the first table"
    yield from _tier_mistakes(service.tier)
    yield from action_mistakes(service.action)
    yield from _load_and_check_mistakes(service)
    if (service.client and service.http) or not (service.client or service.http or service.load):
        yield ["client"], "give either a `client` program or an [http] table" + _or_load(service)
    if service.fault_s[0] > service.fault_s[1]:
        yield ["fault_s"], "`fault_s` must be [shortest, longest]"
    if service.protocol is not None and any(map(uses_steps, service.client)):
        yield ["client"], "only nodes may log steps, so `client` cannot use $steps"

    if not names_file(service.model):
        yield from _request_mistakes(service)


def _load_and_check_mistakes(service: Description) -> Iterator[tuple[Location, str]]:
    for key, words in ((LOAD, service.load), ("check", service.check), ("digest", service.digest)):
        if key in service.model_fields_set and not words:
            yield [key], f"`{key}` is empty; give a command, or remove the key"
    if service.load and not service.check:
        yield [LOAD], "`load` needs a `check` before the first table, since its own failures are normal under faults"
    if service.check_always and not service.check:
        yield ["check_always"], "`check_always` needs a `check`"


def _or_load(service: Description) -> str:
    return ", or a `load` for the `check`" if service.check and not service.load else ""


def _request_mistakes(service: Description) -> Iterator[tuple[Location, str]]:
    if service.model == "bank":
        yield ["model"], f'the model bank has no workload. To test transfers, write model = "{BANK_TOTAL}"'
    elif service.model not in WORKLOADS:
        expected = f"one of {', '.join(WORKLOADS)}, or a Python file with a workload"
        yield ["model"], f"unknown model {service.model!r}; expected {expected}"
    elif service.load:
        if service.missing_requests(LOAD):
            yield ["has_leader"], f"`has_leader` needs {LEADER} in [http], or a `client` program"
    elif missing := service.missing_requests(service.model):
        needed = f"{', '.join(missing)} in [http]" if set(missing) <= set(HTTP_OPERATIONS) else "a `client` program"
        yield ["http"], f"the model {service.model} needs {needed}{_or_load(service)}"

    for name, operation in service.http.items():
        names = request_variables(service.model, name)
        if not operation.template.uses_exactly(names):
            variables = " and ".join(f"${variable}" for variable in names)
            rule = f"must use {variables}, and no other variable" if variables else "has no variables"
            advice = f"Write {DOLLAR} for a dollar sign. The path, `body` and `headers` count together"
            yield ("http", name), f"the request for `{name}` {rule}. {advice}"
        for key, mistake in operation.template.mistakes(name):
            yield ("http", name, key), f"`http.{name}.{key}`: {mistake}"
        if (service.model, name) == (BANK_TOTAL, "read") and operation.null:
            yield ("http", name), "a bank always has accounts, so its `read` takes no `null`"
        if REQUEST_VARIABLES[name] == ("key",):
            if operation.false or operation.equals is not None:
                yield ("http", name), f"`{name}` returns a value, so it takes neither `false` nor `equals`"
        elif operation.null:
            yield ("http", name), f"`null` is only for reads, not for `{name}`"


def _tier_mistakes(tiers: dict[str, Tier]) -> Iterator[tuple[Location, str]]:
    if sum(tier.nodes for tier in tiers.values()) > MAX_TIER_NODES:
        yield ["tier"], f"the tiers may have {MAX_TIER_NODES} nodes in all"

    taken = {*RESERVED_NAMES, *host_names(FRONT, MAX_NODES)}
    for name, tier in tiers.items():
        if not TIER_NAME.fullmatch(name):
            rule = "use up to 32 lower-case letters, digits, dashes and underscores, and begin with a letter"
            yield ["tier", name], f"{name!r} cannot be the name of a tier; {rule}"
        names = {name, *host_names(name, tier.nodes)}
        if clashes := names & taken:
            yield ["tier", name], f"the name {min(clashes)} is already in use; rename the tier {name}"
        taken |= names
        if not tier.command and not tier.image:
            yield ["tier", name], f"give the tier {name} a `command` or an `image`"


def _warnings(service: Description) -> Iterator[tuple[Location, str]]:
    if service.load and "model" in service.model_fields_set:
        yield ["model"], f"`load` replaces the workload of `model`, which is checked only with --model {service.model}"


def _silent_mistakes(service: Description) -> Iterator[tuple[Location, str]]:
    """Yield what would change the verdict without any error: a check that never runs, or a header that never varies."""
    owners: dict[tuple[str, ...], NodeKeys] = {(): service}
    owners |= {("tier", name): tier for name, tier in service.tier.items()}
    for owner, table, key in product(owners, ("environment", "files"), ("check", "digest", "protocol")):
        entry = getattr(owners[owner], table).get(key, "")
        if entry and not getattr(service, key) and (key != "protocol" or names_file(entry)):
            advice = "Move it above the first table if it is meant as a key, and otherwise rename it"
            yield [*owner, table, key], f"`{key}` is an entry of [{'.'.join((*owner, table))}]. {advice}"
    for name, operation in service.http.items():
        if unknown := operation.template.unreplaced_in_headers():
            message = f"a header of `{name}` has {_some(unknown)}, which is not replaced"
            yield ("http", name, "headers"), f"{message}. Write {DOLLAR} for a dollar sign"


def _text_mistakes(service: Description, content: dict[str, Any]) -> Iterator[tuple[Location, str]]:
    """Yield what would not do what it seems to do. ``content`` still has the quotes of the commands."""
    yield from _silent_mistakes(service)
    yield from _ignored_operators(content)
    yield from _command_mistakes(service, content, service.variables)
    for name, tier in service.tier.items():
        for location, message in _command_mistakes(tier, content["tier"][name], service.variables):
            yield ["tier", name, *location], message
    for name in service.action:
        written = content["action"][name]
        in_words = _command_mistakes(NodeKeys(), written, service.variables)
        for location, message in chain(_ignored_operators(written), in_words):
            yield ["action", name, *location], message


def _ignored_operators(content: dict[str, Any]) -> Iterator[tuple[Location, str]]:
    for key in (LOAD, "check", "digest", *ACTION_KEYS):
        text = content.get(key)
        if isinstance(text, str) and (operator := unquoted_operator(text)):
            form = SHELL_FORMS.get(operator, "sh -c '...'")
            if operator == "\n":
                message = f"no shell runs `{key}`, so its second line would be only arguments of the first"
                yield [key], f"{message}. For two commands, use {form}. To continue one, end the line with \\"
            else:
                message = f"no shell runs `{key}`, so the program would get `{operator}` as plain text"
                yield [key], f"{message}. Use {form} for shell syntax, or quote what is meant as an argument"


def _broken_scripts(service: Description, folder: Path) -> Iterator[tuple[Location, str]]:
    commands: dict[tuple[str, ...], list[str]] = {(key,): getattr(service, key) for key in ("command", "client")}
    commands |= {(LOAD,): service.load, ("check",): service.check, ("digest",): service.digest}
    commands |= {("tier", name, "command"): tier.command for name, tier in service.tier.items()}
    commands |= action_commands(service.action)
    for location, words in commands.items():
        for script in scripts_with_crlf(words, folder):
            yield location, f"{script} has Windows line endings (CRLF), which break a script. Save it with LF"


def _command_mistakes(
    service: NodeKeys, content: dict[str, Any], variables: Sequence[str]
) -> Iterator[tuple[Location, str]]:
    own_variables = {"entrypoint": (), "command": (), "client": (), LOAD: OF_LOAD}
    for key, own in (own_variables | dict.fromkeys(("check", "digest", *ACTION_KEYS), OF_CHECK)).items():
        if words := shell_words(content.get(key, ()), (*variables, *own)):
            message = f"no shell runs `{key}`, so the program would get {_some(words)} as plain text"
            advice = "Use sh -c '...' for shell syntax, or write a string and quote what is meant as an argument"
            if any(map(uses_steps, words)) and STEPS not in variables:
                advice = "`$steps` names the log of steps only with the key `protocol`, before the first table"
            elif key in ("entrypoint", "command") and any("NODE_DIR" in word for word in words):
                advice = "Nodes do not get `$NODE_DIR`. Use a relative path, or one in `volumes`"
            yield [key], f"{message}. {advice}"

    for key in ("volumes", "scratch_files", "files"):
        if unknown := [each for path in getattr(service, key) for each in unknown_variables(path, variables)]:
            yield [key], f"a path in `{key}` has {_some(unknown)}, which is not replaced. The variables are {LISTED}"


def _some(words: list[str]) -> str:
    return ", ".join(f"`{visible(word)}`" for word in islice(dict.fromkeys(words), WORDS_SHOWN))


def _keys(content: Any, table: Location) -> list[str]:
    for part in table:
        content = content.get(part) if isinstance(content, dict) else None
    return list(content) if isinstance(content, dict) else []


def _line_of(location: Location, text: str) -> int | None:
    """Return the line of a key, or else that of its table.

    The parser reports no positions. So each occurrence of the name is renamed in turn, until the table shows it.
    """
    if not location:
        return None

    *table, key = location
    for match in islice(re.finditer(rf"{re.escape(str(key))}(?=['\"]?[ \t]*[=.\]])", text), MAX_OCCURRENCES):
        with suppress(tomllib.TOMLDecodeError):
            if f"{key}--" in _keys(tomllib.loads(f"{text[: match.end()]}--{text[match.end() :]}"), table):
                return text.count("\n", 0, match.start()) + 1
    return _line_of(table, text)

"""The public modules, classes and functions: all that the manual of some release names."""

import dis
import enum
import inspect
from collections.abc import Iterator
from importlib import import_module
from importlib.util import find_spec
from pkgutil import resolve_name
from typing import Any, Literal, get_args, get_origin

import msgspec

from telegraft.harness.tools.public_surface.record import Item, marked

MODULES = (
    "telegraft.harness.systems",
    "telegraft.harness.systems.adapters.etcd",
    "telegraft.harness.systems.adapters.executables",
    "telegraft.harness.systems.adapters.nats",
    "telegraft.harness.systems.adapters.postgresql",
    "telegraft.impl.client.client",
    "telegraft.impl.client.errors",
    "telegraft.impl.chat.commands",
    "linearizability",
    "linearizability.formats",
    "linearizability.formats.jsonl",
    "linearizability.models",
    "linearizability.recording",
    "linearizability.pytest_plugin",
    "linearizability.log.online",
    "telegraft.model_checks.explorer.explore",
    "telegraft.model_checks.counterexamples.annotated_trace",
    "telegraft.model_checks.counterexamples.text",
    "telegraft.spec.raft.interactive",
    "telegraft.spec.raft.constants",
    "telegraft.spec.language",
    "telegraft.spec.raft",
    "telegraft",
    "telegraft.embedded",
    "telegraft.simulation",
    "telegraft.state_machine",
)
"""The modules that the docs import from, and those that define the client's arguments and results. The list records
each under its first released name."""

NAMES = {
    "telegraft.harness.cluster.disk_control": "DiskState read_state",
    "telegraft.harness.shape": "KeyPool",
    "telegraft.harness.systems.cluster": "prepare",
    "telegraft.impl.client.client": "ChatChange",
    "telegraft.impl.client.retry_loop": "SendOutcome",
    "linearizability": "UNKNOWN",
    "linearizability.fast": "Contradiction FastResult Monitor Online",
    "linearizability.fast_check": "FastResult Monitor",
    "linearizability.log": "check_log",
    "linearizability.log.claims": "Append Claims Flaw Look Predicate Presence Range key_of keys_of",
    "linearizability.model": "WHOLE one_by_one project_by_partition",
    "linearizability.monitors.last_writes": "Access LastWrites",
    "linearizability.monitors.totals": "Effect Totals",
    "linearizability.report": "contradiction_text write_report",
    "linearizability.search": "ENGINES",
    "linearizability.values": "Keyword Tagged",
    "linearizability.verdict": "AnomalyExample Case Decision Dependency",
    "linearizability.wrapped": "Copying",
    "telegraft.model_checks.contracts.elections": "up_to_date",
    "telegraft.spec.chat": "apply",
}
"""The public names in otherwise internal modules, and public constants. Each module is spelled as in the manual."""

MEMBERS = {
    "harness.run.runner.Run": """
        prepare_cluster create_observer run_clients fault_target inject_faults supports verdict_extras check_deadline_s
        cluster_options run_phases check findings enter work activity params schedule folder recorder display cluster
        observer problems liveness interrupted resources duration_s time_scale
    """,
    "harness.run.node_status.StatusObserver": "run leader record_leader views",
    "harness.run.params.RunParams": "kind model_name system_name",
    "harness.run.params.CustomParams": "kind",
    "harness.run.params.SystemParams": "kind all_options",
    "harness.systems.system_run.SystemRun": "system",
    "impl.cli.members.ClusterAdmin": "add promote remove replace transfer",
}
"""The classes of which only the constructor, the fields and these members are public. All but the last are what a
``Run`` in ``Capabilities.runs`` is made of."""

OTHER_MODULES = (
    "harness.simulation.campaigns.lockstep",
    "telegraft.harness.tools.api_reference",
    "telegraft.harness.tools.browser.page_load",
    "telegraft.harness.tools.public_surface",
    "linearizability.models.queue",
)
"""The modules of which only the name is public, for ``python -m`` or ``pydoc``."""

PACKAGES = {"harness", "impl", "linearizability", "model_checks", "spec", "telegraft"}

INTERNAL = {"encode_command", "decode_command", "encode_reply", "decode_reply", "pytest_runtest_call"}
"""Functions in these modules that are not public."""


def items() -> Iterator[Item]:
    yield from _importable_modules()
    for module_name in MODULES:
        yield from _exports(module_name)
    for module_name, names in NAMES.items():
        for name in names.split():
            yield from _named(f"{module_name}.{name}", getattr(import_module(module_name), name))
    for name, members in MEMBERS.items():
        yield from _chosen_members(name, resolve_name(name), members.split())


def _importable_modules() -> Iterator[Item]:
    """Yield every spelling of a public module. The list keeps an alias too, so that nobody deletes it."""
    owners = [name.rpartition(".")[0] for name in MEMBERS]
    for name in {*MODULES, *NAMES, *owners, *OTHER_MODULES}:
        if find_spec(name):
            yield f"module {name}", []


def _exports(module_name: str) -> Iterator[Item]:
    module = import_module(module_name)
    for name in getattr(module, "__all__", vars(module)):
        value = getattr(module, name)
        origin = getattr(value, "__module__", "")
        # The package of the chat's commands re-exports the structs of its submodules.
        is_struct = isinstance(value, msgspec.StructMeta) and origin.startswith(f"{module.__name__}.")
        listed = hasattr(module, "__all__") or origin == module.__name__ or is_struct
        if name.startswith("_") or name in INTERNAL or not listed or not callable(value):
            continue
        # Only the model checker constructs its results, so they may gain required fields.
        is_result = inspect.isclass(value) and module_name.startswith("model_checks")
        yield from with_members(f"{module_name}.{name}", value, [] if is_result else signature(value))


def _named(name: str, value: Any) -> Iterator[Item]:
    is_protocol = getattr(value, "_is_protocol", False)  # its signature differs between Python versions
    has_signature = inspect.isfunction(value) or (inspect.isclass(value) and not is_protocol)
    yield from with_members(name, value, signature(value) if has_signature else [])


def _chosen_members(name: str, owner: type, members: list[str]) -> Iterator[Item]:
    """Yield a class, its fields, and those of ``members`` that it still has."""
    yield f"python {name}", signature(owner)

    attributes = {*getattr(owner, "model_fields", ()), *_assigned_by_constructor(owner)}
    for member in {*getattr(owner, "model_fields", ()), *members}:
        if member in attributes:
            yield f"python {name}.{member}", []
        elif hasattr(owner, member):
            value = getattr(owner, member)
            yield f"python {name}.{member}", signature(value) if callable(value) else []

    # A user's subclass cannot know of a new abstract method, so each counts as a required part.
    if abstract := sorted(getattr(owner, "__abstractmethods__", ())):
        yield f"subclass of {name}", [marked(method, is_required=True) for method in abstract]


def _assigned_by_constructor(owner: type) -> Iterator[str]:
    for base in owner.__mro__:
        if inspect.isfunction(constructor := vars(base).get("__init__")):
            yield from (step.argval for step in dis.get_instructions(constructor) if step.opname == "STORE_ATTR")


def with_members(name: str, value: Any, parameters: list[str]) -> Iterator[Item]:
    """Yield (name, parameters) for a function or a class, and for each public member of the class."""
    yield f"python {name}", parameters
    for member in dir(value) if inspect.isclass(value) else ():
        if not member.startswith("_") and is_ours(value, member):
            called = getattr(value, member)
            yield f"python {name}.{member}", signature(called) if callable(called) else []


def is_ours(owner: type, member: str) -> bool:
    """Return whether this project defines the member, as opposed to a library base class."""
    definer = next((base for base in owner.__mro__ if member in vars(base)), object)
    return definer.__module__.partition(".")[0] in PACKAGES


def signature(function: Any) -> list[str]:
    """Return the parameter names, prefixed with ``!`` if required and ``*`` if keyword-only."""
    if isinstance(function, enum.EnumType):  # Python's own signature differs between its versions
        return ["!value"]
    if get_origin(function) is Literal:  # programs depend on its values
        return list(get_args(function))
    try:
        parameters = inspect.signature(function).parameters.values()
    except (ValueError, TypeError):
        return []

    names = []
    for parameter in parameters:
        is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        name = f"*{parameter.name}" if parameter.kind is parameter.KEYWORD_ONLY else parameter.name
        if name != "self" and not name.startswith("*_"):  # a private keyword is no promise
            names.append(marked(name, parameter.default is parameter.empty and not is_variadic))
    return names

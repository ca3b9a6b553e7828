"""The references of the Python API, from the declarations of the public names.

Whatever these pages show is public, so they have only what a user must name, call, implement or read.
"""

import inspect
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from importlib import import_module
from itertools import compress
from pkgutil import resolve_name
from typing import Any

import telegraft
from telegraft.dev.reference import declarations
from telegraft.dev.reference.markdown import code_block, from_docstring, link_to_heading, table

# The names on each page, by module. "*" stands for the remaining classes and functions in the module's ``__all__``.
HARNESS = {
    "telegraft.harness.systems": "System Site NotDone Workload Request Client *",
    "telegraft": "assert_valid_under_faults",
}
CHECKER = {
    "linearizability": "check Result Verdict PartitionResult Model History Operation Outcome Record *",
    "linearizability.formats": "read",
    "linearizability.models": "find",
    "linearizability.recording": "Recording",
    "linearizability.pytest_plugin": "Linearizable",
}
EMBEDDED = {
    "telegraft.embedded": "open_node Options Node StateMachine *",
    "telegraft.simulation": "Service Client *",
    "telegraft.state_machine": "run State",
}

CLIENTS = ("Client", "SyncClient", "ClientOptions", "Events", "SyncEvents")

INTERNAL_MEMBERS = {
    "linearizability.Model": """
        guarantee decide needs_order order_advice orders_all_keys names_failed_writes check_recording logs
        fast_whole fast_check new_monitor online is_monitored_as_recorded projections about
    """,
    "linearizability.HistoryError": "index at by with_advice",
    "linearizability.Result": """
        evidence coverage suggested_initial labels cause stop basis last_reader excuses not_checked is_usual
        names_partition message with_reason bare
    """,
    "linearizability.recording.Recording": "operation_of call",
    "telegraft.Client": "execute call",
    "telegraft.Message": "remark",
    "telegraft.harness.systems.Client": "pool",
    "telegraft.harness.systems.Request": "from_record",
    "telegraft.harness.systems.Shape": "model_config parts rate_factor mean_rate_factor",
    "telegraft.harness.systems.Site": "peer_proxies trace disk_control",
    "telegraft.harness.systems.System": "capabilities supervised_node",
}
"""The members that only this project uses, or that cannot be used without an internal name."""

WITH_CONSTRUCTOR = ("Client", "SyncClient", "Recording")
"""The classes whose ``__init__`` is shown."""

WITH_DEFAULTS = ("AdapterFault", "Model", "Operation", "Request", "Service", "Shape", "System", "Workload")
"""The classes whose attributes users set. They only read those of the others, so a default would tell them nothing."""

MIN_METHODS_FOR_INDEX = 10


def blocks(page: Mapping[str, str]) -> Iterator[str]:
    modules = {module: _exports(module, names.split()) for module, names in page.items()}
    yield table(("import from", "names"), [(f"`{module}`", _index(values)) for module, values in modules.items()])
    for values in modules.values():
        for value in values:
            yield from _entry(value, "##")


def client_blocks() -> Iterator[str]:
    clients = _exports("telegraft", CLIENTS)
    others = [value for value in _exports("telegraft", ["*"]) if inspect.isclass(value) and value not in clients]
    errors = [cls for cls in others if issubclass(cls, Exception)]
    errors.sort(key=lambda cls: cls is not telegraft.TelegraftError)  # their base class first
    results = [cls for cls in others if cls not in errors]

    for cls in clients:
        yield from _entry(cls, "##")
    for heading, classes in (("Results", results), ("Errors", errors)):
        yield f"## {heading}"
        yield _index(classes)
        for cls in classes:
            yield from _entry(cls, "###")


def classes() -> list[type]:
    """Return the classes on all pages."""
    modules = [("telegraft", "*"), *HARNESS.items(), *CHECKER.items(), *EMBEDDED.items()]
    return [value for module, names in modules for value in _exports(module, names.split()) if inspect.isclass(value)]


def _exports(module_name: str, names: Sequence[str]) -> list[Any]:
    module = import_module(module_name)
    if names[-1] == "*":
        names = [*names[:-1], *module.__all__]
    values = [getattr(module, name) for name in dict.fromkeys(names)]
    return list(filter(callable, values))


def is_public(cls: type, member: str) -> bool:
    return not any(member in names.split() and resolve_name(path) is cls for path, names in INTERNAL_MEMBERS.items())


def _index(values: Sequence[Any]) -> str:
    return ", ".join(link_to_heading(value.__name__, value.__name__) for value in values)


def _entry(value: Any, level: str) -> Iterator[str]:
    """Yield the section about a class or function. ``level`` is the start of its heading."""
    name = value.__name__
    yield f"{level} {name}"
    if not inspect.isclass(value):
        yield from _function(declarations.function(value))
        return

    yield from_docstring(declarations.docstring(value))
    methods = {method.name: method for method in declarations.methods(value) if is_public(value, method.name)}
    constructor = methods.pop("__init__", None)
    if issubclass(value, Exception):
        if bases := _error_bases(value):
            yield "A subclass of " + " and ".join(f"`{base.__name__}`" for base in bases) + "."
    elif constructor and name in WITH_CONSTRUCTOR:
        yield from _function(constructor)
    yield _attribute_table(value)

    if len(methods) >= MIN_METHODS_FOR_INDEX:
        yield "Methods: " + ", ".join(link_to_heading(method, f"{name}.{method}") for method in sorted(methods))
    for method in sorted(methods.values(), key=lambda method: not method.is_abstract):
        yield f"{level}# {name}.{method.name}"
        yield from _function(method)


def _error_bases(cls: type) -> list[type]:
    """Return the bases worth naming if this is an exception. One with the same name is an internal counterpart."""
    errors = [base for base in cls.__bases__ if issubclass(base, Exception)]
    return [base for base in errors if base.__name__ not in ("Exception", cls.__name__)]


def _function(function: declarations.Function) -> Iterator[str]:
    yield code_block("python", function.signature)
    note = "**Required.** " if function.is_abstract else ""
    yield note + from_docstring(function.description)


def _attribute_table(cls: type) -> str:
    """Return the table of a class's attributes, without empty columns, and without methods that are assigned."""
    shown_with_base = {attribute.name for base in _error_bases(cls) for attribute in declarations.attributes(base)}
    has_defaults = cls.__name__ in WITH_DEFAULTS or issubclass(cls, Enum)
    rows = [
        (_code(name), _code(annotation), _code(default) if has_defaults else "", from_docstring(description))
        for name, annotation, default, description in declarations.attributes(cls)
        if is_public(cls, name) and name not in shown_with_base and not inspect.isfunction(getattr(cls, name, None))
    ]
    if not rows:
        return ""

    header = ("attribute", "type", "value" if issubclass(cls, Enum) else "default", "meaning")
    is_used = [any(column) for column in zip(*rows, strict=True)]
    return table(list(compress(header, is_used)), [list(compress(row, is_used)) for row in rows])


def _code(text: str) -> str:
    return text and f"`{text}`"

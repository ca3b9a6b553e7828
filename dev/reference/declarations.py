"""Describes classes and functions for the reference, from the declarations that griffe reads in their source code.

Introspection would miss the docstrings of attributes, and prints types differently in each version of Python.
"""

import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

import griffe
from griffe import ParameterKind

import telegraft
from telegraft.dev.reference.attribute_conventions import AttributeConventions

MAX_SIGNATURE_COLUMNS = 100

PUBLIC_SPECIAL_METHODS = ("__init__", "__call__")

PACKAGES = ("linearizability", "telegraft")

PUBLIC_ALIASES = (*telegraft.__all__, "ChatChange")
"""Signatures keep these names. Any other type alias is replaced by its meaning."""

STARS = {ParameterKind.var_positional: "*", ParameterKind.var_keyword: "**"}


class Attribute(NamedTuple):
    """A field, class attribute, property or member of an enumeration. What it does not declare is empty."""

    name: str
    type: str
    default: str
    description: str


class Function(NamedTuple):
    name: str
    signature: str
    description: str
    is_abstract: bool


def docstring(value: Any) -> str:
    """Return the docstring that a class declares itself."""
    return _docstring(_definition(value))


def function(value: Any) -> Function:
    """Describe a top-level function."""
    return _function(_definition(value), value.__name__)


def methods(cls: type) -> list[Function]:
    """Describe the constructor and the public methods of a class, including those inherited within this project."""
    by_name = {name: method for base in _own_bases(cls) for name, method in base.functions.items()}
    public = [name for name in by_name if name in PUBLIC_SPECIAL_METHODS or not name.startswith("_")]
    return [_function(by_name[name], cls.__name__) for name in public]


def attributes(cls: type) -> list[Attribute]:
    """Describe the public attributes of a class, including those inherited within this project."""
    by_name = {}
    for base in _own_bases(cls):
        for name, member in base.attributes.items():
            if member.docstring or name not in by_name:
                annotation = _type(member.annotation, base.module)
                by_name[name] = Attribute(name, annotation, _value(member.value, base.module), _docstring(member))
    return [attribute for name, attribute in by_name.items() if not name.startswith("_")]


@cache
def _module(name: str) -> griffe.Module:
    """Read one module. ``griffe.load`` would read its whole package, which takes seconds."""
    path = Path(inspect.getfile(import_module(name)))
    source = path.read_text(encoding="utf-8")
    return griffe.visit(name, path, source, extensions=griffe.Extensions(AttributeConventions(source)))


def _definition(value: Any) -> Any:
    return _module(value.__module__)[value.__name__]


def _own_bases(cls: type) -> list[griffe.Class]:
    return [_definition(base) for base in reversed(cls.__mro__) if base.__module__.partition(".")[0] in PACKAGES]


def _docstring(member: griffe.Object) -> str:
    return member.docstring.value if member.docstring else ""


def _type(annotation: griffe.Expr | str | None, module: griffe.Module) -> str:
    """Return an annotation without the wrappers, module names and aliases that mean nothing to a caller."""
    text = re.sub(r"^Final\[(.*)\]$", r"\1", str(annotation or ""))
    text = re.sub(r"\b(commands|credentials|requests|subscriptions)\.", "", text)
    return re.sub(r"(?<![.'])\b[A-Z]\w+", lambda name: _meaning(name[0], module), text)


def _meaning(name: str, module: griffe.Module) -> str:
    """Return the type for which ``name`` stands in ``module`` if it is an internal alias, and otherwise the name."""
    if name in PUBLIC_ALIASES:
        return name
    match module.members.get(name):
        case griffe.Attribute(annotation=griffe.ExprName(name="TypeAlias"), value=value):
            return _type(value, module)
        case griffe.Alias(target_path=path) if path.startswith(PACKAGES):
            return _meaning(name, _module(path.rpartition(".")[0]))
    return name


def _value(value: griffe.Expr | str | None, module: griffe.Module) -> str:
    """Return a default as source code, with the value of a simple constant in place of its name."""
    match value:
        case griffe.ExprName(name=name):
            constant = getattr(import_module(module.name), name, None)
            if type(constant) in (int, float, str, tuple):
                return repr(constant)
        case griffe.ExprCall(canonical_name="field", arguments=arguments):
            options = {each.name: each.value for each in arguments if isinstance(each, griffe.ExprKeyword)}
            return _value(options.get("default"), module)
    return str(value or "")


def _function(member: griffe.Function, owner: str) -> Function:
    parameters = list(_parameters(member))
    if member.name == "__init__":
        parameters.remove("self")
        start = f"{owner}("
        end = ")"
    else:
        keyword = "async def" if "async" in member.labels else "def"
        start = f"{keyword} {member.name}("
        end = f") -> {_type(member.returns, member.module)}"

    signature = start + ", ".join(parameters) + end
    if len(signature) > MAX_SIGNATURE_COLUMNS:
        signature = "\n".join([start, *map(_own_lines, parameters), end])

    decorators = [str(decorator.value) for decorator in member.decorators]
    shown = [f"@{name}" for name in decorators if name.endswith(("contextmanager", "classmethod", "staticmethod"))]
    return Function(member.name, "\n".join([*shown, signature]), _docstring(member), "abstractmethod" in member.labels)


def _own_lines(parameter: str) -> str:
    return textwrap.fill(f"    {parameter},", MAX_SIGNATURE_COLUMNS, subsequent_indent=" " * 8, break_on_hyphens=False)


def _parameters(member: griffe.Function) -> Iterator[str]:
    """Yield the parameters and their separators. Griffe prints a signature only on one line, and without ``self``."""
    kinds = [parameter.kind for parameter in member.parameters]
    for parameter, before, after in zip(member.parameters, [None, *kinds], [*kinds[1:], None], strict=False):
        kind = parameter.kind
        if kind is ParameterKind.keyword_only and before not in (kind, ParameterKind.var_positional):
            yield "*"

        text = STARS.get(kind, "") + parameter.name
        if parameter.annotation:
            text += f": {_type(parameter.annotation, member.module)}"
        if parameter.default and kind not in STARS:
            text += f" = {_value(parameter.default, member.module)}"
        yield text

        if kind is ParameterKind.positional_only and after is not kind:
            yield "/"

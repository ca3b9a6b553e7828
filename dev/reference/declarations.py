"""Reads signatures, attributes and docstrings from source code.

Introspection would miss the docstrings of attributes, and prints types differently in each version of Python.
"""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from itertools import pairwise
from typing import Any, NamedTuple

import telegraft

FunctionNode = ast.FunctionDef | ast.AsyncFunctionDef

MAX_SIGNATURE_COLUMNS = 100

PUBLIC_SPECIAL_METHODS = ("__init__", "__call__")

PACKAGES = ("linearizability", "telegraft")

PUBLIC_ALIASES = (*telegraft.__all__, "ChatChange")
"""Signatures keep these names. Any other type alias is replaced by its meaning."""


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
    return ast.get_docstring(_definition(value)) or ""


def function(value: Any) -> Function:
    """Describe a top-level function."""
    return _function(_definition(value), value.__module__, value.__name__)


def methods(cls: type) -> list[Function]:
    """Describe the constructor and the public methods of a class, including those inherited within this project."""
    by_name = {}
    for base in _own_bases(cls):
        for node in _definition(base).body:
            if not isinstance(node, FunctionNode) or _is_property(node):
                continue
            if node.name in PUBLIC_SPECIAL_METHODS or not node.name.startswith("_"):
                by_name[node.name] = _function(node, base.__module__, cls.__name__)
    return list(by_name.values())


def attributes(cls: type) -> list[Attribute]:
    """Describe the public attributes of a class, including those inherited within this project."""
    by_name = {}
    for base in _own_bases(cls):
        for attribute in _attributes(_definition(base).body, base.__module__, prefix=""):
            if attribute.description or attribute.name not in by_name:
                by_name[attribute.name] = attribute
    return [attribute for name, attribute in by_name.items() if not name.startswith("_")]


def _own_bases(cls: type) -> list[type]:
    return [base for base in reversed(cls.__mro__) if base.__module__.partition(".")[0] in PACKAGES]


@cache
def _lines(module: str) -> list[str]:
    return inspect.getsource(import_module(module)).split("\n")


@cache
def _tree(module: str) -> ast.Module:
    return ast.parse("\n".join(_lines(module)))


@cache
def _definitions(module: str) -> dict[str, ast.AST]:
    return {node.name: node for node in _tree(module).body if isinstance(node, ast.ClassDef | FunctionNode)}


def _definition(value: Any) -> Any:
    return _definitions(value.__module__)[value.__name__]


def _is_property(node: FunctionNode) -> bool:
    return any(ast.unparse(decorator).endswith(("property", ".setter")) for decorator in node.decorator_list)


def _attributes(body: list[ast.stmt], module: str, prefix: str) -> Iterator[Attribute]:
    """Yield the attributes that the body of a class declares or, with the prefix ``self.``, that of its constructor."""
    for node, following in pairwise([*body, ast.Pass()]):
        match node:
            case ast.FunctionDef(name="__init__"):
                parameters = (*node.args.args, *node.args.kwonlyargs)
                types = {each.arg: _type(each.annotation, module) for each in parameters}
                for attribute in _attributes(node.body, module, prefix="self."):
                    # In ``self.x = parameter``, the value is no default, but gives the attribute its type.
                    yield attribute._replace(type=attribute.type or types.get(attribute.default, ""), default="")
            case ast.FunctionDef() if _is_property(node):
                yield Attribute(node.name, _type(node.returns, module), "", ast.get_docstring(node) or "")
            case ast.AnnAssign(target=target) | ast.Assign(targets=[target]):
                description = _attribute_description(node, following, module)
                annotation = _type(getattr(node, "annotation", None), module)
                for name in map(ast.unparse, getattr(target, "elts", [target])):
                    if name.startswith(prefix):
                        yield Attribute(name.removeprefix(prefix), annotation, _value(node.value, module), description)


def _attribute_description(node: ast.stmt, following: ast.stmt, module: str) -> str:
    """Return the docstring after an assignment, or else the comment that begins on its line."""
    match following:
        case ast.Expr(value=ast.Constant(value=str(text))):
            return inspect.cleandoc(text)

    _, _, comment = _lines(module)[node.lineno - 1].partition("  # ")
    if not comment:
        return ""
    for line in _lines(module)[node.lineno :]:
        if not re.match(r" *# [^A-Z]", line):  # a capital letter begins a comment on what follows
            break
        comment += line.lstrip().removeprefix("#")
    return f"{comment[0].upper()}{comment[1:]}."


def _type(annotation: ast.expr | None, module: str) -> str:
    """Return an annotation without the wrappers, module names and aliases that mean nothing to a caller."""
    if annotation is None:
        return ""
    text = re.sub(r"^(?:ClassVar|Final)\[(.*)\]$", r"\1", ast.unparse(annotation))
    text = re.sub(r"\b(commands|credentials|requests|subscriptions)\.", "", text)
    return re.sub(r"(?<![.'])\b[A-Z]\w+", lambda name: _meaning(name[0], module), text)


@cache
def _meaning(name: str, module: str) -> str:
    """Return the type for which ``name`` stands in ``module`` if it is an internal alias, and otherwise the name."""
    if name in PUBLIC_ALIASES:
        return name
    for node in ast.walk(_tree(module)):
        match node:
            case ast.AnnAssign(target=ast.Name(id=alias), annotation=ast.Name(id="TypeAlias")) if alias == name:
                return _type(node.value, module)
            case ast.ImportFrom(module=str(source), names=names) if source.startswith(PACKAGES):
                if name in (each.name for each in names):
                    return _meaning(name, source)
    return name


def _value(node: ast.expr | None, module: str) -> str:
    """Return a default as source code, with the value of a simple constant in place of its name."""
    match node:
        case None:
            return ""
        case ast.Name(id=name):
            value = getattr(import_module(module), name, None)
            if type(value) in (int, float, str, tuple):
                return repr(value)
        case ast.Call(func=ast.Name(id="field") | ast.Attribute(attr="field"), keywords=keywords):
            options = {keyword.arg: keyword.value for keyword in keywords}
            return _value(options.get("default"), module)
    return ast.unparse(node)


def _function(node: FunctionNode, module: str, owner: str) -> Function:
    decorators = list(map(ast.unparse, node.decorator_list))
    parameters = list(_parameters(node.args, module))
    if node.name == "__init__":
        parameters.remove("self")
        start = f"{owner}("
        end = ")"
    else:
        keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
        start = f"{keyword} {node.name}("
        end = f") -> {_type(node.returns, module)}"

    signature = start + ", ".join(parameters) + end
    if len(signature) > MAX_SIGNATURE_COLUMNS:
        signature = "\n".join([start, *map(_own_lines, parameters), end])

    shown = [f"@{name}" for name in decorators if name.endswith(("contextmanager", "classmethod", "staticmethod"))]
    description = ast.get_docstring(node) or ""
    return Function(node.name, "\n".join([*shown, signature]), description, "abstractmethod" in decorators)


def _own_lines(parameter: str) -> str:
    return textwrap.fill(f"    {parameter},", MAX_SIGNATURE_COLUMNS, subsequent_indent=" " * 8, break_on_hyphens=False)


def _parameters(arguments: ast.arguments, module: str) -> Iterator[str]:
    def parameter(argument: ast.arg, default: ast.expr | None = None) -> str:
        text = f"{argument.arg}: {_type(argument.annotation, module)}" if argument.annotation else argument.arg
        return text if default is None else f"{text} = {_value(default, module)}"

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = dict(zip(reversed(positional), reversed(arguments.defaults), strict=False))
    for argument in positional:
        yield parameter(argument, defaults.get(argument))
        if [argument] == arguments.posonlyargs[-1:]:
            yield "/"

    if arguments.vararg:
        yield f"*{parameter(arguments.vararg)}"
    elif arguments.kwonlyargs:
        yield "*"
    yield from map(parameter, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        yield f"**{parameter(arguments.kwarg)}"

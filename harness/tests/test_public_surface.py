"""A program written against an earlier release keeps working: nothing of the public surface goes."""

import ast
import inspect
import re
from collections.abc import Iterator
from itertools import chain
from pkgutil import resolve_name

import pytest
from telegraft.compat import released_name

from telegraft.harness.tools.public_surface import surface
from telegraft.harness.tools.public_surface.python_api import PACKAGES, checkout_name
from telegraft.harness.tools.public_surface.record import LIST, broken, load, merged

ROOT = LIST.parents[2]
PACKAGE = f"(?:{'|'.join(PACKAGES)})"
IMPORT = re.compile(rf"\bfrom ({PACKAGE}[\w.]*) import \(?\s*(\w+(?:,\s+\w+)*)")
DOTTED_NAME = re.compile(rf"(?<![\w/.-]){PACKAGE}(?:\.\w+)+")


def test_public_surface_matches_the_recorded_list():
    now = surface()
    assert broken(load(), now) == []
    assert merged(load(), now) == load(), f"{LIST.name} lacks what is new: run make generate"


@pytest.mark.parametrize(
    ("now", "words"),
    [
        ({}, "f was removed"),
        ({"f": ["!a"]}, "f: b was removed"),
        ({"f": ["!a", "!b"]}, "f: b is now required"),
        ({"f": ["!a", "*b"]}, "f: b is now keyword-only"),
        ({"f": ["!a", "b", "!c"]}, "f: c is new and required"),
        ({"f": ["b", "!a"]}, "f: the order of the arguments changed"),
        ({"f": ["!a", "c", "b"]}, "f: the order of the arguments changed"),
    ],
)
def test_incompatible_change_is_reported(now: dict[str, list[str]], words: str):
    released = {"python f": ["!a", "b"]}
    found = broken(released, {f"python {name}": parts for name, parts in now.items()})
    assert found == [f"python {words}"]


def test_additions_break_nothing():
    assert broken({"python f": ["!a", "*b"]}, {"python f": ["a", "b", "c", "*d"], "python g": ["!x"]}) == []


@pytest.mark.parametrize("now", [["string"], ["integer", "null"], ["absent", "integer"]])
def test_another_type_of_a_json_key_is_reported(now: list[str]):
    (message,) = broken({"json f .a": ["integer"]}, {"json f .a": now})
    assert message == f"json f .a: the type changed from integer to {' or '.join(now)}"


def test_an_optional_json_key_may_become_permanent():
    assert broken({"json f .a": ["absent", "integer"]}, {"json f .a": ["integer"]}) == []


def written_keys(source: str) -> Iterator[str]:
    """Yield the strings that functions use as keys, in the literal of a dict or in an assignment to one."""
    definitions = [node for node in ast.parse(source).body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    for node in chain.from_iterable(map(ast.walk, definitions)):
        match node:
            case ast.Dict(keys=keys):
                yield from (key.value for key in keys if isinstance(key, ast.Constant) and isinstance(key.value, str))
            case ast.Subscript(slice=ast.Constant(value=str(key)), ctx=ast.Store()):
                yield key


@pytest.mark.parametrize(
    ("command", "writer"),
    [
        ("check", "linearizability.command.summary"),
        ("check", "linearizability.command.outcome"),
        ("model check", "telegraft.model_checks.cli.check:to_json"),
        ("model trace", "telegraft.model_checks.cli.conformance:_trace_json"),
        ("model trace", "telegraft.model_checks.conformance.program_logs.report"),
        ("verify", "telegraft.harness.verify.runner:Results"),
    ],
)
def test_the_examples_show_every_key_that_the_code_can_print(command: str, writer: str):
    listed = {item.rpartition(".")[2] for item in load() if item.startswith(f"json {command} (")}
    written = set(written_keys(inspect.getsource(resolve_name(writer))))
    assert written
    assert written - listed == set(), "add an example to harness/tools/public_surface/json_outputs.py"


def manual() -> str:
    """Return the text of all that users read. The pages for contributors point to source files, which are no API."""
    pages = [ROOT / "README.md", ROOT / "linearizability" / "README.md", *(ROOT / "harness").rglob("template.txt")]
    pages += [page for page in (ROOT / "docs").rglob("*") if page.parent.name != "internals"]
    return "\n".join(page.read_text("utf-8") for page in pages if page.suffix in (".md", ".py", ".toml", ".txt"))


def is_importable(name: str) -> bool:
    try:
        resolve_name(name)
    except (ImportError, AttributeError):  # a file or a host, such as telegraft.pth
        return False
    return True


def unlisted_names(text: str) -> set[str]:
    """Return the importable names in ``text`` that the list has in no spelling."""
    imported = {f"{module}.{name.strip()}" for module, names in IMPORT.findall(text) for name in names.split(",")}
    listed = {item.partition(" ")[2] for item in load() if item.startswith(("python ", "module ", "program "))}

    def is_listed(name: str) -> bool:
        module, _, attribute = name.rpartition(".")
        return checkout_name(name) in listed or f"{released_name(module)}.{attribute}" in listed

    mentioned = set(DOTTED_NAME.findall(IMPORT.sub("", text)))
    return {name for name in imported | mentioned if not is_listed(name) and is_importable(name)}


def test_every_importable_name_in_the_manual_is_listed():
    assert unlisted_names(manual()) == set(), "add it in harness/tools/public_surface, or do not name it"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("Call `telegraft.harness.run.runner.run`.", "harness.run.runner.run"),
        ("python -m telegraft.harness.verify.nightly", "telegraft.harness.verify.nightly"),
        (
            "from linearizability.values import (\n    Keyword,\n    annotations,\n)",
            "linearizability.values.annotations",
        ),
    ],
)
def test_an_unlisted_name_is_found_in_prose_commands_and_imports(text: str, name: str):
    assert unlisted_names(f"See `telegraft.pth` and `telegraft.Client`. {text}") == {name}


def test_the_manual_imports_only_from_the_two_installed_packages():
    assert {module.partition(".")[0] for module, _ in IMPORT.findall(manual())} == {"telegraft", "linearizability"}

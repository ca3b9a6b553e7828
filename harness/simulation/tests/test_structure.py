"""The simulator's modules leave the nodes' code as it is."""

import ast
from importlib.util import find_spec
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]


def module_name(file):
    return ".".join(("telegraft", *file.with_suffix("").parts)).removesuffix(".__init__")


@pytest.fixture(scope="module")
def modules():
    """The syntax tree of each module of the simulator, by name."""
    files = [file.relative_to(ROOT) for file in sorted((ROOT / "harness/simulation").rglob("*.py"))]
    return {module_name(file): ast.parse((ROOT / file).read_bytes()) for file in files if "tests" not in file.parts}


def imports_of(tree, modules):
    for node in ast.walk(tree):  # also inside functions, and those for type checkers
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                yield name if name in modules else node.module


def test_no_module_replaces_a_method(modules):
    for name, tree in modules.items():
        assert not {"unittest", "unittest.mock"} & set(imports_of(tree, modules)), name
        for node in ast.walk(tree):
            if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "setattr":
                assert ast.unparse(node.args[0]) == "self", name

        # mypy rejects a plain assignment to a method, unless it is told not to.
        file = Path(find_spec(name).origin)
        assert b"method-assign" not in file.read_bytes(), name

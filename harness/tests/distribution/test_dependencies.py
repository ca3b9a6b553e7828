"""pyproject.toml declares every imported library, and constraints.txt pins everything that `make setup` installs."""

import ast
import re
import sys
from collections.abc import Iterable

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from telegraft.harness.tests.installation import EXTRAS, REQUIRED, ROOT, distributions_for

FOLDERS = ("spec", "impl", "model_checks", "linearizability", "harness", "dev", "src")

NOT_LIBRARIES = {*sys.stdlib_module_names, "linearizability", "telegraft", "conftest"}

DISTRIBUTIONS = {
    "argon2": "argon2-cffi",
    "crosshair": "crosshair-tool",
    "griffe": "griffelib",
    "markdown_it": "markdown-it-py",
    "nats": "nats-py",
    "quickjs": "quickjs-ng",
    "yaml": "pyyaml",
    "z3": "z3-solver",
}
"""The distribution of each module that has a different name."""

IMPORT = re.compile(r"^ *(?:lazy )?(?:import|from) (\w+)", re.MULTILINE)


def names(requirements: Iterable[str]) -> set[str]:
    return {canonicalize_name(Requirement(line).name) for line in requirements}


def undeclared_imports(source: str, declared: set[str]) -> set[str]:
    def undeclared(modules: Iterable[str]) -> set[str]:
        libraries = {module.partition(".")[0] for module in modules} - NOT_LIBRARIES
        return {module for module in libraries if canonicalize_name(DISTRIBUTIONS.get(module, module)) not in declared}

    if not undeclared(IMPORT.findall(source)):  # parsing every file would take seconds
        return set()
    nodes = list(ast.walk(ast.parse(source)))
    plain = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    return undeclared(plain + [node.module for node in nodes if isinstance(node, ast.ImportFrom) and not node.level])


@pytest.mark.long
@pytest.mark.parametrize("package", FOLDERS)
def test_every_imported_library_is_declared(package: str) -> None:
    everything = names(REQUIRED).union(*map(names, EXTRAS.values()))
    for_sources = names(REQUIRED + EXTRAS["push"]) if package in ("impl", "src") else everything
    files = sorted((ROOT / package).rglob("*.py"))
    assert files
    for file in files:
        declared = everything if "tests" in file.relative_to(ROOT).parts else for_sources
        assert undeclared_imports(file.read_text(encoding="utf-8"), declared) == set(), file


def test_everything_that_is_installed_for_development_is_pinned() -> None:
    pinned = names((ROOT / "constraints.txt").read_text().splitlines())
    assert distributions_for(REQUIRED + EXTRAS["dev"]) - pinned == set()

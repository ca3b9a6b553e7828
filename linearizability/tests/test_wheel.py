"""The package is a standalone distribution that depends only on the standard library."""

import ast
import json
import subprocess
import sys
import tomllib
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[1]
PROJECT = tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]

ALLOWED = {"cli.py": {"typer"}, "pytest_plugin.py": {"pytest"}}
"""Modules that serve another package, and are imported by nobody else."""

HISTORY = """{"index":0,"time":0,"process":0,"type":"invoke","f":"write","value":1}
{"index":1,"time":1,"process":0,"type":"ok","f":"write","value":1}
{"index":2,"time":2,"process":0,"type":"invoke","f":"read","value":null}
{"index":3,"time":3,"process":0,"type":"ok","f":"read","value":%s}
"""


def modules() -> Iterator[Path]:
    return (path for path in sorted(PACKAGE.rglob("*.py")) if "tests" not in path.relative_to(PACKAGE).parts)


def foreign_imports(source: str) -> set[str]:
    """The packages that a module imports and that are neither Python's nor this one."""
    found: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found |= {alias.name.partition(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0
            found.add((node.module or "").partition(".")[0])
    return found - sys.stdlib_module_names - {"linearizability"}


@pytest.mark.long
def test_the_package_imports_only_the_standard_library() -> None:
    found = {str(path.relative_to(PACKAGE)): foreign_imports(path.read_text()) for path in modules()}
    assert {name: packages for name, packages in found.items() if packages} == ALLOWED
    assert PROJECT["dependencies"] == []
    assert foreign_imports("import os, numpy.linalg\nfrom trio import sleep\nfrom linearizability import x") == {
        "numpy",
        "trio",
    }


def test_optional_integrations_are_never_imported() -> None:
    for path in modules():
        for name in ALLOWED:
            assert f"linearizability.{Path(name).stem}" not in path.read_text(), path


@pytest.mark.long
def test_the_wheel_works_by_itself(tmp_path: Path) -> None:
    """Built without a network by what is installed here, installed alone into a fresh environment, and used."""
    build = [sys.executable, "-P", "-m", "pip", "wheel", "--no-index", "--no-deps", "--no-build-isolation", "--quiet"]
    subprocess.run([*build, "--wheel-dir", str(tmp_path), str(PACKAGE)], check=True, timeout=120, cwd=tmp_path)
    (wheel,) = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
        (metadata,) = (name for name in names if name.endswith("METADATA"))
        assert b"Requires-Dist" not in archive.read(metadata)
        assert b"linearizability.pytest_plugin" in archive.read(metadata.replace("METADATA", "entry_points.txt"))
    here = {f"linearizability/{path.relative_to(PACKAGE).as_posix()}" for path in modules()}
    here.remove("linearizability/build_version.py")
    assets = {path.relative_to(PACKAGE.parent).as_posix() for path in PACKAGE.glob("*/assets/*")}
    assert assets
    assert {name for name in names if ".dist-info/" not in name} == here | assets | {"linearizability/py.typed"}

    fresh = tmp_path / "fresh"
    venv.create(fresh, with_pip=False)
    python = fresh / "bin" / "python"
    install = [sys.executable, "-P", "-m", "pip", "--python", str(python), "install"]
    install += ["--no-index", "--no-deps", "--quiet", str(wheel)]
    subprocess.run(install, check=True, timeout=120, cwd=tmp_path)
    history = tmp_path / "history.jsonl"
    for value, verdict, code in (("1", "valid", 0), ("2", "invalid", 1)):
        history.write_text(HISTORY % value)
        for command in ([python, "-m", "linearizability"], [fresh / "bin" / "linearizability"]):
            page = tmp_path / f"{verdict}.html"
            page.unlink(missing_ok=True)
            fragment = [*map(str, command), str(history), "--model", "register", "--json", "--html", str(page)]
            done = subprocess.run(fragment, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
            assert (done.returncode, json.loads(done.stdout)["verdict"]) == (code, verdict), done.stderr
            assert page.read_text().startswith("<!DOCTYPE html>")
    where = "import linearizability; print(linearizability.__file__)"
    reported = subprocess.run(
        [python, "-c", where], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=True
    )
    assert reported.stdout.startswith(str(fresh))

"""The wheel: its contents, its relocated module names, and its use next to a user's modules of the same names."""

import ast
import json
import os
import re
import site
import subprocess
import sys
import venv
import zipfile
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

from hatch_build import LABELS, relocate
from telegraft.compat import MOVED, PACKAGES

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
LIBRARY = ROOT / "linearizability"
PIP = [sys.executable, "-P", "-m", "pip", "--quiet", "--disable-pip-version-check"]

NOT_MODULES = {*LABELS, "harness.systems.zookeeper"}
"""Strings that only look like module names: labels in reports, and the name of a logger."""

TAKES_A_MODULE_NAME = {"import_module", "__import__", "find_spec", "files", "run_module", "resolve_name"}


def missed_names(source: str) -> Iterator[str]:
    """Yield each import and string of a relocated source that still uses a top-level name of the checkout."""
    package = f"(?:{'|'.join(PACKAGES)})"
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    casts = {node.args[0] for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "cast"}
    never_evaluated = docstrings | casts
    for node in nodes:
        match node:
            case ast.Import(names=names):
                yield from (alias.name for alias in names if alias.name.partition(".")[0] in PACKAGES)
            case ast.ImportFrom(module=str(module)) if module.partition(".")[0] in PACKAGES:
                yield module
            case ast.Constant(value=str(text)) if node not in never_evaluated and text not in NOT_MODULES:
                if re.search(rf"^{package}\.[\w.:]*$|(-m |\bfrom (?=\S+ import)|(^|[;\n] *)import ){package}\b", text):
                    yield text
            case ast.Call(args=[ast.Constant(value=name), *_]) if name in PACKAGES:
                if ast.unparse(node.func).rpartition(".")[2] in TAKES_A_MODULE_NAME:
                    yield name
            case ast.Subscript(value=ast.Attribute(attr="modules"), slice=ast.Constant(value=name)) if name in PACKAGES:
                yield name
            case ast.List(elts=items) | ast.Tuple(elts=items):
                words = [getattr(item, "value", None) for item in items]
                yield from (name for flag, name in pairwise(words) if flag == "-m" and name in PACKAGES)


@pytest.mark.parametrize(
    "source",
    [
        "from impl.runtime import config",
        "def f():\n    from spec import raft",
        'run([python, "-m", "impl", "node"])',
        'run([\n    "-m",\n    "impl",\n])',
        'run(f"python -m harness.campaign.raft_core {seed}")',
        'run("import sys; from impl.cli.app import main")',
        'load("harness.cli:register")',
        'load(f"model_checks.contracts.{name}")',
    ],
)
def test_the_hook_relocates_module_names(source: str):
    assert list(missed_names(source))
    assert not list(missed_names(relocate(source, ROOT)))


@pytest.mark.parametrize(
    "source", ["import impl.client", 'files("impl")', 'sys.modules["spec"]', 'load("impl.gone")', 'run("import spec")']
)
def test_names_that_the_hook_misses_are_detected(source: str):
    assert list(missed_names(relocate(source, ROOT)))


@pytest.mark.parametrize("text", ["harness", "spec.chat, Stamps", "spec.atomic_log", "impl/raft", "from spec to code"])
def test_the_hook_leaves_other_strings_alone(text: str):
    assert relocate(f'"{text}"', ROOT) == f'"{text}"'


def build(project: Path, folder: Path) -> Path:
    (wheel,) = WheelBuilder(str(project)).build(directory=str(folder), versions=["standard"])
    return Path(wheel)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(ROOT, tmp_path_factory.mktemp("wheel"))


def files_of(wheel: Path) -> set[str]:
    with zipfile.ZipFile(wheel) as archive:
        return {name for name in archive.namelist() if ".dist-info/" not in name}


def test_the_wheel_owns_one_folder_with_types_and_examples_and_without_tests(wheel: Path, tmp_path: Path):
    files = files_of(wheel)
    assert {name.partition("/")[0] for name in files} == {"telegraft", "telegraft.pth"}
    assert {"telegraft/py.typed", "telegraft/_bundled/linearizability/py.typed", "telegraft/examples/kv.py"} <= files
    assert [name for name in files if re.search(r"/tests/|/test_\w+\.py$|conftest", name)] == []
    library = ROOT / "impl" / "library"
    assert {path.relative_to(library).as_posix() for path in library.rglob("*.py")} <= files
    assert not files & files_of(build(LIBRARY, tmp_path))


def test_no_module_name_is_left_behind(wheel: Path):
    with zipfile.ZipFile(wheel) as archive:
        names = [name for name in archive.namelist() if name.endswith(".py") and name != "telegraft/compat.py"]
        sources = {name: archive.read(name).decode() for name in names}
    missed = {name: list(missed_names(source)) for name, source in sources.items()}
    assert len(sources) > 300
    assert {name: found for name, found in missed.items() if found} == {}
    relocated_labels = [name for name, source in sources.items() if '"telegraft.spec.' in source]
    assert relocated_labels == ["telegraft/harness/tools/public_surface.py"], "add labels to LABELS in hatch_build.py"


class Environment:
    """A virtual environment that borrows the dependencies of this one, and a user's working directory."""

    def __init__(self, folder: Path, *wheels: Path) -> None:
        venv.create(folder / "venv", with_pip=False)
        self.python = str(folder / "venv" / "bin" / "python")
        self.cwd = folder / "project"
        self.cwd.mkdir()
        self.search_path: list[Path] = []
        if wheels:
            self.pip("install", "--no-index", "--no-deps", "--no-compile", *map(str, wheels))
        # A folder named in a .pth file is not searched for further .pth files, so the checkout stays out of reach.
        (self.packages,) = (folder / "venv").glob("lib/*/site-packages")
        (self.packages / "with_dependencies.pth").write_text("\n".join(site.getsitepackages()))

    def pip(self, *arguments: str) -> None:
        subprocess.run([*PIP, "--python", self.python, *arguments], check=True, cwd=self.cwd)

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.cwd / name).parent.mkdir(exist_ok=True)
            (self.cwd / name).write_text(text)

    def run(self, program: str, *arguments: str) -> str:
        """Run a program of the environment with the user's modules on the path of its child processes too."""
        command = [str(Path(self.python).with_name(program)), *arguments]
        folders = [str(self.cwd), *(os.path.relpath(folder, self.cwd) for folder in self.search_path)]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(folders)}
        done = subprocess.run(command, cwd=self.cwd, env=environment, capture_output=True, text=True, timeout=200)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()


@pytest.fixture(scope="module")
def _installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Environment:
    return Environment(tmp_path_factory.mktemp("installed"), wheel)


@pytest.fixture
def installed(_installed: Environment, tmp_path: Path) -> Environment:
    _installed.cwd = tmp_path
    return _installed


@pytest.fixture
def targeted(_installed: Environment, tmp_path: Path) -> Environment:
    """As after ``pip install --target``: the files are on a relative PYTHONPATH, so telegraft.pth is not read."""
    environment = Environment(tmp_path)
    environment.search_path = [_installed.packages]
    return environment


USER_MODULES = {f"{name}.py": "OWNER = 'user'" for name in ("impl", "harness", "model_checks")} | {
    "spec/constants.py": "OWNER = 'user'"
}


def test_old_names_work_when_installed(installed: Environment):
    program = f"""
import impl.client.client, pickle, sys, telegraft
from importlib import import_module
from harness.systems import System
from model_checks.story import telling
assert impl.client.client.Client is telegraft.Client
assert System is import_module("telegraft.harness.systems").System
assert pickle.loads(b"cspec.constants\\nConstants\\n.").__module__ == "telegraft.spec.raft.constants"
for old, new in {MOVED}.items():
    assert import_module(old) is import_module("telegraft." + new), old
print(telegraft.__file__)
"""
    assert "site-packages" in installed.run("python", "-c", program)
    assert installed.run("python", "-m", "impl", "--version") == installed.run("telegraft", "--version")


@pytest.mark.parametrize("package", [{}, {"spec/__init__.py": ""}], ids=["namespace package", "regular package"])
def test_modules_of_a_user_keep_their_names(installed: Environment, package: dict[str, str]):
    installed.write(USER_MODULES | package)
    program = """
from importlib.util import find_spec
from linearizability.models import find
from telegraft import Client
from telegraft.spec.raft.constants import Constants
find("chat")
import harness, impl, model_checks, spec.constants
assert find_spec("spec.raft") is find_spec("spec.by_hand") is None
print({module.OWNER for module in (harness, impl, model_checks, spec.constants)})
"""
    assert installed.run("python", "-c", program) == "{'user'}"


def test_demo_is_recorded_and_checked_without_the_pth_file_next_to_modules_of_a_user(targeted: Environment):
    targeted.write(USER_MODULES)

    def telegraft(line: str):
        return json.loads(targeted.run("python", "-m", "telegraft.impl", *line.split(), "--json"))

    record = telegraft("demo --duration 6 --seed 1 --trace")
    assert (record["verdict"], record["seed"]) == ("valid", 1)
    assert_demo_is_recorded(record, targeted.cwd)

    checked = telegraft("check runs/latest/history.jsonl --model chat")
    assert (checked["verdict"], checked["coverage"]) == ("valid", record["coverage"])
    assert telegraft("model trace runs/latest")["committed"] > 50


def assert_demo_is_recorded(record, cwd: Path):
    assert record["history_verdict"] == "valid"
    assert record["crashes"] == record["problems"] == []
    assert sum(record["faults"].values()) >= 2
    assert sum(counts["ok"] for counts in record["operations"].values()) > 20
    assert {"leader_changes", "check_s"} <= record.keys()
    assert all(record["coverage"][name]["checked"] for name in ("Send", "ListBans", "CloseAccount", "UseSession"))

    run_dir = cwd / record["run_dir"]
    assert (cwd / "runs/latest").resolve() == run_dir.resolve()
    for name in ("history.jsonl", "schedule.json", "params.json", "replay.txt"):
        assert (run_dir / name).stat().st_size > 0, name
    assert {path.name for path in (run_dir / "nodes").glob("*.log")} == {"1.log", "2.log", "3.log"}
    assert "ListBans" in (run_dir / "report.html").read_text()
    assert json.loads((run_dir / "verdict.json").read_text()) == record


def test_pytest_plugin_loads_without_the_pth_file(targeted: Environment):
    targeted.write({"test_user.py": "def test_fixture(linearizable): ..."})
    targeted.run("python", "-m", "pytest", "--setup-plan", "-W", "error", "-p", "no:schemathesis")


def test_the_checks_of_verify_run_when_installed(installed: Environment):
    installed.write(USER_MODULES)
    program = """
import dataclasses, pathlib, trio
from telegraft.harness.verify import checks, runner
lockstep = checks.lockstep(3, 1)
one_run = dataclasses.replace(lockstep, command=lockstep.command + " --kind faults --runs 1")
for check in one_run, checks.model("election", "ci"):
    print(trio.run(runner.run_check, check, pathlib.Path()).verdict)
"""
    assert installed.run("python", "-c", program).split() == ["valid", "valid"]
    result = json.loads(installed.run("telegraft", "model", "contracts", "--target", "up_to_date", "--json"))
    assert [contract["module"] for contract in result["contracts"]] == ["model_checks.contracts.elections"]


def test_saved_names_of_specifications_do_not_depend_on_the_layout(installed: Environment):
    program = """
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.profiles import two_phase
from telegraft.spec import raft
print(*(ModelInstance("", module, None).specification_name() for module in (raft, two_phase)))
"""
    assert installed.run("python", "-c", program) == "spec.raft model_checks.models.two_phase"


def test_a_users_pytest_and_mypy_accept_the_package(installed: Environment):
    source = """
from linearizability import Verdict
from telegraft.spec.raft.constants import Constants

def test_types() -> None:
    servers: str = Constants(servers=3).servers  # type: ignore[assignment]
    assert servers and Verdict.VALID
"""
    installed.write({"test_user.py": source})
    installed.run("python", "-m", "pytest", "-W", "error", "-p", "no:schemathesis", "test_user.py")
    installed.run("python", "-m", "mypy", "--strict", "test_user.py")  # fails if the ignore comment is unused


def test_the_separate_library_can_be_installed_and_removed(wheel: Path, tmp_path: Path):
    both = Environment(tmp_path, wheel, build(LIBRARY, tmp_path))
    locate = "import linearizability.cli as cli; print(cli.__file__.split('/')[-3])"
    assert both.run("python", "-c", locate) == "site-packages"
    both.run("telegraft", "check", "--help")
    both.pip("uninstall", "--yes", "linearizability")
    assert both.run("python", "-c", locate) == "_bundled"
    both.run("telegraft", "check", "--help")

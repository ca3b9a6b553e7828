"""The wheel: its contents, its relocated module names, and its use next to a user's modules of the same names."""

import ast
import json
import re
import subprocess
import zipfile
from collections.abc import Iterator
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from harness.tests.installation import ROOT, USER_MODULES, activated, build_wheel, create_environment, pip, write_files
from harness.tools.public_surface.record import load
from hatch_build import LABELS, relocate
from impl.cli.manual import LINK, pages
from telegraft.compat import MOVED, PACKAGES

pytestmark = pytest.mark.long

LIBRARY = ROOT / "linearizability"

NOT_MODULES = {*LABELS, "harness.systems.zookeeper"}
"""Strings that only look like module names: labels in reports, and the name of a logger."""

NEEDS_A_LIBRARY = {
    "linearizability.pytest_plugin": "pytest",
    "telegraft.harness.bench.load.pysyncobj_node": "pysyncobj",
    "telegraft.harness.campaign.dask_cluster": "distributed",
    "telegraft.harness.tools.browser.session": "playwright",
    "telegraft.impl.chat.push.keys": "http_ece",
    "telegraft.impl.cli.push_key": "http_ece",
    "telegraft.model_checks.contracts.crosshair_analysis": "crosshair",
    "telegraft.model_checks.proof.counterexample": "z3",
    "telegraft.model_checks.proof.obligations": "z3",
    "telegraft.model_checks.proof.prover": "z3",
    "telegraft.model_checks.proof.small_scope": "z3",
    "telegraft.model_checks.proof.solver": "z3",
    "telegraft.model_checks.proof.translation": "z3",
}
"""The modules that cannot be imported without an extra. A command calls ``missing_extra`` before it imports one."""

TOOLS = {"api_fuzzing 1": "`dev` extra", "browser_check": "`browser` extra", "rolling_upgrade absent": "absent"}
"""The maintainers' tools that work in an installation, and what each lacks in one without extras."""

NEED_A_CHECKOUT = (
    "harness.mutation",
    "harness.tools.api_reference",
    "harness.tools.browser.page_load",
    "harness.tools.public_surface",
)
"""The public modules that the wheel leaves out."""

TAKES_A_MODULE_NAME = {"import_module", "__import__", "find_spec", "files", "run_module", "resolve_name"}


def missed_names(source: str) -> Iterator[str]:
    """Yield each import and string of a relocated source that still uses a top-level name of the checkout."""
    package = f"(?:{'|'.join(PACKAGES)})"
    if not re.search(rf"""(?:from |import |-m |, |["']){package}\b""", source):  # parsing every file takes seconds
        return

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


@pytest.fixture(scope="module")
def wheel(installation) -> Path:
    return installation.wheel


@pytest.fixture(scope="module")
def checker_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(LIBRARY, tmp_path_factory.mktemp("checker"))


@pytest.fixture(scope="module")
def sources(wheel: Path) -> dict[str, str]:
    with zipfile.ZipFile(wheel) as archive:
        return {name: archive.read(name).decode() for name in archive.namelist() if name.endswith(".py")}


def files_of(wheel: Path) -> set[str]:
    with zipfile.ZipFile(wheel) as archive:
        return {name for name in archive.namelist() if ".dist-info/" not in name}


def test_the_wheel_owns_one_folder_with_types_and_examples_and_without_tests(wheel: Path, checker_wheel: Path):
    files = files_of(wheel)
    assert {name.partition("/")[0] for name in files} == {"telegraft", "telegraft.pth"}
    assert {"telegraft/py.typed", "telegraft/_bundled/linearizability/py.typed", "telegraft/examples/kv.py"} <= files
    assert [name for name in files if re.search(r"/tests/|/test_\w+\.py$|conftest", name)] == []
    library = ROOT / "impl" / "library"
    assert {path.relative_to(library).as_posix() for path in library.rglob("*.py")} <= files
    assert not files & files_of(checker_wheel)


def test_no_module_name_is_left_behind(sources: dict[str, str]):
    missed = {name: list(missed_names(source)) for name, source in sources.items() if name != "telegraft/compat.py"}
    assert len(sources) > 300
    assert {name: found for name, found in missed.items() if found} == {}
    relocated_labels = [name for name, source in sources.items() if '"telegraft.spec.' in source]
    assert relocated_labels == [], "add labels to LABELS in hatch_build.py"


def module_name(file: str) -> str:
    return file.removeprefix("telegraft/_bundled/").removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def test_no_module_refers_to_one_that_the_wheel_leaves_out(sources: dict[str, str]):
    """This also covers imports inside of functions, and modules that run as child processes."""
    files = (file.relative_to(ROOT).as_posix() for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    left_out = {module_name(f"telegraft/{file}") for file in files} - set(map(module_name, sources))
    assert {"telegraft.harness.mutation", "telegraft.harness.verify.nightly"} <= left_out

    for file, source in sources.items():
        named = set(re.findall(r"telegraft(?:\.\w+)+", source))
        for package, names in re.findall(r"from (telegraft\S+) import (\([^)]*|.*)", source):
            named |= {f"{package}.{name}" for name in re.findall(r"\w+", names)}
        assert named & left_out == set(), f"{file} needs a module that pyproject.toml excludes"


@pytest.fixture
def run(installation, tmp_path: Path):
    """Runs a program of the installation, with the user's modules on the path of its child processes too."""

    def run(*command: str, adding: str = "", variables: dict[str, str] | None = None, exit_codes=(0,)) -> str:
        additions = [installation.addition(adding)] if adding else []
        variables = variables or installation.variables(tmp_path, *additions)
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, encoding="utf-8", timeout=200)
        assert done.returncode in exit_codes, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return done.stderr if done.returncode else done.stdout.strip()

    return run


def test_every_module_imports_without_extras_or_is_known_to_need_one(run, sources: dict[str, str]):
    program = """
import importlib, json, sys
missing = {}
for name in sys.argv[1:]:
    try:
        importlib.import_module(name)
    except ModuleNotFoundError as error:
        missing[name] = error.name
print(json.dumps(missing))
"""
    modules = sorted(module_name(file) for file in sources if "/examples/" not in file)
    assert json.loads(run("python", "-c", program, *modules)) == NEEDS_A_LIBRARY


@pytest.mark.nightly
def test_every_tool_in_the_wheel_names_what_it_lacks(run, sources: dict[str, str]):
    programs = {Path(file).stem for file, source in sources.items() if "/tools/" in file and '"__main__"' in source}
    assert programs == {line.split()[0] for line in TOOLS}
    for line, lack in TOOLS.items():
        assert lack in run("python", "-m", *f"telegraft.harness.tools.{line}".split(), exit_codes=(2, 3))


def test_the_wheel_has_every_page_of_the_manual(wheel: Path):
    assert {f"telegraft/{file.relative_to(ROOT)}" for file in pages().values()} <= files_of(wheel)


def test_every_link_of_the_installed_manual_leads_to_a_file_or_folder(run):
    root = Path(run("telegraft", "manual", "../README.md", "--path")).parent
    assert root.name == "telegraft"
    for page in (*root.glob("*.md"), *root.glob("docs/**/*.md")):
        links = LINK.findall(page.read_text("utf-8"))
        assert [link for link in links if not (page.parent / link).exists()] == [], page


def test_every_public_name_imports_when_installed_in_both_spellings(run):
    modules = {item.partition(" ")[2] for item in load() if item.startswith(("module ", "program "))}
    modules = {name for name in modules if MOVED.get(name, name) not in {*NEED_A_CHECKOUT, *NEEDS_A_LIBRARY}}
    # Members are left out, because fields exist only in instances.
    owned = (item.removeprefix("python ").rpartition(".") for item in load() if item.startswith("python "))
    names = modules | {f"{module}:{name}" for module, _, name in owned if module in modules}
    assert {"harness.run.runner:Run", "harness.systems.verdicts", "spec.by_hand:Cluster"} <= names

    program = f"""
from pkgutil import resolve_name
for name in {sorted(names)}:
    value = resolve_name(name)
    if name.partition(".")[0] in {PACKAGES}:
        assert resolve_name("telegraft." + name) is value, name
"""
    run("python", "-c", program)


def test_old_names_work_when_installed(run):
    moved = {old: new for old, new in MOVED.items() if new not in NEED_A_CHECKOUT}
    program = f"""
import impl.client.client, pickle, sys, telegraft
from importlib import import_module
from harness.systems import System
from model_checks.story import telling
assert impl.client.client.Client is telegraft.Client
assert System is import_module("telegraft.harness.systems").System
assert pickle.loads(b"cspec.constants\\nConstants\\n.").__module__ == "telegraft.spec.raft.constants"
for old, new in {moved}.items():
    assert import_module(old) is import_module("telegraft." + new), old
print(telegraft.__file__)
"""
    assert "site-packages" in run("python", "-c", program)
    assert run("python", "-m", "impl", "--version") == run("telegraft", "--version")


@pytest.mark.parametrize("package", [{}, {"spec/__init__.py": ""}], ids=["namespace package", "regular package"])
def test_modules_of_a_user_keep_their_names(run, tmp_path: Path, package: dict[str, str]):
    write_files(tmp_path, USER_MODULES | package)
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
    assert run("python", "-c", program) == "{'user'}"


def test_pytest_plugin_loads_without_the_pth_file(run, installation, tmp_path: Path):
    write_files(tmp_path, {"test_user.py": "def test_fixture(linearizable): ..."})
    variables = installation.variables_as_target(tmp_path, installation.addition("pytest"))
    run("python", "-m", "pytest", "--setup-plan", "-W", "error", variables=variables)


@pytest.mark.nightly
def test_the_checks_of_verify_run_when_installed(run, tmp_path: Path):
    write_files(tmp_path, USER_MODULES)
    program = """
import dataclasses, pathlib, trio
from telegraft.harness.verify import checks, runner
lockstep = checks.lockstep(3, 1)
one_run = dataclasses.replace(lockstep, command=lockstep.command + " --kind faults --runs 1")
for check in one_run, checks.model("election", "ci"):
    print(trio.run(runner.run_check, check, pathlib.Path()).verdict)
"""
    assert run("python", "-c", program).split() == ["valid", "valid"]


def test_reported_module_of_a_contract_does_not_depend_on_the_layout(run):
    program = """
from telegraft.model_checks.cli.conformance import find_contract
from telegraft.model_checks.contracts.run import Exploration, Finding, to_json
finding = Finding(find_contract("up_to_date"), Exploration("confirmed"), ())
print(to_json([finding])["contracts"][0]["module"])
"""
    assert run("python", "-c", program) == "model_checks.contracts.elections"


def test_saved_names_of_specifications_do_not_depend_on_the_layout(run):
    program = """
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.profiles import two_phase
from telegraft.spec import raft
print(*(ModelInstance("", module, None).specification_name() for module in (raft, two_phase)))
"""
    assert run("python", "-c", program) == "spec.raft model_checks.models.two_phase"


@pytest.mark.nightly
def test_a_users_pytest_and_mypy_accept_the_package(run, tmp_path: Path):
    source = """
from linearizability import Verdict
from telegraft.spec.raft.constants import Constants

def test_types() -> None:
    servers: str = Constants(servers=3).servers  # type: ignore[assignment]
    assert servers and Verdict.VALID
"""
    write_files(tmp_path, {"test_user.py": source})
    run("python", "-m", "pytest", "-W", "error", "test_user.py", adding="pytest")
    run("python", "-m", "mypy", "--strict", "test_user.py", adding="mypy")  # fails if the ignore comment is unused


@pytest.mark.nightly
def test_the_separate_library_can_be_installed_and_removed(run, wheel: Path, checker_wheel: Path, tmp_path: Path):
    both = tmp_path / "both"
    create_environment(both, wheel, checker_wheel)
    run = partial(run, variables=activated(both))
    locate = "import linearizability.cli as cli; print(cli.__file__.split('/')[-3])"
    assert run("python", "-c", locate) == "site-packages"
    run("telegraft", "check", "--help")
    pip(both, "uninstall", "--yes", "linearizability")
    assert run("python", "-c", locate) == "_bundled"
    run("telegraft", "check", "--help")

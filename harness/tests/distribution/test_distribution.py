"""The wheel: its contents, and its use next to a user's modules that are named like the checkout's folders."""

import json
import re
import subprocess
import zipfile
from pathlib import Path

import pytest

from telegraft.harness.tests.installation import ROOT, USER_MODULES, build_wheel, write_files
from telegraft.impl.cli.manual import LINK, pages

pytestmark = pytest.mark.long

LIBRARY = ROOT / "linearizability"

PACKAGES = ("dev", "harness", "impl", "model_checks", "spec")

NEEDS_A_LIBRARY = {
    "linearizability.pytest_plugin": "pytest",
    "telegraft.harness.bench.load.pysyncobj_node": "pysyncobj",
    "telegraft.harness.campaign.dask_cluster": "distributed",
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

TOOLS = {
    "api_fuzzing 1": "`dev` extra",
    "browser.check": "`browser` extra",
    "browser.page_load": "`browser` extra",
    "compatibility.rolling_upgrade absent": "absent",
}
"""The maintainers' tools that need more than a checkout, and what each lacks in an environment without extras."""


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


def test_the_wheel_has_two_packages_with_types_and_without_tests(wheel: Path):
    files = files_of(wheel)
    assert {name.partition("/")[0] for name in files} == {"telegraft", "linearizability"}
    assert {"telegraft/py.typed", "linearizability/py.typed"} <= files
    assert {f"telegraft/{file.name}" for file in ROOT.glob("src/telegraft/*.py")} <= files
    assert [name for name in files if re.search(r"/tests/|/test_\w+\.py$|conftest", name)] == []


def test_the_wheel_has_none_of_the_maintainers_tools(wheel: Path):
    assert [name for name in files_of(wheel) if name.startswith("telegraft/dev/")] == []


def test_every_installed_file_equals_the_one_that_the_tests_use(wheel: Path):
    with zipfile.ZipFile(wheel) as archive:
        installed = {name: archive.read(name) for name in files_of(wheel)}
    assert len(installed) > 1000
    for name, content in installed.items():
        is_top_page = Path(name).match("telegraft/*.md")
        assert content == (ROOT / Path(name).name if is_top_page else ROOT / "src" / name).read_bytes(), name


def test_the_separate_checker_has_the_same_code(wheel: Path, checker_wheel: Path):
    """Both distributions can be in one environment, where the later one overwrites these files."""
    ours = {name for name in files_of(wheel) if name.startswith("linearizability/")}
    assert files_of(checker_wheel) == ours - {"linearizability/README.md"}


def module_name(file: str) -> str:
    return file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def test_no_module_refers_to_one_that_the_wheel_leaves_out(sources: dict[str, str]):
    """This also covers lazy imports, and modules that run as child processes."""
    files = (file.relative_to(ROOT).as_posix() for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    left_out = {module_name(f"telegraft/{file}") for file in files} - set(map(module_name, sources))
    assert {"telegraft.dev", "telegraft.dev.mutation", "telegraft.dev.nightly"} <= left_out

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


@pytest.mark.parametrize("line", TOOLS)
def test_the_tools_of_a_checkout_name_what_they_lack(run, installation, tmp_path: Path, line: str):
    variables = installation.variables(tmp_path) | {"PYTHONPATH": str(ROOT / "src")}
    assert TOOLS[line] in run("python", "-m", *f"telegraft.dev.{line}".split(), variables=variables, exit_codes=(2, 3))


def test_the_wheel_has_every_page_of_the_manual(wheel: Path):
    assert {f"telegraft/{file.relative_to(ROOT)}" for file in pages().values()} <= files_of(wheel)


def test_every_link_of_the_installed_manual_leads_to_a_file_or_folder(run):
    root = Path(run("telegraft", "manual", "../README.md", "--path")).parent
    assert root.name == "telegraft"
    for page in (*root.glob("*.md"), *root.glob("docs/**/*.md")):
        links = LINK.findall(page.read_text("utf-8"))
        assert [link for link in links if not (page.parent / link).exists()] == [], page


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
assert find_spec("spec.raft") is None
print({module.OWNER for module in (harness, impl, model_checks, spec.constants)})
"""
    assert run("python", "-c", program) == "{'user'}"


def test_pytest_plugin_loads_from_a_target_folder(run, installation, tmp_path: Path):
    write_files(tmp_path, {"test_user.py": "def test_fixture(linearizable): ..."})
    variables = installation.variables_as_target(tmp_path, installation.addition("pytest"))
    run("python", "-m", "pytest", "--setup-plan", "-W", "error", variables=variables)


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

"""Targets end with their result, and a failed one keeps its output. Shell scripts stand in for the tools."""

import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[2]

TOOL = """#!/bin/sh
echo "${0##*/} $*" >> calls
[ "$1" = -c ] || seq -f "Collecting detail %g" 40
case "${0##*/} $*" in *"$FAILING"*) echo "the cause" >&2; eval "$THEN"; exit 1;; esac
[ "$2" != pytest ] || echo "===== 7 passed, 1 skipped in 61.00s (0:01:01) ====="
case "${0##*/} $*" in
    apt-get*install*) ln -s python .venv/bin/chromium;;
    sudo*) shift; exec "$@";;
esac
"""

REAL_PROGRAMS = "bash cat date dirname env grep ln make mkdir mktemp rm sed seq sleep tail tee timeout touch true uniq"
"""No other program of this machine is on the PATH, so no test can reach its apt-get or sudo."""


def write_script(file, text):
    file.write_text(text)
    file.chmod(0o755)


@pytest.fixture
def make(tmp_path):
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy2(ROOT / name, tmp_path)
    tools = tmp_path / ".venv" / "bin"
    tools.mkdir(parents=True)
    for name in ("python", "ruff", "mypy", "lint-imports", "telegraft", "chromium", "apt-get", "sudo"):
        write_script(tools / name, TOOL)
    write_script(tools / "id", "#!/bin/sh\necho 0\n")
    for name in REAL_PROGRAMS.split():
        (tools / name).symlink_to(shutil.which(name))

    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "src/telegraft/impl").mkdir(parents=True)

    def make(goals, failing="nothing", then="", program="make"):
        """Run make, in which the command that contains ``failing`` runs the shell code ``then``, and fails."""
        done = subprocess.run(
            [program, *goals.split()],
            cwd=tmp_path,
            env={"PATH": str(tools), "PYTHON": "python", "FAILING": failing, "THEN": then},
            capture_output=True,
            text=True,
            timeout=120,
            start_new_session=True,  # so that `kill 0` reaches only this make
        )
        return done.returncode, done.stdout.splitlines()

    return make


def kept_logs(folder):
    return {path.relative_to(folder).as_posix(): path.read_text() for path in folder.glob("runs/failed/*")}


@pytest.mark.parametrize("step", ["-m venv", "--editable"])
def test_installation_shows_its_details_only_if_it_fails(make, step):
    status, lines = make("setup", failing=step)
    assert status != 0
    assert lines[-2] == "the cause"
    assert lines[-1].startswith("FAILED")

    status, lines = make("setup")
    assert status == 0
    assert len(lines) <= 3
    assert lines[-1].endswith("... done")


def test_python_without_ensurepip_names_the_package(make):
    status, lines = make("setup", failing="ensurepip")
    assert status != 0
    assert "python3.15-venv" in lines[-1]


@pytest.mark.parametrize("tool", ["-m pytest", "ruff check", "ruff format", "mypy", "lint-imports"])
def test_tests_end_with_a_verdict_that_any_tool_can_fail(make, tool):
    status, lines = make("test")
    assert status == 0
    assert lines[-1].startswith("PASSED")
    assert "7 passed, 1 skipped" in lines[-2]

    status, lines = make("test", failing=tool)
    assert status != 0
    assert "the cause" in lines
    assert lines[-3].startswith("FAILED: the tests")


TARGETS = set(re.findall(r"^([a-z-]+):(?!=)", (ROOT / "Makefile").read_text(), re.MULTILINE))
NOT_LOGGED = {"help", "setup", "clean", "demo"}


@pytest.mark.parametrize("target", sorted(TARGETS - NOT_LOGGED))
def test_only_a_failed_target_keeps_its_output(make, target, tmp_path):
    assert make(target)[0] == 0
    assert kept_logs(tmp_path) == {}

    status, lines = make(target, failing="")  # every tool

    assert status != 0
    assert "the cause" in lines
    assert kept_logs(tmp_path) == {lines[-1].split()[-1]: "\n".join(lines[:-1]) + "\n"}


def test_later_runs_leave_the_output_of_a_failure_alone(make, tmp_path):
    make("test", failing="mypy")
    first = kept_logs(tmp_path)

    make("test", failing="-m pytest")
    make("test")

    assert len(kept_logs(tmp_path)) == 2
    assert first.items() < kept_logs(tmp_path).items()


@pytest.mark.parametrize("signal", ["INT", "TERM", "KILL"])
def test_interrupted_target_keeps_its_output(make, signal, tmp_path):
    once_logged = "until grep -q 'the cause' runs/failed/*; do sleep 0.05; done"
    status, _ = make("test-long", failing="-m pytest", then=f"{once_logged}; kill -s {signal} 0")
    assert status != 0
    assert ["the cause" in text for text in kept_logs(tmp_path).values()] == [True]


def test_goals_run_in_order_with_their_variables_until_one_fails(make, tmp_path):
    status, lines = make("-j 2 style test-long verify PACKAGES=spec", failing="=300 spec")
    assert status != 0
    assert lines[-1].startswith("FAILED: make test-long;")
    assert len(kept_logs(tmp_path)) == 1


@pytest.mark.parametrize(
    ("failing", "target"),
    [
        ("mypy", "test"),
        ("long and not external", "test-long"),
        ("telegraft verify", "verify"),
    ],
)
def test_gate_ends_with_the_log_of_the_target_that_failed(make, failing, target, tmp_path):
    status, lines = make("", failing=failing, program=".ci/run")
    assert status != 0
    assert lines[-1].startswith(f"FAILED: make {target};")
    assert "the cause" in kept_logs(tmp_path)[lines[-1].split()[-1]]


def run_gate(make, folder, *, without=(), user=0, failing="nothing"):
    """Run a gate that must pass. Return its output, and the commands that the tools were called with."""
    write_script(folder / ".venv/bin/id", f"#!/bin/sh\necho {user}\n")
    for name in without:
        (folder / ".venv/bin" / name).unlink()

    status, lines = make("", failing=failing, program=".ci/run")

    assert status == 0
    assert lines[-1].startswith("The gate passed")
    return lines, (folder / "calls").read_text().splitlines()


@pytest.mark.parametrize("user", [0, 1000], ids=["root", "sudo"])
def test_gate_installs_chromium_and_the_extra_before_the_tests(make, user, tmp_path):
    lines, calls = run_gate(make, tmp_path, without=["chromium"], user=user, failing="apt-get -qq update")

    assert [line for line in lines if "NOT RUN" in line or "the cause" in line] == []
    assert any(call.startswith("sudo -n ") for call in calls) == bool(user)
    before_tests = "\n".join(calls).partition("-m pytest")[0]
    assert re.search(r"^apt-get .*install .*--no-install-recommends .*chromium$", before_tests, re.MULTILINE)
    extra = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["browser"]
    assert f"--constraint constraints.txt {' '.join(Requirement(line).name for line in extra)}\n" in before_tests


def test_gate_leaves_the_system_alone_if_it_has_chromium(make, tmp_path):
    lines, calls = run_gate(make, tmp_path, user=1000)
    assert [call for call in calls if call.startswith(("apt-get", "sudo"))] == []
    assert [line for line in lines if "NOT RUN" in line] == []


@pytest.mark.parametrize(
    ("machine", "program", "reason"),
    [
        ({"without": ["chromium", "apt-get"]}, "Chromium", "there is no apt-get"),
        ({"without": ["chromium", "sudo"], "user": 1000}, "Chromium", "apt-get needs root"),
        ({"without": ["chromium"], "user": 1000, "failing": "sudo -n"}, "Chromium", "apt-get needs root"),
        ({"without": ["chromium"], "failing": "apt-get"}, "Chromium", "the cause"),
        ({"failing": "playwright"}, "Playwright", "the cause"),
    ],
    ids=["no_apt", "no_sudo", "password", "apt_fails", "pip_fails"],
)
def test_gate_goes_on_without_a_browser_and_ends_with_the_reason(make, machine, program, reason, tmp_path):
    lines, calls = run_gate(make, tmp_path, **machine)
    assert lines[-2].startswith(f"NOT RUN: the tests in a browser, because {program} could not be installed: {reason}")
    assert calls[-1].startswith("telegraft verify")
    assert any("playwright" in call for call in calls) == (program == "Playwright")


def test_gate_ends_with_each_reason_of_the_tests_that_were_not_run(make, tmp_path):
    skips = "echo 'SKIPPED [1] a.py:1: NOT RUN: it needs git'; echo 'SKIPPED [1] a.py:9: NOT RUN: it needs git'"
    status, lines = make("", failing="long and not external", then=f"{skips}; exit 0", program=".ci/run")
    assert status == 0
    assert lines[-3].startswith("make verify: finished")
    assert lines[-2] == "NOT RUN: it needs git"

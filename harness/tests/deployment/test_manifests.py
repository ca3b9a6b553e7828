"""Validates the files for Compose, Kubernetes and systemd, and checks the settings that a schema cannot."""

import re
import shlex
import subprocess
import sys
import sysconfig
import tomllib

import pytest
import typer

from telegraft.harness.tests.deployment import manifests
from telegraft.harness.tests.deployment.programs import DEPLOY, program
from telegraft.impl.cli.app import app
from telegraft.impl.runtime.config import NodeConfig

UNIT = DEPLOY / "systemd" / "telegraft.service"


def run(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


def edited(file, folder, old, new):
    assert old in file.read_text()
    (folder / file.name).write_text(file.read_text().replace(old, new))
    return folder / file.name


@pytest.mark.external
def test_the_compose_file_is_valid(tmp_path):
    done = manifests.compose_config(DEPLOY / "compose.yaml")
    assert (done.returncode, done.stderr) == (0, "")
    broken = manifests.compose_config(edited(DEPLOY / "compose.yaml", tmp_path, "read_only:", "readonly:"))
    assert (broken.returncode != 0, "readonly" in broken.stderr) == (True, True)


@pytest.mark.external
def test_the_kubernetes_manifests_are_valid(tmp_path):
    pytest.importorskip("kubernetes_validate", reason="needs the extra `deploy`: pip install -e '.[deploy]'")
    validate, folder = [f"{sysconfig.get_path('scripts')}/kubernetes-validate", "--strict"], DEPLOY / "kubernetes"
    done = run(*validate, *folder.glob("*.yaml"))
    assert (done.returncode, done.stdout.count(" passed ")) == (0, len(manifests.resources())), done.stdout
    broken = run(*validate, edited(folder / "statefulset.yaml", tmp_path, "startupProbe:", "startProbe:"))
    assert (broken.returncode != 0, "startProbe" in broken.stdout) == (True, True)


@pytest.mark.external
def test_the_systemd_unit_is_valid(tmp_path):
    verify = [program("systemd-analyze"), "verify"]
    installed = edited(UNIT, tmp_path, "/opt/telegraft/bin/telegraft", sys.executable)  # the program must exist
    done = run(*verify, installed)
    assert (done.returncode, UNIT.name in done.stdout) == (0, False), done.stdout  # most mistakes are only warnings
    assert "ProtectSytem" in run(*verify, edited(installed, tmp_path, "ProtectSystem", "ProtectSytem")).stdout


@pytest.mark.external
def test_the_backup_timer_and_its_service_are_valid(tmp_path):
    verify = [program("systemd-analyze"), "verify"]
    timer = UNIT.with_name("telegraft-backup.timer")
    service = edited(timer.with_suffix(".service"), tmp_path, "/opt/telegraft/bin/telegraft", sys.executable)
    done = run(*verify, service, timer)
    assert (done.returncode, timer.stem in done.stdout) == (0, False), done.stdout
    assert timer.name in run(*verify, service, edited(timer, tmp_path, "OnCalendar=", "OnCalendar=at ")).stdout


def test_the_systemd_unit_runs_a_node():
    _, command, *arguments = shlex.split(re.search(r"^ExecStart=(.*)", UNIT.read_text(), re.MULTILINE)[1])
    assert typer.main.get_command(app).commands[command].make_context(command, arguments).params["bootstrap"]


def test_a_cold_start_in_kubernetes_cannot_deadlock():
    resources = manifests.resources()
    spec = resources["StatefulSet", "telegraft"]["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    peers = resources["Service", spec["serviceName"]]["spec"]
    assert (spec["podManagementPolicy"], peers["clusterIP"], peers["publishNotReadyAddresses"]) == (
        "Parallel",
        "None",
        True,
    )
    startup, liveness = container["startupProbe"], container["livenessProbe"]
    assert startup["httpGet"] == liveness["httpGet"] == container["readinessProbe"]["httpGet"] | {"path": "/livez"}
    assert startup["periodSeconds"] * startup["failureThreshold"] >= 24 * 3600


def test_controller_replaces_no_pod_by_itself_and_evictions_take_one_at_a_time():
    resources = manifests.resources()
    assert resources["StatefulSet", "telegraft"]["spec"]["updateStrategy"]["type"] == "OnDelete"
    assert resources["PodDisruptionBudget", "telegraft"]["spec"]["maxUnavailable"] == 1


def test_every_selector_matches_the_pods():
    resources = manifests.resources()
    labels = resources["StatefulSet", "telegraft"]["spec"]["template"]["metadata"]["labels"]
    for resource in resources.values():
        selector = resource["spec"]["selector"]
        assert selector.get("matchLabels", selector) == labels


def test_build_context_includes_the_files_that_the_image_needs():
    included = set(re.findall(r"^!(.*)", (DEPLOY.parent / ".dockerignore").read_text(), re.MULTILINE))
    project = tomllib.loads((DEPLOY.parent / "pyproject.toml").read_text())
    packaged = project["tool"]["hatch"]["build"]["targets"]["wheel"]["only-include"]
    copied = [line.split()[0] for line in manifests.image()["COPY"] if not line.startswith("--")]
    top_level = {"CHANGELOG.md", "CONTRIBUTING.md", "README.md", "constraints.txt", "pyproject.toml"}
    assert included == {*packaged, *copied, *top_level}


def test_the_pods_run_as_the_user_of_the_image():
    context = manifests.resources()["StatefulSet", "telegraft"]["spec"]["template"]["spec"]["securityContext"]
    assert manifests.image()["USER"] == [f"{context['runAsUser']}:{context['fsGroup']}"]
    assert context["runAsUser"] != 0


def test_the_kubernetes_volume_holds_a_full_quota_and_the_copies_of_a_repair():
    manual = (DEPLOY.parent / "docs" / "operations" / "capacity.md").read_text()
    multiples = re.findall(
        r"^\|[^|]+\| (?:up to )?(\d) \|", manual.partition("## Disk space for files")[2], re.MULTILINE
    )
    (claim,) = manifests.resources()["StatefulSet", "telegraft"]["spec"]["volumeClaimTemplates"]
    volume_mib = 1024 * int(claim["spec"]["resources"]["requests"]["storage"].removesuffix("Gi"))
    assert 0 < sum(map(int, multiples)) * NodeConfig.model_fields["file_quota_mib"].default < volume_mib

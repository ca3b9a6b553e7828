"""Finds the files in ``deploy/``, and finds and runs the optional programs that test them."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"

SOURCES = {
    "buildah": "apt install buildah",
    "curl": "apt install curl",
    "debootstrap": "apt install debootstrap debian-archive-keyring",
    "docker-compose": "micromamba install -c conda-forge docker-compose",
    "etcd": "micromamba install -c conda-forge etcd",
    "firefox": "micromamba install -c conda-forge firefox geckodriver",
    "geckodriver": "micromamba install -c conda-forge geckodriver",
    "ip": "apt install iproute2",
    "jq": "apt install jq",
    "kube-apiserver": "micromamba install -c conda-forge kubernetes-server",
    "kube-controller-manager": "micromamba install -c conda-forge kubernetes-server",
    "kubectl": "micromamba install -c conda-forge kubernetes-client",
    "micromamba": "see https://mamba.readthedocs.io",
    "nginx": "apt install nginx-light",
    "node": "micromamba install -c conda-forge nodejs=26",
    "openapi-python-client": "pipx install openapi-python-client",
    "prometheus": "apt install prometheus",
    "prometheus-alertmanager": "apt install prometheus-alertmanager",
    "promtool": "apt install prometheus",
    "systemd-analyze": "apt install systemd",
    "web-push-testing": "npm install --global web-push-testing@1.2.2",
}


def program(name):
    """Return the path of a program, or skip the test and say how to install it."""
    path = shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin"]))
    return path or pytest.skip(f"needs {name}: {SOURCES[name]}")


def output_of(*command):
    """Run a command, and return its standard output. Fail with all that it printed unless it succeeds."""
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()

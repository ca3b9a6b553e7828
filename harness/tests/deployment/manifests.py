"""Reads from the files in ``deploy/`` what a container engine would run."""

import json
import re
import shlex
import subprocess
from dataclasses import dataclass, field

import yaml

from telegraft.harness.tests.deployment.programs import DEPLOY, program


@dataclass
class Container:
    host: str
    command: list[str]
    environment: dict[str, str]
    mounts: dict[str, tuple[str, bool]]  # path: (volume, whether it is read-only)
    readiness: list[str] | dict = field(default_factory=list)  # a command, or a pod's ``httpGet``


def image():
    """Return the instructions of the Dockerfile's last stage, as lists of arguments by keyword."""
    stage = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ").rpartition("\nFROM ")[2]
    instructions = {}
    for keyword, arguments in re.findall(r"^([A-Z]+) (.*)", stage, re.MULTILINE):
        instructions.setdefault(keyword, []).append(arguments)
    return instructions


def _image_environment():
    variables = dict(word.split("=", 1) for line in image()["ENV"] for word in shlex.split(line))
    del variables["PATH"]
    return variables


def _command(entrypoint, arguments):
    default = [] if entrypoint else json.loads(image()["CMD"][0])
    return (entrypoint or json.loads(image()["ENTRYPOINT"][0])) + (arguments or default)


def health_check():
    """Return the image's health check, with the files of the checkout in place of their copies."""
    copies = [line.split() for line in image()["COPY"] if not line.startswith("--")]
    sources = {target: str(DEPLOY.parent / source) for source, target in copies}
    return [sources.get(word, word) for word in json.loads(image()["HEALTHCHECK"][0].partition("CMD ")[2])]


def compose_config(file):
    command = [program("docker-compose"), "--file", file, "config", "--format", "json"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def compose_services():
    done = compose_config(DEPLOY / "compose.yaml")
    assert done.returncode == 0, done.stderr
    return {
        name: Container(
            name,
            [word.replace("$$", "$") for word in _command(service.get("entrypoint"), service.get("command"))],
            _image_environment() | service.get("environment", {}),
            {one["target"]: (one["source"], one.get("read_only", False)) for one in service["volumes"]},
            health_check(),
        )
        for name, service in json.loads(done.stdout)["services"].items()
    }


def resources():
    """Return the Kubernetes resources by kind and name."""
    files = sorted((DEPLOY / "kubernetes").glob("*.yaml"))
    return {
        (one["kind"], one["metadata"]["name"]): one for file in files for one in yaml.safe_load_all(file.read_text())
    }


def pod(ordinal):
    """Return the container of one pod of the StatefulSet."""
    spec, name = resources()["StatefulSet", "telegraft"]["spec"], f"telegraft-{ordinal}"
    (container,) = spec["template"]["spec"]["containers"]
    defined = {}
    for variable in container["env"]:
        if "valueFrom" in variable:
            value = {"metadata.name": name}[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        else:
            value = re.sub(r"\$\((\w+)\)", lambda found: defined.get(found[1], found[0]), variable["value"])
        defined[variable["name"]] = value
    volumes = {one["metadata"]["name"]: f"{one['metadata']['name']}-{name}" for one in spec["volumeClaimTemplates"]}
    volumes |= {one["name"]: one["name"] for one in spec["template"]["spec"]["volumes"] if "secret" in one}
    mounts = [one for one in container["volumeMounts"] if one["name"] in volumes]
    probe = container["readinessProbe"]["httpGet"]
    return Container(
        f"{name}.{spec['serviceName']}",
        _command(container.get("command"), container.get("args")),
        _image_environment() | defined,
        {one["mountPath"]: (volumes[one["name"]], one.get("readOnly", False)) for one in mounts},
        probe | {"port": next(one["containerPort"] for one in container["ports"] if one["name"] == probe["port"])},
    )

"""Builds and runs the image with buildah, which needs no daemon."""

import json
import os
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from telegraft.harness.tests.deployment.namespaces import TIMEOUT_S
from telegraft.harness.tests.deployment.programs import DEPLOY, output_of, program

IMAGE = "telegraft"


class Buildah:
    """Keeps its images and containers in ``folder``, apart from the machine's."""

    def __init__(self, folder):
        self.command = [program("buildah"), f"--root={folder}/root", f"--runroot={folder}/run", "--storage-driver=vfs"]

    def call(self, *arguments):
        return output_of(*self.command, *arguments)

    def build(self, *options):
        # The default format, OCI, has no health check.
        common = ["--format=docker", "--isolation=chroot", f"--file={DEPLOY / 'Dockerfile'}", f"--tag={IMAGE}"]
        self.call("bud", *common, *options, DEPLOY.parent)


class WorkingContainer:
    """Runs commands with the image's user, variables and volume, without capabilities, in a network namespace."""

    def __init__(self, buildah, namespace, log):
        self._buildah = buildah
        self._namespace = namespace
        self._log = log
        self._process = None
        self.name = buildah.call("from", "--pull-never", IMAGE)
        self.config = json.loads(buildah.call("inspect", "--type=image", IMAGE))["Docker"]["config"]
        self.environment = {}

    def _inside(self, command):
        variables = [f"--env={name}={value}" for name, value in self.environment.items()]
        run = [*self._buildah.command, "run", "--isolation=chroot", "--cap-drop=ALL", *variables, self.name]
        return ["nsenter", f"--net=/run/netns/{self._namespace}", *run, "--", *command]

    def output_of(self, *command):
        return output_of(*self._inside(command))

    def check_health(self):
        """Run the image's health check, and return the completed process."""
        _, *command = self.config["Healthcheck"]["Test"]
        return subprocess.run(self._inside(command), input="", capture_output=True, text=True, check=False)

    @contextmanager
    def running(self):
        """Start the image's default command, and kill it at the end unless it was stopped."""
        command = self._inside(self.config["Entrypoint"] + self.config["Cmd"])
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            yield
        finally:
            if self.is_running():
                with suppress(ProcessLookupError):
                    self.stop(signal.SIGKILL)
            self._process.wait(TIMEOUT_S)

    def is_running(self):
        return self._process.poll() is None

    def stop(self, number):
        """Send a signal to the default command, and return its exit code."""
        os.kill(_command_below(self._process.pid), number)
        return self._process.wait(TIMEOUT_S)

    def log(self):
        """Return the output of the default command since its last start."""
        return self._log.read_text()


def _command_below(pid):
    """Return the end of buildah's chain of processes. Those above it would turn a signal into SIGKILL."""
    children = " ".join(file.read_text() for file in Path(f"/proc/{pid}/task").glob("*/children")).split()
    return _command_below(int(children[0])) if children else pid

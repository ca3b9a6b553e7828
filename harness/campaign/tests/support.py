"""A Dask cluster on loopback, and polling for the effects of other processes."""

import os
import subprocess
import sys
import time
from pathlib import Path

from telegraft.harness.cluster.network.ports import free_ports


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


LOOPBACK = ["--host", "127.0.0.1", "--dashboard-address", "127.0.0.1:0", "--no-dashboard"]


class DaskCluster:
    def __init__(self, folder, exit_stack):
        self.folder, self.exit_stack = folder, exit_stack
        [port] = free_ports(1)
        self.address = f"tcp://127.0.0.1:{port}"
        self.scheduler = self.start("scheduler", "scheduler", "--port", str(port))
        self.wait_for_log("Scheduler at", 1)

    def wait_for_log(self, text, count):
        wait_until(lambda: (self.folder / "scheduler.log").read_text().count(text) >= count)

    def start(self, name, *arguments):
        with (self.folder / f"{name}.log").open("w") as file:
            command = [Path(sys.executable).with_name("dask"), *arguments, *LOOPBACK]
            environment = os.environ | {"TMPDIR": str(self.folder)}
            process = subprocess.Popen(command, stdout=file, stderr=file, cwd=self.folder, env=environment)
        self.exit_stack.enter_context(process)
        self.exit_stack.callback(process.kill)
        return process

    def start_worker(self, name, *options):
        return self.start(name, "worker", self.address, "--nthreads", "1", "--no-nanny", *options)

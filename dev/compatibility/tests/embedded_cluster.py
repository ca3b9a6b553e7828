"""Runs three processes of ``embedded_node``, each with the Python of any release."""

import json
import os
import subprocess
import sys
from collections import Counter

from telegraft.dev.compatibility.tests import embedded_node
from telegraft.harness.cluster.network.ports import free_ports

OWN_VARIABLES = ("PYTHONPATH", "PYTHONPYCACHEPREFIX", "PYTHONDONTWRITEBYTECODE")


class EmbeddedCluster:
    def __init__(self, folder, map_type, python):
        self._folder = folder
        self._map_type = map_type
        self._ports = free_ports(3)
        self._counts = Counter()
        self.nodes = {node_id: self._start(node_id, python) for node_id in (1, 2, 3)}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node_id in self.nodes:
            self._kill(node_id)

    def _start(self, node_id, python):
        variables = {name: os.environ[name] for name in os.environ.keys() - set(OWN_VARIABLES)}
        return subprocess.Popen(
            [python, "-P", embedded_node.__file__, str(node_id), self._map_type, *map(str, self._ports)],
            cwd=self._folder,
            env=None if python == sys.executable else variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def _kill(self, node_id):
        with self.nodes[node_id] as process:
            process.kill()

    def restart(self, node_id, python):
        """Kill a node, let the other two serve a command, and start it again."""
        self._kill(node_id)
        self._add(node_id % 3 + 1, f"without {node_id}", None)
        self.nodes[node_id] = self._start(node_id, python)

    def ask(self, node_id, *request):
        process = self.nodes[node_id]
        print(json.dumps(request), file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    def _add(self, node_id, item, request_id):
        self._counts[item] += 1
        assert self.ask(node_id, "execute", item, request_id) == self._counts[item]

    def use(self, stage):
        """Leave each node with a snapshot and a log, after more commands than it keeps responses of."""
        for node_id in self.nodes:
            assert self.ask(node_id, "state") == [self._counts, [], 0]
        for node_id in self.nodes:
            request_id = f"{stage} at node {node_id}"
            self._add(node_id, stage, request_id)
            assert self.ask(node_id % 3 + 1, "execute", stage, request_id) == self._counts[stage]
            self.ask(node_id, "backup", request_id)
            self._add(node_id, "anonymous", None)
        for node_id in self.nodes:
            assert self.ask(node_id, "state") == [self._counts, [], 0]

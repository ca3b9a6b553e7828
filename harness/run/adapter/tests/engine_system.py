"""The adapter of ``engine_server``: one node around a storage engine."""

import json
import socket
import sys
from pathlib import Path

from telegraft.harness.systems import System

OPTIONS = {"engine": "=NAME: a key of ENGINES in engine_server.py, or node"}

SERVER = Path(__file__).with_name("engine_server.py")


class Engine(System):
    ports = ("client",)
    models = ("set",)
    options = OPTIONS
    fault_s = (0.5, 0.8)
    patience_s = 20
    has_leader = False

    def commands(self, site):
        port = str(site.bind["client"])
        if self.chosen["engine"] == "node":
            return [["env", "UV_USE_IO_URING=1", "node", str(SERVER.with_name("node_server.js")), port]]
        return [[sys.executable, "-I", "-S", str(SERVER), port, self.chosen["engine"]]]

    def is_healthy(self, sites):
        socket.create_connection(("127.0.0.1", sites[1].bind["client"]), 1).close()
        return True

    def connect(self, site):
        with socket.create_connection(("127.0.0.1", site.advertise["client"]), 2) as connection:
            return connection.makefile("rwb")

    def ask(self, connection, f, key, value):
        connection.write(json.dumps([key] if f == "read" else [key, value]).encode() + b"\n")
        connection.flush()
        return json.loads(connection.readline())

    def close(self, connection):
        connection.close()

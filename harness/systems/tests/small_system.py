"""The adapter of ``small_store``, as somebody would write it from the template."""

import json
import socket
import sys
from pathlib import Path

from telegraft.harness.systems import System

OPTIONS = {"bug": "memory, unsynced, clock or cache"}

SERVER = Path(__file__).with_name("small_store.py")


class SmallStore(System):
    name = "small store"
    ports = ("client",)
    options = OPTIONS
    fault_s = (1.0, 2.0)
    has_leader = False

    def commands(self, site):
        server = [sys.executable, "-P", str(SERVER), f"--port={site.bind['client']}", f"--data={site.directory}"]
        if site.node != 1:
            server.append(f"--keeper={site.sites[1].advertise['client']}")
        return [[*server, f"--bug={self.chosen.get('bug', '')}"]]

    def is_healthy(self, sites):
        for site in sites.values():
            connection = opened(site.bind["client"])
            self.ask(connection, "read", "nothing", None)
            self.close(connection)
        return True

    def leader(self, sites):
        return 1

    def connect(self, site):
        return opened(site.advertise["client"])

    def ask(self, connection, f, key, value):
        sending, answers = connection
        sending.sendall(json.dumps([f, key] if f == "read" else [f, key, value]).encode() + b"\n")
        return json.loads(answers.readline())

    def close(self, connection):
        for end in connection:
            end.close()


def opened(port):
    connection = socket.create_connection(("127.0.0.1", port), 1)
    connection.settimeout(2)
    return connection, connection.makefile()

"""A scripted adapter, and the constants that tests of systems share."""

from pathlib import Path

import trio

from telegraft.harness.systems import System
from telegraft.harness.systems.params import SystemParams, system_fields
from telegraft.harness.systems.system import Site

SMALL = Path(__file__).resolve().with_name("small_system.py")

PATIENCE_S = 240.0
"""For one short run on a machine that does other things as well."""


class Scripted(System):
    """An adapter whose behavior the test controls."""

    def __init__(self, answers, refuses=()):
        super().__init__()
        self.responsive, self.refuses, self.closed, self.connected = iter(answers), set(refuses), [], []

    def commands(self, site): ...

    def is_healthy(self, sites): ...

    def leader(self, sites): ...

    async def connect(self, site):
        self.connected.append(site.node)
        if site.node in self.refuses:
            raise ConnectionRefusedError("nobody is there")
        return site.node

    async def ask(self, connection, f, key, value):
        answer = next(self.responsive)
        if answer is None:
            await trio.sleep_forever()
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def close(self, connection):
        self.closed.append(connection)


SITES = {node: Site(node, Path(), {}, {}) for node in (1, 2, 3)}


def params_for(system, model="", options=(), adapter_faults=(), **given):
    """Return the parameters of a run of this built-in system or file."""
    return SystemParams(**system_fields(str(system), model, options, {"seed": 1} | given, adapter_faults))

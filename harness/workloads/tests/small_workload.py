"""An adapter with a workload, a model and option ranges of its own: registers that only grow, in ``small_store``."""

from typing import ClassVar

from linearizability import UNKNOWN, Model
from telegraft.harness.systems import Request, Workload
from telegraft.harness.systems.tests import small_system

print("an adapter may print when it is loaded")


class Highest(Model):
    """A register that keeps the highest value. The store keeps the last one, so it does not satisfy this model."""

    def init(self):
        return 0

    def step(self, state, input, output):
        f, value = input
        if f == "write":
            return [max(state, value)]
        return [state] if output is UNKNOWN or (output or 0) == state else []


class Writes(Workload):
    operations = ("read", "write")
    model = Highest

    def generate(self, client):
        return Request("write", "x", client.rng.randint(1, 9)) if client.operations % 2 else Request("read", "x")


class OwnWorkload(small_system.SmallStore):
    models = ("highest",)
    option_ranges: ClassVar = {"size": range(1000), "color": ("red", "green", "blue")}
    set_up_first = True
    attempts = 0

    def set_up(self, sites):
        self.attempts += 1
        if self.attempts < 3:
            raise ConnectionRefusedError("not yet")

    def is_healthy(self, sites):
        return self.attempts == 3 and super().is_healthy(sites)

    def workload(self):
        return Writes()

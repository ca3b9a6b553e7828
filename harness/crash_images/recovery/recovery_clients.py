"""Gives each crash image clients that do not remember its future.

An image is older than the run's clients. One that has cached the id of a later row, or a later value, would get errors
or give wrong replies although the node is correct. Each recovery has new connections. In addition, a Python adapter
returns to its state from before the workload, and client programs are started anew.

There are two exceptions. A program that is slow to start is kept until an image fails, which is then tried again. And
an adapter keeps its memory if it cannot work without, for example because only it knows the ids that the node has given
to the keys. The files of the real kill show that, since they have no future.

A cluster always gets new programs. It takes longer to start than they do, and its members may turn away a client that
has seen later updates than they have.
"""

from telegraft.harness.crash_images.recovery.adapter_memory import AdapterMemory
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import System

QUICK_START_S = 0.1
"""A client program that gives its first response within this time is replaced for every image."""


class RecoveryClients:
    """Create this before the workload."""

    def __init__(self, system: System, *, keeps_programs: bool = True) -> None:
        self._system = system
        self._before = None if isinstance(system, DescribedService) else AdapterMemory(system)
        self._after: AdapterMemory | None = None  # the workload
        self._renewals = 0
        self.keeps_programs = keeps_programs
        """Whether a program that is slow to start serves several recoveries."""
        self.needs_memory = False
        """Whether the adapter keeps what it has learned in the workload."""
        self.has_kept_program = False
        """Whether the current recovery has a client program that an earlier one has used."""

    @property
    def has_adapter(self) -> bool:
        return self._before is not None

    @property
    def may_keep_ids(self) -> bool:
        """Whether the clients run the user's code, which may have noted ids in a place that no renewal clears."""
        return not isinstance(self._system, DescribedService) or bool(self._system.description.client)

    def renew(self) -> None:
        """Call this before each recovery that begins a history."""
        system = self._system
        if isinstance(system, DescribedService):
            is_slow = bool(system.description.client) and system.client_start_s > QUICK_START_S
            self.has_kept_program = is_slow and self.keeps_programs and self._renewals > 0
            if not self.has_kept_program:
                system.replace_clients()
        elif self._before:
            self._after = self._after or AdapterMemory(system)
            (self._after if self.needs_memory else self._before).restore()
        self._renewals += 1

    def give_memory_back(self) -> bool:
        """Let the adapter keep what it has learned in the workload. Return whether that is anything."""
        self.end()
        self.needs_memory = self._before is not None and self._before.has_changed()
        return self.needs_memory

    def end(self) -> None:
        """Give the adapter back what it knew at the end of the workload."""
        if self._after:
            self._after.restore()

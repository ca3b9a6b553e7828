"""Systems under test: the ``System`` interface, the built-in adapters and TOML services. Start at ``system``."""

from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.params.shape import Shape
from telegraft.harness.systems.system import Aborted, NotDone, Site, System
from telegraft.harness.workloads.workload import Client, Request, Workload

__all__ = [
    "Aborted",
    "AdapterFault",
    "Client",
    "NotDone",
    "Request",
    "Shape",
    "Site",
    "System",
    "Workload",
]

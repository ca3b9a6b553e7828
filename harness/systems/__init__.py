"""Systems under test: the ``System`` interface, the built-in adapters, and runs with generic workloads."""

from telegraft.harness.faults.adapter_fault import AdapterFault
from telegraft.harness.run.workload import Client, Request, Workload
from telegraft.harness.shape import Shape
from telegraft.harness.systems.system import Aborted, Capabilities, NotDone, Site, System

__all__ = [
    "Aborted",
    "AdapterFault",
    "Capabilities",
    "Client",
    "NotDone",
    "Request",
    "Shape",
    "Site",
    "System",
    "Workload",
]

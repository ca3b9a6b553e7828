"""Systems under test: the ``System`` interface, the built-in adapters, and runs with generic workloads."""

from harness.systems.system import Capabilities, NotDone, Site, System

__all__ = ["Capabilities", "NotDone", "Site", "System"]

"""Simulates your embedded state machine under faults. See ``telegraft manual embedding/simulation``."""

from telegraft.harness.pytest_helpers.assertions import assert_valid_in_simulation
from telegraft.harness.simulation.service.definition import Client, Service

__all__ = ["Client", "Service", "assert_valid_in_simulation"]

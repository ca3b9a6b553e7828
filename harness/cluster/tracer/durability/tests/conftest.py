"""Shares the fixtures of the tracer's tests."""

from telegraft.harness.cluster.tracer.tests.conftest import home, machine, make_disk, make_machine  # noqa: F401

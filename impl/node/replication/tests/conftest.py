"""Shares the fixtures for tests of complete nodes."""

from telegraft.impl.node.tests.conftest import _check_refusal_reasons, everywhere  # noqa: F401

"""Shares the fixtures of the generic node's tests."""

from telegraft.impl.node.tests.conftest import _check_refusal_reasons, everywhere  # noqa: F401

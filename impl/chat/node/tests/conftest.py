"""Shares the fixtures of the generic node's tests."""

from impl.node.tests.conftest import _every_refusal_has_a_word_for_its_reason, everywhere  # noqa: F401

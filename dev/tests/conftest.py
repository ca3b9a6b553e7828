"""Shares the fixtures of the tests of ``verify``, whose checks the nightly run executes too."""

from telegraft.harness.verify.tests.conftest import script  # noqa: F401

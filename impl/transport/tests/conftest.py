"""Gives the assertions of the model their detailed messages."""

import pytest

pytest.register_assert_rewrite("impl.transport.tests.mesh")

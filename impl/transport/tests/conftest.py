"""Gives the assertions of the model their detailed messages."""

import pytest

pytest.register_assert_rewrite("telegraft.impl.transport.tests.mesh")

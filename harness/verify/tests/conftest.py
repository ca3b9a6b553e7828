import shlex

import pytest

from telegraft.harness.verify.runner import Check


@pytest.fixture
def script():
    """Makes a check that runs a Python script."""

    def make(name, code, **options):
        return Check(name, f"python -S -c {shlex.quote(code)}", **options)

    return make

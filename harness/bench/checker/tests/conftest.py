import gc

import pytest


@pytest.fixture(autouse=True)
def _frozen_heap():
    """The benchmarks collect garbage before each measurement. Keep those collections from walking pytest's objects."""
    gc.freeze()
    yield
    gc.unfreeze()

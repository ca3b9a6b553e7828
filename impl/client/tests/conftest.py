import time

import pytest

from telegraft.impl.client.sync import SyncClient
from telegraft.impl.client.tests.threaded import PATIENT, RECOVERY_S, threaded_nodes


@pytest.fixture
def recovery_deadline():
    """Fail a blocking test that may have passed only through a timeout. Such a test cannot be cancelled."""
    deadline = time.monotonic() + RECOVERY_S
    yield
    assert time.monotonic() < deadline, "the client has waited for a timeout"


@pytest.fixture
def nodes():
    with threaded_nodes(2) as nodes:
        yield nodes


@pytest.fixture
def ann(nodes):
    with SyncClient(nodes.urls, user_id=nodes.service.ann, **PATIENT) as client:
        yield client

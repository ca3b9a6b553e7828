import pytest

from impl.client.sync import SyncClient
from impl.client.tests.threaded import PATIENT, threaded_nodes


@pytest.fixture
def nodes():
    with threaded_nodes(2) as nodes:
        yield nodes


@pytest.fixture
def ann(nodes):
    with SyncClient(nodes.urls, user_id=nodes.service.ann, **PATIENT) as client:
        yield client

from telegraft.impl.client.tests.conftest import ann as ann
from telegraft.impl.client.tests.conftest import nodes as nodes

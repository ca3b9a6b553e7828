from telegraft.impl.client.tests.conftest import nodes as nodes

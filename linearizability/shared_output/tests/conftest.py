from linearizability.tests.conftest import run as run

import pytest

from harness.cluster.tests.traced_programs import Machine


@pytest.fixture
def make_machine(tmp_path):
    made = []

    def make(folder="", **settings):
        made.append(Machine(tmp_path / folder, **settings))
        return made[-1]

    yield make
    for machine in made:
        machine.disk.close()


@pytest.fixture
def machine(make_machine):
    return make_machine()


@pytest.fixture
def home(machine):
    return machine.home

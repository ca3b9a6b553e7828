import pytest

from telegraft.harness.cluster.tracer.durability import power_loss
from telegraft.harness.cluster.tracer.tests.traced_programs import Machine
from telegraft.harness.cluster.tracer.tests.untraced_disk import UntracedDisk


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


@pytest.fixture
def make_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(power_loss, "_find_writer", lambda directory: "")  # it would read all of /proc
    made = []

    def make(files=None, **settings):
        made.append(UntracedDisk(tmp_path, files or {}, **settings))
        return made[-1]

    yield make
    for disk in made:
        disk.close()

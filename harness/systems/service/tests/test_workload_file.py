"""``model`` names a Python file with a workload, which a client program serves."""

import json
import shutil
import sys
from pathlib import Path

import pytest

from telegraft.harness.campaign.versions import differences, versions
from telegraft.harness.systems.registry import SystemUnusable, load
from telegraft.harness.systems.service.replies import typed_reply
from telegraft.harness.systems.service.tests.local_service import PROGRAM
from telegraft.harness.systems.tests.forked_commands import FEW_CLIENTS, run_command

WORKLOAD = """from linearizability.models.register import Register
from telegraft.harness.systems import Request, Workload

class Note(Register):
    pass

class Notes(Workload):
    operations = ("read", "write")
    model = Note

    def generate(self, client):
        key = str(client.period)
        return client.rng.choice([Request("read", key), Request("write", key, str(client.unique()))])
"""


@pytest.fixture
def service(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))

    def service(model="notes.py", workload=WORKLOAD, client=PROGRAM):
        folder = tmp_path / "project"
        folder.mkdir(exist_ok=True)
        command = json.dumps([sys.executable, "-P", str(Path(__file__).with_name("line_store.py")), "register"])
        (folder / "notes.py").write_text(workload)
        (folder / "app.toml").write_text(
            f'port = 8000\nmodel = "{model}"\ncommand = {command}\nhas_leader = false\n{client}'
        )
        return str(folder / "app.toml")

    return service


@pytest.mark.parametrize("model", ["notes.py", "./notes.py:Notes", "$here/notes.py"])
def test_the_file_supplies_the_default_workload_and_its_replies_are_untouched(service, model):
    adapter = load(service(model))
    assert type(adapter().workload()).__name__ == "Notes"
    assert adapter("set").workload().model == "set"

    for f in ("read", "get", "cas", "add", "book"):
        assert [typed_reply(model, f, reply) for reply in ("7", "", None)] == ["7", "", None]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"model": "other.py"}, "line 2: .*other.py does not exist"),
        ({"model": "notes.py:Note"}, "Note is not a subclass .* which has Notes"),
        ({"workload": ""}, "defines no subclass"),
        ({"workload": "\nraise SystemExit"}, r"SystemExit \(notes.py, line 2\)"),
        ({"workload": WORKLOAD + "class More(Notes): pass"}, "Select one, as in notes.py:More"),
        ({"workload": WORKLOAD.replace("generate", "other")}, "abstract.*generate"),
        ({"workload": WORKLOAD.replace("model =", "other =")}, "Notes lacks `model`"),
        ({"workload": WORKLOAD.replace("write", "leader")}, "Rename that operation"),
        ({"client": '[http]\nbook.request = "GET /"'}, "line 5: .* needs a `client` program"),
    ],
)
def test_a_mistake_is_named_before_the_run(service, change, message):
    with pytest.raises(SystemUnusable, match=message):
        load(service(**change))


@pytest.mark.long
def test_a_worker_with_another_workload_differs(service):
    [difference] = differences(versions(service()), versions(service(workload="")))
    assert "notes.py" in difference


@pytest.mark.long
def test_a_run_is_replayed_with_the_workload_and_the_model_of_another_checkout(service, tmp_path):
    def exit_code(folder, words, *more):
        return run_command(["harness", *words.split(), *more], cwd=folder).returncode

    first = Path(service()).parent
    assert exit_code(first, "run --system app.toml --nodes 1 --faults none --duration 2 --seed 1", *FEW_CLIENTS) == 0

    second = shutil.move(first, tmp_path / "other")
    (second / "notes.py").write_text(
        WORKLOAD.replace("pass", "def step(self, state, *call): return Register.step(self, None, *call)")
    )
    assert exit_code(second, "replay runs/latest") == 1

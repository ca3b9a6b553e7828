"""A saved run replays with the code of the checkout that replays it, and never silently with that of another."""

import json
import pickle
import shutil
import sys
from dataclasses import replace
from hashlib import blake2b
from pathlib import Path

import pytest
from typer.testing import CliRunner

from linearizability.models.register import CasRegister
from telegraft.harness import cli
from telegraft.harness.chat.params import ChatParams, PluginParams
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.run_setup import params_of_system, with_local_code
from telegraft.harness.saved_runs.run_folder import create, new_folder
from telegraft.harness.saved_runs.user_code import CodeFinder, CodeNotFound, save_code
from telegraft.harness.saved_runs.wrappers import Wrapper, read_wrapper, write_wrapper
from telegraft.harness.simulation.campaign.campaign import Campaign, run_campaign
from telegraft.harness.simulation.campaign.replay import load_campaign
from telegraft.harness.simulation.campaign.tests.stand_ins import outcome_of
from telegraft.harness.simulation.service.definition import Service
from telegraft.harness.simulation.service.loading import load_service
from telegraft.harness.systems.registry import load

FILE = "checks/shop.py"
RUN = "runs/simulate/first"

CODE = """
from telegraft.harness.workloads.workload import Workload
from telegraft.harness.simulation.service.built_in import Checksum
from telegraft.harness.simulation.service.definition import Service
from telegraft.harness.systems.tests import small_system
from linearizability.models.counter import Counter

class Stock(Counter):
    pass

class Orders(Workload):
    model = Stock
    operations = ("read",)

    def generate(self, client):
        raise NotImplementedError

class Shop(small_system.SmallStore):
    options = {"server": "a command", "library": "a folder"}

    def workload(self):
        return Orders()

async def order(client):
    pass

service = Service(Checksum, order)
"""


def checkout(root):
    (root / "checks").mkdir(parents=True, exist_ok=True)
    (root / FILE).write_text(f"{CODE}# {root.name}\n")
    return root


@pytest.fixture
def ci(tmp_path, monkeypatch):
    """The checkout that saves the run, and the first working directory."""
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.chdir(checkout(tmp_path / "ci"))
    Path(RUN).mkdir(parents=True)
    return Path.cwd()


@pytest.fixture
def laptop(tmp_path):
    return checkout(tmp_path / "home" / "my laptop")


@pytest.fixture(params=["current", "released"])
def saved(request, ci):
    """The path of the file as a run has saved it."""
    if request.param == "released":
        return str(ci / FILE)
    save_code(ci / RUN, str(ci / FILE), ci)
    return FILE


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize(
    ("place", "workdir"),
    [(RUN, "."), (RUN, "checks"), (RUN, ".."), ("run", "."), ("../run", "."), ("../run", "checks")],
)
def test_run_in_another_checkout_gets_the_file_there(ci, laptop, saved, monkeypatch, place, workdir, is_moved):
    run = shutil.copytree(ci / RUN, laptop / place)
    monkeypatch.chdir(laptop / workdir)
    if is_moved:
        shutil.rmtree(ci)
    assert CodeFinder(run).file(saved) == str(laptop / FILE)


def test_run_that_has_not_moved_ignores_files_of_the_same_name(ci, saved):
    (ci / "shop.py").touch()
    assert CodeFinder(ci / RUN).file(saved) == str(ci / FILE)


def test_file_outside_the_project_is_not_replaced_by_one_of_the_same_name(ci, laptop):
    save_code(ci / RUN, str(laptop / FILE), ci)
    assert CodeFinder(ci / RUN).file(str(laptop / FILE)) == str(laptop / FILE)


def test_file_of_another_checkout_is_announced_with_the_option(ci, laptop, saved, monkeypatch, capfd):
    (laptop / FILE).unlink()
    monkeypatch.chdir(laptop)
    assert CodeFinder(ci / RUN).file(saved) == str(ci / FILE)
    message = capfd.readouterr().err
    assert str(ci / FILE) in message
    assert "--code" in message


def test_two_checkouts_that_differ_need_a_choice(ci, laptop, saved):
    run = shutil.copytree(ci / RUN, laptop / RUN)
    with pytest.raises(CodeNotFound, match=r"which differ.*--code"):
        CodeFinder(run).file(saved)
    for root in (ci, laptop):
        assert CodeFinder(run, root).file(saved) == str(root / FILE)


def test_renamed_file_needs_a_choice(ci, saved):
    renamed = (ci / FILE).rename(ci / "store.py")
    (ci / RUN / "plan.json").write_text(json.dumps({"seed": 1, "duration_s": 1, "service": saved}))
    result = CliRunner().invoke(cli.harness_app, ["replay", RUN])
    assert result.exit_code == 2
    assert "--code" in result.stderr
    assert load_campaign(ci / RUN, CodeFinder(ci / RUN, renamed)).service == str(renamed)


@pytest.mark.parametrize(("service", "chosen", "warns"), [("", Path(), True), ("", None, False), (FILE, Path(), False)])
def test_choice_for_a_plan_is_reported_only_if_it_has_no_effect(ci, capfd, service, chosen, warns):
    plan = ci / "plan.json"
    plan.write_text(json.dumps({"seed": 1, "duration_s": 1, "service": service}))
    load_campaign(plan, CodeFinder(plan, chosen))
    assert ("ignoring --code" in capfd.readouterr().err) == warns


def test_choice_for_a_real_run_without_user_code_is_reported(ci, capfd):
    with_local_code(ChatParams(seed=1), CodeFinder(ci, ci))
    assert "ignoring --code" in capfd.readouterr().err


def simulated(**options):
    """Save a campaign with one failure, and return its folder."""
    folder = new_folder(Path("runs"), "simulate", 1)
    campaign = Campaign(range(1, 2), **options)
    run_campaign(campaign, lambda plans: ((plan, outcome_of(plan, "leak")) for plan in plans), folder)
    return folder.path


def files_that_name(root, run):
    return [file for file in run.rglob("*.*") if str(root) in file.read_text()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("field", "name", "part"), [("service", "", ""), ("service", ":service", "seed-1"), ("state_machine", "", "")]
)
def test_downloaded_simulation_has_no_absolute_path_and_gets_the_local_file(ci, laptop, monkeypatch, field, name, part):
    run = shutil.copytree(simulated(**{field: f"{ci / FILE}{name}"}) / part, laptop / "run")
    monkeypatch.chdir(laptop)
    assert files_that_name(ci, run) == []
    assert getattr(load_campaign(run), field) == f"{laptop / FILE}{name}"


@pytest.mark.long
def test_service_of_a_test_is_imported_from_the_local_checkout(ci, laptop, monkeypatch):
    described = Wrapper("wrapped", "shop_test", str(ci / FILE), (str(ci / "src"),), "service")
    wrapper = write_wrapper(described, ci / "runs")
    run = shutil.copytree(simulated(service=str(wrapper)), laptop / "run")
    assert files_that_name(ci, ci / "runs") == []

    monkeypatch.chdir(laptop)
    service = load_service(load_campaign(run).service)
    assert service.operations.__code__.co_filename == str(laptop / FILE)
    assert str(laptop / "src") in sys.path
    assert str(ci / "src") not in sys.path


@pytest.mark.parametrize("name", ["shop.py", "fixed_shop.py"])
def test_adapter_class_of_a_test_is_loaded_from_the_chosen_file(ci, laptop, request, name):
    request.addfinalizer(lambda: sys.modules.pop("shop", None))
    wrapper = write_wrapper(Wrapper("Shop", "shop", str(ci / FILE), (str(ci / "checks"),)), ci / "runs")
    chosen = laptop / "checks" / name
    chosen.write_text(CODE)

    adapter = load(CodeFinder(ci / RUN, chosen).file(str(wrapper)))
    assert adapter.workload.__code__.co_filename == str(chosen)


def test_import_path_that_leaves_the_checkout_is_announced(ci, laptop, capfd):
    wrapper = write_wrapper(Wrapper("Shop", "shop", str(ci / FILE), (str(laptop),)), ci / "runs")
    CodeFinder(ci / RUN).file(str(wrapper))
    assert f"importing from {laptop}" in capfd.readouterr().err


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize(
    "imports", ["from shop import Shop as Base", "module = import_file({!r}, 'shop')\nservice = module.service"]
)
def test_released_wrapper_imports_from_the_local_checkout(ci, laptop, monkeypatch, imports, is_moved):
    telegraft = Path(cli.__file__).resolve().parents[2]
    paths = [str(ci), str(ci / "checks"), "/opt/lib/python3.11", str(telegraft)]
    text = f"sys.path += [path for path in {paths} if path not in sys.path]\n{imports.format(str(ci / FILE))}\n"
    file = ci / "runs/adapters" / blake2b(text.encode(), digest_size=6).hexdigest() / "Shop.py"
    file.parent.mkdir(parents=True)
    file.write_text(text)
    shutil.copytree(ci / "runs", laptop / "runs")
    monkeypatch.chdir(laptop)
    if is_moved:
        shutil.rmtree(ci)

    wrapper = read_wrapper(Path(CodeFinder(laptop / RUN).file(str(file))))
    assert (wrapper.file, wrapper.paths) == (str(laptop / FILE), (str(laptop), str(laptop / "checks")))


def wrapper_of_format_1(ci, **description):
    """Its code imports a module that no longer exists."""
    fields = {"module": "shop_test", "file": str(ci / FILE), "paths": [], "expression": ""} | description
    text = f"# {json.dumps(fields)}\nfrom harness.run.wrappers import import_module_at\n"
    file = ci / "runs/adapters" / blake2b(text.encode(), digest_size=6).hexdigest() / f"{fields['name']}.py"
    file.parent.mkdir(parents=True)
    file.write_text(text)
    return str(file)


def test_wrapper_of_format_1_can_be_given_to_a_command(ci, request):
    request.addfinalizer(lambda: sys.modules.pop("shop_test", None))
    assert load(wrapper_of_format_1(ci, name="Shop")).workload.__code__.co_filename == str(ci / FILE)

    service = load_service(wrapper_of_format_1(ci, name="wrapped", expression="module.service"))
    assert service.operations.__code__.co_filename == str(ci / FILE)


def test_pickled_service_outlives_the_modules_of_our_classes(ci, request):
    request.addfinalizer(lambda: sys.modules.pop("shop_test", None))
    original = load_service(wrapper_of_format_1(ci, name="wrapped", expression="module.service"))
    pickled = pickle.dumps(replace(original, model=CasRegister()), protocol=0)
    pickled = pickled.replace(Service.__module__.encode(), b"harness.simulation.service.definition")
    pickled = pickled.replace(CasRegister.__module__.encode(), b"linearizability.models.cas_register")
    wrapper = wrapper_of_format_1(ci, name="wrapped", expression=f"pickle.loads({pickled!r})")

    for file in (wrapper, CodeFinder(ci / RUN).file(wrapper)):
        service = load_service(file)
        assert (type(service.model), service.operations.__name__) == (CasRegister, "order")


@pytest.fixture
def replayed(laptop, monkeypatch, tmp_path):
    """Return a function that saves a real run as a worker does, and returns the parameters of its replay."""

    def replay(params):
        monkeypatch.chdir(tmp_path)
        folder = create(tmp_path / "ci/runs", pickle.loads(pickle.dumps(params)), draw_schedule(params))
        shutil.copytree(folder.path, laptop / "run")

        runs = []
        monkeypatch.chdir(laptop)
        monkeypatch.setattr(cli.replay, "execute_run", lambda params, *_, **__: runs.append(params) or 0)
        result = CliRunner().invoke(cli.harness_app, ["replay", "run"])
        assert result.exit_code == 0, result.output
        return runs[0]

    return replay


def test_real_run_gets_the_local_plugin(ci, laptop, replayed):
    assert replayed(PluginParams(seed=1, state_machine=str(ci / FILE))).state_machine == str(laptop / FILE)
    assert files_that_name(ci, laptop / "run") == []


def test_real_run_gets_the_local_adapter_and_model(ci, laptop, replayed):
    params = replayed(params_of_system(FILE, "", [], {"seed": 1, "faults": ()}))
    assert (params.adapter, params.model_name) == (str(laptop / FILE), f"{laptop / FILE}:Stock")
    assert files_that_name(ci, laptop / "run") == []


def test_paths_in_options_follow_the_checkout_only_if_they_lead_into_it(ci, laptop, replayed):
    options = [f"server=/bin/sh {ci}/serve --route=/checks/", f"library={ci}/checks"]
    params = replayed(params_of_system(FILE, "", options, {"seed": 1, "faults": ()}))
    assert params.options == {"server": f"/bin/sh {laptop}/serve --route=/checks/", "library": f"{laptop}/checks"}

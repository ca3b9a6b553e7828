"""Real storage engines survive power loss in their safe modes only, and any system gets disk faults.

``TEST_SIZE=full pytest -m long -rP`` on this file prints each mode's verdicts and its number of faults.
"""

import ctypes.util
import io
import shutil
from collections import Counter
from pathlib import Path

import pytest
from rich.console import Console

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.report.tests.records import show
from telegraft.harness.systems import registry
from telegraft.harness.systems.tests.forked_commands import UNSTRETCHED, run_harness

pytestmark = pytest.mark.long

ADAPTER = Path(__file__).with_name("engine_system.py")

SEEDS = range(1, sized(2, 11))

POWER_LOSS = "--faults kill --lose-unsynced"
LIBRARY_PACKAGES = {"lmdb": "liblmdb0", "leveldb": "libleveldb1d"}


def external(*modes):
    return [pytest.param(mode, marks=pytest.mark.external) for mode in modes]


SAFE = [
    "sqlite-wal-full",
    *sized([], ["sqlite-delete-extra"]),
    *external("redis", "lmdb", "leveldb-sync", "lmdb-writemap"),
]
UNSAFE = ["sqlite-wal-normal", *external("redis-everysec", "lmdb-nosync", "leveldb")]

BUILT_IN = {
    "redis": "--system redis --fault-duration 0.5..0.8",
    "redis-everysec": "--system redis --fault-duration 0.5..0.8 --option everysec",
}
"""The arguments for the modes that a built-in adapter runs."""


def skip_if_missing(mode):
    engine = mode.partition("-")[0]
    if mode in BUILT_IN and (missing := registry.load(engine)().missing()):
        pytest.skip(missing)
    if engine == "node" and not shutil.which("node"):
        pytest.skip("Node.js is not installed: `micromamba install -c conda-forge nodejs=26`")
    if engine in LIBRARY_PACKAGES and not ctypes.util.find_library(engine):
        pytest.skip(f"{engine} is not installed: `apt install {LIBRARY_PACKAGES[engine]}`")


def run(mode, out, arguments, seed=1, constants=None):
    """Return the verdict.json of a run with one node."""
    flags = ["--nodes", "1", "--out", out, "--seed", seed, *arguments.split()]
    if mode in BUILT_IN:
        return run_harness([*flags, *BUILT_IN[mode].split()])
    return run_harness([*flags, "--system", ADAPTER, "--option", f"engine={mode}"], constants=constants)


def run_seeds(mode, out, clients=8, constants=None):
    skip_if_missing(mode)
    # With five syncs per commit, a rollback journal needs longer for the 200 operations of a valid run.
    duration_s = 20 if mode == "sqlite-delete-extra" else sized(3, 8)
    arguments = f"{POWER_LOSS} --duration {duration_s} --clients {clients} --no-report"
    records = [run(mode, out, arguments, seed, constants) for seed in SEEDS]
    faults = sum(record["faults"]["kill"] for record in records)
    during_sync = sum(record["power_losses_during_sync"] for record in records)
    verdicts = dict(Counter(record["verdict"] for record in records))
    print(f"{mode}: {verdicts}, {faults} faults, {during_sync} power losses during a sync")
    return records


@pytest.mark.parametrize("mode", SAFE)
def test_a_safe_mode_is_valid_with_every_seed(mode, tmp_path):
    assert [record["reason"] for record in run_seeds(mode, tmp_path) if record["verdict"] != "valid"] == []


@pytest.mark.parametrize("mode", UNSAFE)
def test_an_unsafe_mode_is_invalid_with_every_seed(mode, tmp_path):
    # These modes rarely sync, so the later crashes of a fault wait in vain for their calls.
    records = run_seeds(
        mode, tmp_path, clients=sized(2, 8), constants=UNSTRETCHED | {"faults.families.kill.REPEAT_S": 0}
    )
    assert {record["verdict"] for record in records} == {"invalid"}


@pytest.mark.external
@pytest.mark.parametrize("mode", ["lmdb-alone", "leveldb-sync-alone"])
@pytest.mark.parametrize(
    ("seed", "file_system", "verdict"), [(1, "posix", "invalid"), (2, "posix", "invalid"), (1, "ext4", "valid")]
)
def test_an_unsynced_startup_name_is_lost_with_any_seed_except_on_ext4(mode, seed, file_system, verdict, tmp_path):
    skip_if_missing(mode)
    record = run(mode, tmp_path, f"{POWER_LOSS} --file-system {file_system} --duration 5 --no-report", seed)
    assert record["verdict"] == verdict, record["reason"]


def test_nearly_every_power_loss_exposes_a_reply_before_the_sync(tmp_path):
    records = run_seeds("journal-replies-first", tmp_path)
    # The server holds a lock until its sync returns, so each loss takes at most one add.
    lost = sum(int(record["lost"].split()[0]) for record in records)
    print(f"{lost} acknowledged adds were lost")
    assert lost >= 0.9 * sum(record["faults"]["kill"] for record in records)
    assert lost >= 0.9 * sum(record["power_losses_during_sync"] for record in records)  # a fault may have several


def test_node_js_runs_without_io_uring(tmp_path):
    skip_if_missing("node")
    record = run("node", tmp_path, f"{POWER_LOSS} --duration {sized(2, 6)} --no-report")
    assert record["verdict"] == "valid", record["reason"]


@sampled("journal-ignores-errors")
@pytest.mark.parametrize(
    ("mode", "faults", "verdict"),
    [
        ("sqlite-wal-full", "disk-slow,disk-hung", "valid"),
        ("journal-replies-first", "kill --lose-unsynced", "invalid"),
        ("journal", "disk-failing --lose-unsynced", "valid"),
        ("journal-ignores-errors", "disk-failing --lose-unsynced", "invalid"),
    ],
)
def test_a_short_run_gets_the_right_verdict(mode, faults, verdict, tmp_path):
    record = run(mode, tmp_path, f"--faults {faults} --duration 5 --rate 60 --no-report")
    assert (record["verdict"], record["faults_missed"]) == (verdict, []), record["reason"]


def test_a_disk_fault_that_meets_no_sync_makes_the_run_unknown(tmp_path):
    arguments = f"--faults disk-slow,disk-failing --duration 2 --clients {sized(2, 8)} --no-report"
    record = run("sqlite-wal-off", tmp_path, arguments, constants=UNSTRETCHED | {"faults.nemesis.RETRIES": 1})
    assert (record["verdict"], record["faults_missed"]) == ("unknown", ["disk-slow", "disk-failing"])
    assert all("missed: there was no sync" in note for note in record["fault_notes"])


def test_data_outside_the_directory_is_named_in_the_json_the_terminal_and_the_report(tmp_path):
    record = run("journal-outside", tmp_path, f"{POWER_LOSS} --duration 2 --rate 60")
    journal = str(Path(record["run_dir"]).resolve() / "nodes" / "journal")

    assert record["verdict"] == "unknown"
    assert journal in record["reason"]
    assert [(file["path"], file["could_hide_loss"]) for file in record["unjudged_files"]] == [(journal, True)]

    console = Console(file=io.StringIO(), width=500)
    show(record, console)
    assert f"not rolled back  node 1: {journal} (outside" in console.file.getvalue()
    assert journal in Path(record["report"]).read_text().partition("Files that were not rolled back")[2]

"""Whole runs with crash images of ``log_store``."""

import json
import sys
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.crash_images.tests.brief_search import LOAD, interrupt_in_recovery, run_search
from telegraft.harness.systems.service.tests.conftest import flags as flags
from telegraft.harness.systems.service.tests.local_service import PROGRAM
from telegraft.harness.systems.service.tests.test_protocol import MODEL, PROTOCOL
from telegraft.harness.systems.service.tests.test_protocol_runs import ROUND
from telegraft.harness.systems.service.tests.test_workload_file import WORKLOAD

pytestmark = pytest.mark.long

STORE = [sys.executable, "-P", "-S", str(Path(__file__).with_name("log_store.py"))]
POWER = "--lose-unsynced"


@pytest.fixture
def store(flags, tmp_path):
    def store(traits, *options, model="register", keys="", script="", faults="crash-images"):
        (tmp_path / "outside").mkdir()
        command = ["sh", "-c", f'{script}\nexec "$@"', "sh", *STORE, model, "$here/outside", *traits.split()]
        text = f'command = {json.dumps(command)}\nport = 8000\nhas_leader = false\nmodel = "{model}"\n{PROGRAM}\n'
        text += keys
        return flags(text, f"--faults={faults}", "--nodes=1", *LOAD, *options)

    return store


def test_correct_queue_with_a_log_file_outside_is_valid_and_leaves_no_image(store, tmp_path):
    record = run_search(store("", POWER, model="unordered-queue"))
    assert record["verdict"] == "valid", record["reason"]
    assert record["crash_images"]["checked"] == record["crash_images"]["places"] >= 4
    assert list((tmp_path / "latest").rglob("log")) == [tmp_path / "latest/nodes/1/log"]


def test_start_errors_find_a_store_that_skips_the_end_of_a_log_which_it_reads_for_its_first_request(store):
    record = run_search(store("lazy skips-bad-end", "--fail-fast", model="set", faults="start-errors"))
    assert record["verdict"] == "invalid", record["reason"]
    [finding] = record["crash_images"]["findings"]
    assert (finding["start_fault"], finding["next_call"], finding["anomaly"]) == ("EIO", "read log", "lost-write")


def test_two_bugs_give_two_findings_with_an_image_each(store, tmp_path):
    record = run_search(store("compacts removes-first unsynced-copy", POWER, model="set"))
    assert record["verdict"] == "invalid", record["reason"]
    gap, unsynced = record["crash_images"]["findings"]
    assert (gap["state"], gap["calls"][-1].split()[-1]) == ("kill", "log")
    assert unsynced["state"] != "kill"
    assert len(list(tmp_path.glob("latest/crash-images/*/data"))) == 2
    assert [path.name for path in tmp_path.glob("latest/crash-images/1/data/*")] == ["new"]


@sampled("crash-images")
@pytest.mark.parametrize(
    ("faults", "traits"), [("crash-images", "compacts removes-first"), ("start-errors", "drops-bad-log")]
)
def test_fail_fast_ends_the_search_at_its_first_finding(store, faults, traits):
    record = run_search(store(traits, "--fail-fast", model="set", faults=faults))
    assert record["verdict"] == "invalid", record["reason"]
    images = record["crash_images"]
    assert len(images["findings"]) == 1
    counts = images.get("start_errors") or {"injected": images["checked"], "kinds": images["places"]}
    assert counts["injected"] < counts["kinds"]
    assert "search-ended-early" in [hint["code"] for hint in record["coded_hints"]]


def test_failed_call_and_kill_of_a_start_give_findings_with_what_that_start_has_left(store, tmp_path):
    record = run_search(store("drops-bad-log rewrites-version", model="set", faults="crash-images,start-errors"))
    assert record["verdict"] == "invalid", record["reason"]
    assert "EMFILE in `openat log`" in record["reason"]

    findings = {finding["next_call"]: finding for finding in record["crash_images"]["findings"]}
    assert findings["openat log"]["lost_files"][0].startswith("log was changed")
    killed = next(finding for finding in findings.values() if finding["start_fault"] == "kill")
    assert (killed["next_call"], killed["cannot"]) == ("write version", "restart")
    assert (tmp_path / "latest" / killed["folder"] / "data/version").read_text() == ""


@sampled("eventual-set")
@pytest.mark.parametrize("model", ["set", "unordered-queue", "eventual-set"])
def test_store_that_exits_at_any_error_is_valid_below_a_launcher_that_would_wipe_it(store, model):
    record = run_search(store("", model=model, faults="start-errors", script="[ -s log ] || rm -f log"))
    assert record["verdict"] == "valid", record["reason"]
    errors = record["crash_images"]["start_errors"]
    assert errors["injected"] == errors["kinds"] >= 3


@sampled("set")
@pytest.mark.parametrize("model", ["set", "unordered-queue"])
def test_wrong_answer_of_the_faulty_start_is_a_violation_although_the_data_return(store, model):
    record = run_search(store("skips-bad-log", model=model, faults="start-errors"))
    assert record["verdict"] == "invalid", record["reason"]
    # The queue has a second bug: it forgets a value that it has taken if it cannot log that.
    assert any(finding["reason"].startswith("only during that start") for finding in record["crash_images"]["findings"])


@sampled("list-append-unsynced")
@pytest.mark.parametrize(
    ("model", "traits", "verdict"),
    [
        *((model, "", "valid") for model in ("bank-total", "counter", "list-append", "cas-register", "notes.py")),
        *((model, "unsynced", "invalid") for model in ("unordered-queue", "counter", "list-append", "notes.py")),
        ("eventual-set", "late-worker", "valid"),
        ("eventual-set", "unsynced", "invalid"),
        *((model, "in-memory", "invalid") for model in ("register", "list-append")),
    ],
)
def test_each_model_judges_the_images(store, tmp_path, model, traits, verdict):
    (tmp_path / "notes.py").write_text(f"{WORKLOAD}\n    def read_request(self, key): return Request('read', key)")
    record = run_search(store(traits, POWER, model=model, keys="patience_s = 6"))
    assert record["verdict"] == verdict, record["reason"]
    assert bool(record["crash_images"]["findings"]) == (verdict == "invalid")


@sampled("works-once")
@pytest.mark.parametrize(
    ("traits", "reason"),
    [
        *((f"marks {trait}", "in time") for trait in ("listens-late", "unhealthy", "loading", "silent")),
        *((f"marks {name}-outside", f"outside/{name}") for name in ("log", "mapped", "journal", "marker")),
        ("marks exits-once", "started once more"),
        ("works-once", "empty directory"),
    ],
)
def test_failure_without_evidence_is_unknown(store, traits, reason):
    record = run_search(store(traits, keys="patience_s = 3"))
    assert record["verdict"] == "unknown", record["reason"]
    assert reason in record["reason"]


@sampled("exits-once")
@pytest.mark.parametrize(("traits", "keys"), [("marks exits-once", "restart = true"), ("compacts random-names", "")])
def test_harmless_trait_is_valid(store, traits, keys):
    record = run_search(store(traits, keys=keys))
    assert record["verdict"] == "valid", record["reason"]


def test_steps_of_the_recoveries_are_not_checked(store, tmp_path):
    (tmp_path / "model.py").write_text(MODEL)
    script = f"""mkdir started && printf '{ROUND}' >> $steps || echo '{{"action": "Reply"}}' >> $steps"""
    record = run_search(store("", keys=PROTOCOL, script=script))
    assert record["verdict"] == record["protocol"]["verdict"] == "valid", record["reason"]


def test_interrupted_search_is_unknown(store, tmp_path):
    interrupt_in_recovery(store("marks silent"), tmp_path / "latest/nodes/1.recovery.txt")
    assert json.loads((tmp_path / "latest/verdict.json").read_text())["verdict"] == "unknown"
    assert list((tmp_path / "latest").rglob("log")) == [tmp_path / "latest/nodes/1/log"]

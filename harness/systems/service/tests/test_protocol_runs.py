"""Whole runs of services that log their steps."""

import json

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.cluster.machines.tests.local_images import programs, save_image
from telegraft.harness.report.page import write_report
from telegraft.harness.systems.service.tests.test_protocol import MODEL, PROTOCOL
from telegraft.harness.systems.service.tests.test_set_up_mistakes import HTTP, STORE
from telegraft.harness.systems.service.tests.test_tier_runs import IDLE_TIER
from telegraft.harness.systems.tests.forked_commands import FEW_CLIENTS, UNSTRETCHED, run_command, run_harness

pytestmark = pytest.mark.long

ROUND = "".join(json.dumps({"action": action}) + "\n" for action in ("Write", "Sync", "Reply"))

SHORT = ("--faults=none", "--nodes=1", "--duration=2", *FEW_CLIENTS)


def service(folder, script):
    """Each node runs ``script`` before its server."""
    (folder / "model.py").write_text(MODEL)
    command = ["sh", "-c", f'{script}\nexec "$@"', "sh", *STORE, "data"]
    return f"{PROTOCOL}command = {json.dumps(command)}\nport = 8000\nhas_leader = false\n{HTTP}\n"


def schedule(folder, *faults):
    plans = [{"nodes": [1], "start_s": 0.5 + 2 * n, "duration_s": 1} | fault for n, fault in enumerate(faults)]
    (folder / "faults.json").write_text(json.dumps(plans))
    return f"--schedule={folder}/faults.json"


def test_impossible_step_is_in_every_report(flags, tmp_path):
    text = service(tmp_path, f"""echo '{ROUND}{{"action": "Reply", "note": "<i>"}}' >> $steps""")
    record = run_harness(flags(text, *SHORT, f"--junit={tmp_path}/ci.xml"), constants=UNSTRETCHED)
    assert (record["verdict"], record["history_verdict"]) == ("invalid", "valid")
    assert record["headline"][0].startswith("INVALID  Impossible step in steps.jsonl, line 4: Reply is not enabled")
    assert "line 2: Sync" in (tmp_path / "ci.xml").read_text()

    page = write_report(tmp_path / "latest").read_text()
    assert '<li class="stopped"><p><b>✗ line 4' in page
    assert "<i>" not in page

    (tmp_path / "latest/verdict.json").write_text(json.dumps(record | {"history_verdict": "unknown"}))
    again = run_command(["check", tmp_path / "latest"])
    assert again.returncode == 3  # it checks only the history, which must not clear the run


def test_report_draws_the_fault_before_the_step(flags, tmp_path):
    text = service(tmp_path, """mkdir started || echo '{"action": "Reply"}' >> $steps""")
    arguments = flags(text, schedule(tmp_path, {"family": "kill"}), "--nodes=1", "--duration=3", *FEW_CLIENTS)
    record = run_harness(arguments, constants=UNSTRETCHED)
    assert record["protocol"]["verdict"] == "invalid"  # two lines are missing, and the kill excuses one
    assert '<li class="fault"><p><b>kill' in write_report(tmp_path / "latest").read_text()


def test_disk_faults_and_the_check_for_shared_files_spare_the_log(flags, tmp_path):
    loop = f"printf '{ROUND}' >> $steps; sync $steps || echo failed >> $steps; cat $steps > /dev/null"
    text = service(tmp_path, f"while sleep {sized(0.2, 0.1)}; do {loop}; done &")
    faults = schedule(tmp_path, *({"family": name} for name in ("disk-failing", "power-loss", "partition")))
    record = run_harness(flags(text, faults, "--duration=7", *FEW_CLIENTS), constants=UNSTRETCHED)
    assert record["protocol"]["verdict"] == "valid", record["protocol"]
    assert "steps.jsonl" not in json.dumps([record[key] for key in ("problems", "warnings", "unjudged_files")])


def test_any_user_of_an_image_in_a_tier_appends(flags, tmp_path):
    entry = f"#!/bin/sh\nprintf '{ROUND}' >> $LOG; exec sleep 600"
    save_image(tmp_path / "i.tar", [{**programs("sh", "sleep"), "entry": entry}], Entrypoint=["/entry"], User="1234")
    text = service(tmp_path, "") + '[tier.db]\nnodes = 2\nimage = "i.tar"\nenvironment.LOG = "$steps"'
    record = run_harness(flags(text, *SHORT, "--lose-unsynced"), constants=IDLE_TIER)
    assert (record["protocol"]["verdict"], record["protocol"]["steps"]) == ("valid", 6)
    assert not record["unjudged_files"]

"""Whole runs with ``load`` and ``check``."""

import json
import shutil
import sys
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.faults.nemesis import RETRIES
from telegraft.harness.systems.service.tests.test_tier_runs import (
    IDLE_TIER,
    RUN,
    USED_UP_PATIENCE_S,
    application,
    codes,
)
from telegraft.harness.systems.tests.forked_commands import run_harness

pytestmark = pytest.mark.long

SEND = 'exec 3<>"/dev/tcp/$1/$2" && printf "%b\\n" "$3" >&3 && head -n 1 <&3'

ADD = r"bash send.sh $HOST $PORT 'POST /k/$UNIQUE HTTP/1.0\n'"
DUPLICATES = """sh -c 'bash send.sh db 7000 "read k" | grep -o "[0-9]*" | sort | uniq -d | sed "s/^/<b>twice /"'"""

SHORT = ("--faults=none", "--duration=2", "--clients=2")
SMOKE = (*SHORT, "--rate=5")


@pytest.fixture(autouse=True)
def script(tmp_path):
    (tmp_path / "send.sh").write_text(SEND)


def service(load=ADD, check=DUPLICATES, flaw="", more=""):
    return f'''
command = "{RUN} app {flaw}"
port = 8000
patience_s = 3
load = """{load} """
check = """{check} """
{more}
[tier.db]
command = "{RUN} db"
'''


def test_valid_verdict_says_what_was_not_checked(flags):
    record = run_harness(flags(service(), *SMOKE))
    assert record["verdict"] == "valid", record["reason"]
    assert "not checked: whether `load` changed any data" in record["reason"]
    assert "try-double-request" in [hint["code"] for hint in record["coded_hints"]]


@sampled("check_always")
@pytest.mark.parametrize("more", ["", "check_always = true"])
def test_violation_shows_its_output_and_the_faults(flags, tmp_path, more):
    # Drawn faults drop replies only briefly, and a busy machine may commit nothing in that time.
    fault = {"family": "client-link", "kind": "lose-replies", "target": "db", "duration_s": 2.5}
    (tmp_path / "faults.json").write_text(json.dumps([fault | {"start_s": start_s} for start_s in (0.3, 3.3)]))
    options = ["--duration=6", f"--schedule={tmp_path}/faults.json", *sized(["--fail-fast"], [])]
    arguments = flags(service(flaw="retries one-trip", more=more), *options)
    record = run_harness([flag for flag in arguments if flag != "--no-report"])
    assert record["anomaly"] == "failed-check", record["reason"]
    assert any("dropped" in fault for fault in record["active_faults"])
    page = Path(record["report"]).read_text()
    assert "&lt;b&gt;twice" in page
    assert "<b>twice" not in page


@sampled("without sending")
@pytest.mark.parametrize(("load", "error"), [("true", "without sending anything"), ("ls absent", "absent")])
def test_useless_load_is_unknown_although_the_check_has_traffic(flags, load, error):
    record = run_harness(flags(service(load, more="check_always = true"), *sized(SMOKE, ())))
    assert codes(record) == ["never-succeeded", "history-undecided"]
    assert error in record["reason"]


def test_tier_that_only_the_check_uses_is_idle(flags):
    text = service(check=DUPLICATES.replace(" db ", " other "), more=f'[tier.other]\ncommand = "{RUN} db"')
    record = run_harness(flags(text, *SMOKE), constants=IDLE_TIER)
    assert record["coded_doubts"] == [{"code": "tiers-unused", "tiers": ["other"]}]


def test_check_beside_a_model_has_its_own_verdict(flags):
    text = 'check = "head -n 1 $NODE_DIR/../db/rows"' + application(patience_s=USED_UP_PATIENCE_S)
    record = run_harness(flags(text, *SMOKE))
    assert (record["history_verdict"], record["anomaly"]) == ("valid", "failed-check")


@sampled("-invalid")
@pytest.mark.parametrize(
    ("option", "check", "verdict"),
    [
        ("", "bash send.sh $HOST $PORT check", "invalid"),
        ("repairs", "bash send.sh $HOST $PORT check", "valid"),
        ("repairs", "sh -c 'test $(bash send.sh $HOST $PORT count) -ge $(wc -l < done)'", "unknown"),
    ],
)
def test_check_judges_crash_images_unless_it_remembers_the_load(flags, tmp_path, option, check, verdict):
    (tmp_path / "done").touch()
    text = f"""
command = "{sys.executable} -I -S {Path(__file__).with_name("order_store.py")} {option}"
port = 8000
patience_s = 3
load = "sh -c 'bash send.sh $HOST $PORT order && echo >> done'"
check = "{check}"
"""
    record = run_harness(flags(text, "--nodes=1", "--faults=crash-images", "--duration=2"))
    assert record["verdict"] == verdict, record["reason"]
    if verdict == "invalid":
        (finding,) = record["crash_images"]["findings"]
        assert (finding["anomaly"], finding["next_call"]) == ("failed-check", "write items")
        assert "stdout: 1 without items" in finding["check_output"]
    if verdict == "unknown":
        assert codes(record) == ["images-undecided"]


@sampled("-invalid")
@pytest.mark.parametrize(("check_always", "verdict"), [("true", "invalid"), ("false", "valid")])
def test_rows_of_the_check_in_a_faulty_start_count_if_it_must_always_hold(flags, check_always, verdict):
    text = f"""
command = "{sys.executable} -I -S {Path(__file__).with_name("order_store.py")} trusts-stat"
port = 8000
patience_s = 10
load = "bash send.sh $HOST $PORT order"
check = "bash send.sh $HOST $PORT check"
check_always = {check_always}
"""
    record = run_harness(flags(text, "--faults=start-errors", "--nodes=1", "--duration=2"))
    assert record["verdict"] == verdict, record["reason"]
    assert ("only during that start" in record["reason"]) == (verdict == "invalid")


def shop(route="pay", flaw=""):
    return rf"""
command = "{sys.executable} -I -S {Path(__file__).with_name("card_shop.py")} {flaw}"
port = 8000
patience_s = 3
load = "bash send.sh $HOST $PORT 'POST /{route}/$UNIQUE HTTP/1.0\\r\\n\\r'"
check = "bash send.sh $HOST $PORT 'GET / HTTP/1.0\\r\\n\\r'"
"""


DOUBLING = ("--faults=double-request", "--nodes=1", "--duration=2", "--clients=4")


def test_doubled_request_finds_a_race_and_is_named(flags):
    record = run_harness(flags("check_always = true" + shop(flaw="racy"), *DOUBLING, "--fail-fast"))
    assert record["anomaly"] == "failed-check", record["reason"]
    hints = {hint["code"]: hint for hint in record["coded_hints"]}
    assert hints["doubling-suspected"]["requests"][0].split()[1] == record["check"]["stdout"][0]
    assert hints["faults-ended-early"]["planned"] == 1
    assert "two records for two requests" in " ".join(record["headline"])


@sampled("2")
@pytest.mark.parametrize("nodes", [1, 2])
def test_correct_shop_is_valid_with_doubled_requests(flags, nodes):
    record = run_harness(flags(shop(), *DOUBLING, f"--nodes={nodes}"))
    assert record["verdict"] == "valid", record["reason"]
    hints = {hint["code"]: hint for hint in record["coded_hints"]}
    assert sum(hints["requests-doubled"]["statuses"]["POST /pay/*"].values()) >= 10
    assert "try-double-request" not in hints


def test_load_that_is_not_http_cannot_be_doubled(flags):
    record = run_harness(flags(service(), *DOUBLING))
    assert (record["verdict"], codes(record)[0]) == ("unknown", "nothing-doubled")
    assert record["fault_outcomes"]["double-request"]["missed"] == 1 + RETRIES


def test_load_that_ignores_its_errors_is_unknown(flags):
    record = run_harness(flags(shop(route="typo"), *SMOKE))
    assert codes(record) == ["only-error-responses"]
    assert "with status 404" in record["reason"]


@sampled("check-then-pay")
@pytest.mark.parametrize(("bug", "verdict"), [("check-then-pay", "invalid"), ("", "valid")])
def test_example_shows_its_race_although_each_instance_has_its_own_data(flags, bug, verdict):
    if shutil.which("curl") is None:
        pytest.skip("this example needs curl (Debian: apt install curl)")
    example = Path(__file__).resolve().parents[4] / "docs/examples/applications/cards.toml"
    record = run_harness(flags("", f"--system={example}", "--faults=double-request", "--duration=2"), {"BUG": bug})
    assert record["verdict"] == verdict, record["reason"]

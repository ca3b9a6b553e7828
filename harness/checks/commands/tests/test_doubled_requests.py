"""What a verdict says about the copies of ``double-request``."""

from collections import Counter
from types import SimpleNamespace

import pytest

from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.commands.doubled_requests import DoubledRequests
from telegraft.harness.checks.request_copier import Copy, Route
from telegraft.harness.checks.tests.support import VALID, beside, check_of, merged, outcome, service
from telegraft.harness.report.tests.records import sentences
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result_keys import CheckOutcome


def check_with(tmp_path, *copies):
    check = check_of(DoubledRequests, system=service(tmp_path))
    routes = {"POST /signup": Route(), "POST /cards/*": Route(statuses=Counter(copy.status for copy in copies))}
    check.copier = SimpleNamespace(copies=copies, sent=len(copies), routes=routes, obstacle=lambda: "TLS")
    check.copier.missed_traffic = []
    check.copier.ignored_traffic = []
    return check


def hints_of(check, verdict):
    told = CheckOutcome(verdict=verdict, passed_ns=10, failed_ns=20, stdout=["paid twice|c17|2"])
    beside(check, CheckCommand).outcome = lambda findings: told
    return merged(check, VALID).hints


def copy(card, status="200", began_ns=15):
    return Copy("POST", f"/cards/{card}", status, began_ns, began_ns + 2)


@pytest.mark.parametrize(("copies", "expected"), [((), "unknown nothing-doubled"), ((copy(1),), "valid")])
def test_run_that_copied_nothing_is_unknown_once_it_has_tried(tmp_path, copies, expected):
    check = check_with(tmp_path, *copies)
    assert outcome(check, VALID) == "valid"
    check.run.recorder.ledger.start("double-request", "")
    assert outcome(check, VALID) == expected


def test_missed_traffic_is_a_doubt_and_ignored_traffic_is_only_named(tmp_path):
    check = check_with(tmp_path, copy(1))
    check.run.recorder.ledger.start("double-request", "")
    check.copier.ignored_traffic = ["WebSocket messages"]
    assert outcome(check, VALID) == "valid"
    assert merged(check, VALID).not_checked == ["copies of WebSocket messages"]

    check.copier.missed_traffic = ["HTTP/2"]
    assert outcome(check, VALID) == "unknown requests-not-copied"
    assert "HTTP/2" in sentences(merged(check, VALID).doubts)[0]


def test_valid_run_counts_the_copies_of_each_route(tmp_path):
    [counts] = hints_of(check_with(tmp_path, copy(1), copy(2, "409"), copy(3, "409")), "valid")
    assert counts.lines == ["POST /signup: none", "POST /cards/*: 3 (1 got 200, 2 got 409)"]
    assert counts.plus(counts).lines[1] == "POST /cards/*: 6 (2 got 200, 4 got 409)"


def test_violation_names_the_copies_since_the_last_pass_and_first_those_that_check_has_printed(tmp_path):
    copies = [
        copy("old", began_ns=5),
        copy("c17", began_ns=9),
        copy(2),
        copy(8),
        copy(9, "409"),
        copy("new", began_ns=21),
    ]
    suspicion, _ = hints_of(check_with(tmp_path, *copies), "invalid")
    assert [request.split()[1] for request in suspicion.requests] == ["/cards/c17", "/cards/2", "/cards/8", "/cards/9"]
    assert "may store two records for two requests" in suspicion.sentence(HARNESS_RUN)


def test_violation_before_the_first_copy_blames_none(tmp_path):
    assert [hint.code for hint in hints_of(check_with(tmp_path, copy(1, began_ns=21)), "invalid")] == [
        "requests-doubled"
    ]

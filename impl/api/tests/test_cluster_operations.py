"""The cluster endpoints: service calls, responses and rejections."""

import json

import pytest
from structlog.testing import capture_logs

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import CLUSTER, FakeCluster, FakeService
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft.messages import Member

CHANGE = {
    "expected_index": 5,
    "expected_term": 6,
    "members": [
        {"node_id": 3, "incarnation": "1", "peer": "", "url": ""},
        {"node_id": 2, "incarnation": str(2**62 + 1), "peer": "127.0.0.1:9102", "url": "http://127.0.0.1:8102"},
    ],
    "voters": [3, 2],
}


async def test_the_cluster_is_shown_whole_and_its_incarnations_as_strings():
    answer = await call(create_app(FakeService(), cluster=FakeCluster()), "GET", "/v1/cluster", user=None)
    assert answer.status == 200
    assert answer.json["configuration_index"] == CLUSTER.configuration_index
    assert answer.json["configuration_term"] == CLUSTER.configuration_term
    assert [member["incarnation"] for member in answer.json["members"]] == [str(2**62 + 1), "1"]
    assert [member["role"] for member in answer.json["members"]] == ["voter", "learner"]


async def test_comparison_with_a_diverged_member_has_the_verdict_different():
    answer = await call(create_app(FakeService(), cluster=FakeCluster()), "POST", "/v1/cluster/comparisons", user=None)
    members = {"1": "confirmed", "2": "confirmed", "3": "diverged"}
    assert (answer.status, answer.json) == (200, {"verdict": "different", "index": 12, "members": members})


async def test_a_change_is_passed_on_sorted():
    cluster = FakeCluster()
    body = json.dumps(CHANGE).encode()
    answer = await call(create_app(FakeService(), cluster=cluster), "POST", "/v1/cluster/changes", body, user=None)
    assert (answer.status, answer.json) == (200, {"configuration_index": 15})
    members = (Member(2, 2**62 + 1, "127.0.0.1:9102", "http://127.0.0.1:8102"), Member(3, 1, "", ""))
    assert cluster.asked == [(5, 6, members, (2, 3))]


@pytest.mark.parametrize(("field", "forced"), [({}, False), ({"force": False}, False), ({"force": True}, True)])
async def test_a_change_is_forced_only_on_request(field, forced):
    cluster = FakeCluster()
    body = json.dumps(CHANGE | field).encode()
    answer = await call(create_app(FakeService(), cluster=cluster), "POST", "/v1/cluster/changes", body, user=None)
    assert (answer.status, cluster.forced) == (200, forced)


@pytest.mark.parametrize(
    ("error", "status", "type_"),
    [
        (NotDone("configuration-changed", "words"), 409, "change-refused"),
        (NotDone("not-caught-up", "words"), 409, "change-refused"),
        (NotDone("no-quorum", "words"), 409, "change-refused"),
        (NotDone("no-leader", "words"), 503, "not-done"),
        (OutcomeUnknown("words"), 504, "outcome-unknown"),
    ],
)
async def test_failed_membership_change_maps_to_its_problem(error, status, type_):
    cluster = FakeCluster()
    cluster.error = error
    app = create_app(FakeService(), cluster=cluster)
    answer = await call(app, "POST", "/v1/cluster/changes", json.dumps(CHANGE).encode(), user=None)
    assert (answer.status, answer.json["type"]) == (status, f"urn:telegraft:problem:{type_}")


async def test_leadership_is_handed_over():
    cluster = FakeCluster()
    app = create_app(FakeService(), cluster=cluster)
    answer = await call(app, "POST", "/v1/cluster/transfer", b'{"target": 2}', user=None)
    assert (answer.status, answer.json, cluster.asked) == (200, {"target": 2}, [2])
    answer = await call(app, "POST", "/v1/cluster/transfer", b'{"target": -1}', user=None)
    assert answer.status == 422


@pytest.mark.parametrize("target", ["false", "true", '"0"', "0.0", "2.0", "null", "[2]", "1e0"])
async def test_transfer_target_must_be_an_integer(target):
    cluster = FakeCluster()
    body = b'{"target": %s}' % target.encode()
    answer = await call(create_app(FakeService(), cluster=cluster), "POST", "/v1/cluster/transfer", body, user=None)
    assert (answer.status, answer.json["errors"][0]["field"], cluster.asked) == (422, "target", [])


@pytest.mark.parametrize(
    "wrong",
    [
        {"expected_index": "5"},
        {"expected_index": 2**63},
        {"expected_term": True},
        {"expected_term": 2**63},
        {"voters": ["3", 2]},
        {"voters": [3.0, 2]},
        {"members": [{"node_id": "3", "incarnation": "1"}]},
        {"members": [{"node_id": 3, "incarnation": 1}]},
        {"members": [{"node_id": 3, "incarnation": "01"}]},
        {"members": [{"node_id": 3, "incarnation": "1", "url": "http://a\r\nX-Header: b"}]},
        {"members": [{"node_id": 3, "incarnation": "1", "peer": "\N{HOT BEVERAGE}:80"}]},
    ],
)
async def test_a_change_with_a_value_of_another_type_is_refused(wrong):
    cluster = FakeCluster()
    body = json.dumps(CHANGE | wrong).encode()
    answer = await call(create_app(FakeService(), cluster=cluster), "POST", "/v1/cluster/changes", body, user=None)
    assert (answer.status, answer.json["errors"][0]["field"].partition(".")[0]) == (422, next(iter(wrong)))
    assert "a-z" not in answer.json["detail"]  # that is what usernames are made of
    assert cluster.asked == []


async def test_a_snapshot_is_downloaded_complete():
    cluster = FakeCluster()
    app = create_app(FakeService(), cluster=cluster)
    answer = await call(app, "GET", "/v1/cluster/snapshot?fresh=true", user=None)
    assert (answer.status, answer.body, cluster.asked) == (200, cluster.content, [True])
    assert answer.headers["content-length"] == str(len(cluster.content))
    assert answer.headers["telegraft-snapshot-index"] == "12"
    answer = await call(app, "HEAD", "/v1/cluster/snapshot", user=None)
    assert (answer.status, answer.body) == (200, b"")


async def test_unavailable_snapshot_gets_a_problem():
    cluster = FakeCluster()
    cluster.error = NotDone("no-snapshot", "words")
    answer = await call(create_app(FakeService(), cluster=cluster), "GET", "/v1/cluster/snapshot", user=None)
    assert (answer.status, answer.json["reason"]) == (503, "no-snapshot")


async def test_snapshot_lost_during_download_truncates_the_response():
    cluster = FakeCluster()
    cluster.gone_at = 300_000
    with capture_logs() as logged:
        answer = await call(create_app(FakeService(), cluster=cluster), "GET", "/v1/cluster/snapshot", user=None)
    assert len(answer.body) < int(answer.headers["content-length"])
    assert [line["log_level"] for line in logged] == ["warning"]


async def test_snapshot_lost_before_its_first_byte_gets_503():
    cluster = FakeCluster()
    cluster.gone_at = 0
    answer = await call(create_app(FakeService(), cluster=cluster), "GET", "/v1/cluster/snapshot", user=None)
    assert (answer.status, answer.json["reason"]) == (503, "snapshot-gone")


async def test_metrics_are_text():
    answer = await call(create_app(FakeService(), metrics=lambda: b"telegraft_x 1\n"), "GET", "/metrics", user=None)
    assert (answer.status, answer.body) == (200, b"telegraft_x 1\n")


@pytest.mark.parametrize("path", ["/v1/cluster", "/v1/cluster/snapshot", "/metrics"])
async def test_service_without_a_cluster_reports_that(path):
    assert (await call(create_app(FakeService()), "GET", path, user=None)).status == 404

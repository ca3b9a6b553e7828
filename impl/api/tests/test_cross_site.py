"""Cross-site requests cannot make changes; all other clients can."""

import msgspec
import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import STATUS, FakeCluster, FakeService

HERE = "127.0.0.1:8102"
BY_NAME = "chat.example.org"


async def transfer(headers, cluster, allowed_origins=()):
    """A change that a simple request could carry out."""
    service = FakeService()
    service.current = msgspec.structs.replace(STATUS, peers={3: "http://node.example.org:8102"})
    headers = {"Host": HERE, "Content-Type": "text/plain"} | headers
    return await call(
        create_app(service, cluster=cluster, allowed_origins=allowed_origins),
        "POST",
        "/v1/cluster/transfer",
        b'{"target": 0}',
        user=None,
        headers=headers,
    )


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://elsewhere.example"},
        {"Origin": "https://elsewhere.example"},
        {"Origin": "http://127.0.0.1:3000"},  # another server on this machine
        {"Origin": "http://127.0.0.1"},
        {"Origin": "null"},  # a sandboxed frame, a file
        {"Origin": ""},
        {"Origin": f"http://{HERE}", "origin": "http://elsewhere.example", "Sec-Fetch-Site": "same-origin"},
        {"Origin": "http://[", "Host": "node:99999"},
        {"Origin": "http://[", "Host": "["},
        {"Origin": "http://127.0.0.1:x", "Host": "127.0.0.1:x"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site", "Origin": "http://localhost:3000", "Host": "localhost:8102"},
        {"Sec-Fetch-Site": "cross-site", "Origin": "http://localhost:3000", "Host": "localhost:3000"},
        {"Origin": "http://rebound.example:8102", "Host": "rebound.example:8102"},
        {"Origin": "http://rebound.example:8102", "Host": "rebound.example:8102", "Sec-Fetch-Site": "same-origin"},
    ],
)
async def test_a_page_of_another_site_changes_nothing(headers):
    cluster = FakeCluster()
    answer = await transfer(headers, cluster)
    assert (answer.status, answer.json["type"]) == (403, "urn:telegraft:problem:foreign-page")
    assert headers.get("Origin", "") in answer.json["detail"] or "origin" in headers
    assert answer.headers["x-request-id"]
    assert cluster.asked == []


@pytest.mark.parametrize(
    "headers",
    [
        {},  # curl, a program
        {"Content-Type": "application/x-www-form-urlencoded"},  # curl -d
        {"Host": BY_NAME},
        {"Origin": f"http://{HERE}"},
        {"Origin": "http://localhost:8102", "Host": "LOCALHOST:8102"},
        {"Origin": "http://[::1]:8102", "Host": "[::1]:8102"},
        {"Origin": "http://node-2", "Host": "node-2:80"},
        {"Origin": "http://server.local:8101", "Host": "server.local:8101"},
        {"Origin": "http://node.example.org:8102", "Host": "node.example.org:8102"},  # the URL of a member
        {"Origin": "http://node.example.org:8102", "Sec-Fetch-Site": "cross-site"},  # a page that a member serves
        {"Origin": f"https://{BY_NAME}", "Host": BY_NAME},
        {"Origin": f"https://{BY_NAME}", "Host": HERE, "Sec-Fetch-Site": "same-origin"},  # behind a proxy
        {"Origin": "null", "Sec-Fetch-Site": "same-origin"},  # a page that tells nobody where it is
        {"Origin": f"https://{BY_NAME}", "Host": f"{BY_NAME}:443"},
        {"Origin": "http://127.9.0.1", "Host": "127.9.0.1"},
        {"Origin": "http://[", "Host": "node:99999", "Sec-Fetch-Site": "same-origin"},
        {"Origin": "http://node:81", "Host": "node", "Sec-Fetch-Site": "none"},
        {"Sec-Fetch-Site": "none"},
        {"Sec-Fetch-Mode": "cors"},  # Node.js
    ],
)
async def test_programs_and_same_origin_pages_are_served(headers):
    cluster = FakeCluster()
    answer = await transfer(headers, cluster)
    assert (answer.status, cluster.asked) == (200, [0])


BEHIND_A_PROXY = [
    ({"Origin": "http://chat.corp"}, False),  # the proxy sends the address of the node as Host
    ({"Origin": "http://chat.corp", "Host": "chat.corp"}, False),  # a name that an unknown node could point to the node
    ({"Origin": "http://chat:8080", "Host": "chat"}, True),  # the proxy drops the port
    ({"Origin": "https://chat.corp"}, True),  # a browser without Sec-Fetch-Site
    ({"Origin": "https://app.corp", "Sec-Fetch-Site": "same-site"}, False),  # the proxy answers with CORS headers
]
"""Headers, and whether it is enough that the proxy passes ``Host`` on."""


@pytest.mark.parametrize(("headers", "is_host_enough"), BEHIND_A_PROXY)
async def test_a_refusal_names_the_remedy(headers, is_host_enough):
    answer = await transfer(headers, FakeCluster())
    assert answer.status == 403
    assert headers["Origin"] in answer.json["detail"]
    assert "add its origin to the node's option allowed_origins" in answer.json["detail"]
    assert ("forward the Host header" in answer.json["detail"]) is is_host_enough
    if is_host_enough:
        passed_on = headers | {"Host": headers["Origin"].partition("://")[2]}
        assert (await transfer(passed_on, FakeCluster())).status == 200


@pytest.mark.long
@pytest.mark.parametrize("headers", [headers for headers, _ in BEHIND_A_PROXY])
async def test_an_allowed_origin_may_write_and_no_other(headers):
    origin = headers["Origin"]
    assert (await transfer(headers, FakeCluster(), (origin, "http://more.corp"))).status == 200
    scheme, _, host = origin.partition("://")
    for other in (f"{scheme}://elsewhere.{host}", f"{origin}.example", f"{origin}1", f"x{origin}", "null", ""):
        assert (await transfer(headers | {"Origin": other}, FakeCluster(), (origin,))).status == 403
    assert (await transfer(headers | {"origin": "http://elsewhere.example"}, FakeCluster(), (origin,))).status == 403
    assert (await transfer({"Sec-Fetch-Site": "cross-site"}, FakeCluster(), (origin,))).status == 403


@pytest.mark.long
async def test_every_write_is_guarded_and_every_read_can_be_linked_to():
    service = FakeService()
    elsewhere = {"Host": HERE, "Origin": "http://elsewhere.example", "Sec-Fetch-Site": "cross-site"}
    for operation in OPERATIONS:
        if operation.method != "GET":
            path = operation.path.replace("{chat}", "9").replace("{txn_id:path}", "t")
            assert (await call(create_app(service), operation.method, path, b"{}", headers=elsewhere)).status == 403
    assert service.commands == []
    assert (await call(create_app(service), "GET", "/v1/status", headers=elsewhere)).status == 200
    cluster = FakeCluster()
    taken = await call(
        create_app(service, cluster=cluster), "GET", "/v1/cluster/snapshot?fresh=true", headers=elsewhere
    )
    assert (taken.status, cluster.asked) == (403, []), "a snapshot costs the disk of the node"


async def test_the_host_of_an_absolute_url_counts_and_not_the_header():
    headers = {"Host": "127.0.0.1:3000", "Origin": "http://127.0.0.1:3000"}
    app = create_app(FakeService())
    assert (await call(app, "PUT", f"http://{HERE}/v1/chats/9/members/me", headers=headers)).status == 403


MEMBERS = ("http://node.example.org:8102", STATUS.leader_url, "http://localhost:8103")
ELSEWHERE = ("http://node.example.org", "https://node.example.org:8102", "http://elsewhere.example:8102", "null", "")


@pytest.mark.parametrize(
    ("origins", "is_shared"),
    [
        *(({"Origin": origin}, True) for origin in MEMBERS),
        ({"Origin": STATUS.leader_url, "origin": "http://elsewhere.example"}, False),
        *(({"Origin": origin}, False) for origin in ELSEWHERE),
        ({"Origin": "http://allowed.example"}, False),
        ({"Origin": "http://node", "Host": "node"}, False),
        ({}, False),
    ],
)
async def test_only_a_page_of_a_member_may_read_responses(origins, is_shared):
    service = FakeService()
    service.current = msgspec.structs.replace(STATUS, peers={3: "http://node.example.org:8102"})
    app = create_app(service, allowed_origins=["http://allowed.example"])
    asking = origins | {"Access-Control-Request-Method": "PUT"}
    for method, path, headers, status in (
        ("GET", "/v1/chats/9", asking, 200),
        ("GET", "/v1/chats/9/export", asking, 200),
        ("GET", "/nowhere", asking, 404),
        ("OPTIONS", "/v1/chats/9", asking, 204 if is_shared else 405),
        ("OPTIONS", "/v1/chats/9", origins, 405),
    ):
        answer = await call(app, method, path, headers=headers)
        assert (answer.status, answer.headers["cache-control"]) == (status, "no-store")
        assert answer.headers.get("access-control-allow-origin") == (origins["Origin"] if is_shared else None)
        assert "Origin" in answer.headers["vary"] or not is_shared
        assert any(name.startswith("access-control") for name in answer.headers) == is_shared
        if status == 204:
            assert "PUT" in answer.headers["access-control-allow-methods"]
            assert "Authorization" in answer.headers["access-control-allow-headers"]


async def test_the_web_ui_may_call_every_member():
    answer = await call(create_app(FakeService()), "HEAD", "/")
    assert all(url in answer.headers["content-security-policy"] for url in STATUS.peers.values())

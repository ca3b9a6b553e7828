"""The web UI's static files are complete, self-contained and always revalidated."""

import json
import re
import struct

import msgspec
import pytest

from impl.api.app import create_app
from impl.api.tests.asgi import call
from impl.api.tests.fake_service import STATUS, FakeService
from impl.http.limits import PASSWORD_MIN_CHARACTERS
from impl.ui.web.static_files import assets

TEXTS = {name: asset.content.decode() for name, asset in assets().items() if not name.endswith(".png")}


PEERS = {3: "http://node.example.org:8103"}


async def get(path, peers=PEERS, **headers):
    service = FakeService()
    service.current = msgspec.structs.replace(STATUS, peers=peers)
    return await call(create_app(service), "GET", path, user=None, headers=headers)


async def test_the_content_security_policy_allows_only_the_cluster():
    answer = await get("/")
    assert (answer.status, answer.headers["content-type"]) == (200, "text/html; charset=utf-8")
    policy = dict(part.strip().split(" ", 1) for part in answer.headers["content-security-policy"].split(";"))
    assert policy["default-src"] == policy["base-uri"] == policy["frame-ancestors"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == policy["worker-src"] == policy["manifest-src"] == "'self'"
    assert (policy["require-trusted-types-for"], policy["trusted-types"]) == ("'script'", "service-worker")
    assert policy["img-src"] == "'self' blob:"
    known = ["http://127.0.0.1:8102", "http://127.0.0.1:8103", "http://node.example.org:8103"]
    assert policy["connect-src"].split() == ["'self'", *known, *(url.replace("http", "ws") for url in known)]


@pytest.mark.parametrize(
    ("url", "sources"),
    [
        ("http://[fd00::3]:9000", ["http://*:9000"]),
        ("http://[::ffff:10.0.0.3]:9000", ["http://*:9000"]),
        ("https://chat_node_3", ["https://*"]),
        ("https://a.node_3.Example.org:9000", ["https://*.example.org:9000"]),
        ("https://example.org.:9000/chat;sandbox", ["https://example.org.:9000"]),
        ("https://a;sandbox,b.example.org", ["https://*.example.org"]),
        ("https://example.org:port", []),
        ("data:", []),
    ],
)
async def test_the_policy_stays_valid_for_hosts_that_it_cannot_name(url, sources):
    policy = (await get("/", {3: url})).headers["content-security-policy"]
    sockets = [source.replace("http", "ws") for source in sources]
    allowed = re.search("connect-src 'self' (.*?);", policy)[1].split()
    assert [source for source in allowed if "127.0.0.1" not in source] == sources + sockets


@pytest.mark.long
async def test_a_file_is_sent_once_as_long_as_it_stays_the_same():
    app = create_app(FakeService())
    for name, asset in assets().items():
        answer = await call(app, "GET", f"/page/{name}", user=None)
        assert (answer.status, answer.body) == (200, asset.content), name
        assert (answer.headers["cache-control"], answer.headers["x-content-type-options"]) == ("no-cache", "nosniff")
        again = await call(app, "GET", f"/page/{name}", user=None, headers={"If-None-Match": answer.headers["etag"]})
        assert (again.status, again.body) == (304, b""), name


async def test_after_a_node_was_added_the_page_is_sent_again_with_its_new_policy():
    known = {"If-None-Match": (await get("/")).headers["etag"]}
    assert (await get("/", **known)).status == 304
    added = "http://node.example.org:8104"
    answer = await get("/", {**PEERS, 4: added}, **known)
    assert (answer.status, added in answer.headers["content-security-policy"]) == (200, True)


def test_every_asset_is_referenced_and_every_reference_exists():
    named = {name for text in TEXTS.values() for name in re.findall(r'(?:from "\./|"/page/)([^"]+)"', text)}
    assert named <= assets().keys()
    assert assets().keys() - named == {"index.html"}, "nothing is there for nobody"


def test_the_icons_have_the_sizes_that_the_manifest_states():
    for icon in json.loads(TEXTS["manifest.webmanifest"])["icons"]:
        width, height = struct.unpack_from(">II", assets()[icon["src"].removeprefix("/page/")].content, 16)
        assert f"{width}x{height}" == icon["sizes"]


def test_the_login_form_states_the_minimum_password_length():
    assert f"a password of {PASSWORD_MIN_CHARACTERS} characters or more" in TEXTS["credentials.js"]
    assert f"PASSWORD_MIN = {PASSWORD_MIN_CHARACTERS};" in TEXTS["credentials.js"]


def test_texts_never_become_markup():
    unsafe = re.compile(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(|new Function")
    scripts = [name for name in TEXTS if name.endswith(".js")]
    assert scripts
    assert [name for name in scripts if unsafe.search(TEXTS[name])] == []

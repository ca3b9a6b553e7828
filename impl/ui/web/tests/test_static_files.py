"""The web UI's static files are complete, self-contained and cached for good only under their hash."""

import gzip
import json
import re
import struct
from collections import Counter
from pathlib import Path

import msgspec
import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import STATUS, FakeService
from telegraft.impl.http.limits import PASSWORD_MIN_CHARACTERS
from telegraft.impl.ui.web import scripts
from telegraft.impl.ui.web.static_files import IMMUTABLE, MEDIA_TYPES, SERVICE_WORKER, assets, modules, served
from telegraft.impl.ui.web.tests.engine import Engine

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
    for name in assets():
        answer = await call(app, "GET", f"/page/{name}", user=None)
        assert (answer.status, answer.body) == (200, served(name).content), name
        assert (answer.headers["cache-control"], answer.headers["x-content-type-options"]) == ("no-cache", "nosniff")
        again = await call(app, "GET", f"/page/{name}", user=None, headers={"If-None-Match": answer.headers["etag"]})
        assert (again.status, again.body) == (304, b""), name


@pytest.mark.long
async def test_a_file_is_cached_for_good_only_under_its_own_hash():
    named = dict(re.findall(r'"(/page/[\w.]+)\?v=(\w+)"', (await get("/")).body.decode()))
    assert named.keys() >= {"/page/main.js", *(f"/page/{name}" for name in assets() if name.endswith(".css"))}
    for path, version in named.items():
        assert (await get(f"{path}?v={version}")).headers["cache-control"] == IMMUTABLE
        assert (await get(f"{path}?v={version}0")).headers["cache-control"] == "no-cache"

    for path, name in (("/", "index.html"), (f"/page/{SERVICE_WORKER}", SERVICE_WORKER)):
        assert (await get(f"{path}?v={served(name).version}")).headers["cache-control"] == "no-cache"


@pytest.mark.long
async def test_the_script_is_compressed_for_clients_that_accept_it():
    plain = await get("/page/main.js", **{"Accept-Encoding": "br, gzip; q=0.0"})
    packed = await get("/page/main.js", **{"Accept-Encoding": "br, GZIP;q=0.5"})
    assert (packed.headers["content-encoding"], packed.headers["vary"]) == ("gzip", "Accept-Encoding")
    assert gzip.decompress(packed.body) == plain.body
    assert packed.headers["etag"] != plain.headers["etag"]
    assert len(packed.body) < 175_000, "seven seconds at 200 kbit/s"


def test_asset_names_are_unique_across_folders():
    files = (Path(__file__).resolve().parents[1] / "assets").rglob("*")
    names = Counter(file.name for file in files if file.suffix in MEDIA_TYPES)
    names.update(["emoji_table.js", "versions.js"])  # generated
    assert names == dict.fromkeys(assets().keys() | modules().keys(), 1)


@pytest.mark.long
def test_the_joined_modules_compile_and_import_only_what_is_exported():
    Engine().call("""(script) => void new Function(`"use strict"; ${script}`)""", served("main.js").content.decode())
    for names, other in re.findall(r'import \{([^}]*)\} from "\S*/(\S+)"', "".join(modules().values())):
        exported = re.findall(r"^export (?:async )?\S+ (\w+)", modules()[other], re.MULTILINE)
        assert set(re.findall(r"\w+", names)) <= set(exported), other


def test_a_cycle_of_imports_is_refused():
    with pytest.raises(ValueError, match="cycle"):
        scripts.bundle({"a.js": 'import { b } from "./b.js";', "b.js": 'import { a } from "./a.js";'}, "a.js")


async def test_after_a_node_was_added_the_page_is_sent_again_with_its_new_policy():
    known = {"If-None-Match": (await get("/")).headers["etag"]}
    assert (await get("/", **known)).status == 304
    added = "http://node.example.org:8104"
    answer = await get("/", {**PEERS, 4: added}, **known)
    assert (answer.status, added in answer.headers["content-security-policy"]) == (200, True)


def test_every_asset_is_referenced_and_every_reference_exists():
    named = {name for text in TEXTS.values() for name in re.findall(r'(?:from "\.[\w./]*/|"/page/)([^"]+)"', text)}
    assert named <= assets().keys() | modules().keys()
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

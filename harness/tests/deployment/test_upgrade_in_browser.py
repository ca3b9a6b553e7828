"""The web UI behind a proxy that divides its requests between a node of the last release and one of this checkout."""

import json
import select
import socket
import socketserver
import threading
from contextlib import suppress
from itertools import cycle
from urllib.parse import urlsplit

import pytest
import trio

from telegraft.dev.browser.page_load import LAST_TEXT, prepare_chat
from telegraft.dev.browser.user import WAIT_MS
from telegraft.dev.compatibility.tests.last_release import install_or_skip
from telegraft.harness.bench.load.cluster import THIS_RELEASE, Deployment, deployed, set_program
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.impl.ui.web.scripts import MODULES
from telegraft.impl.ui.web.static_files import assets, served

pytestmark = pytest.mark.external

NEW = 1
OLD = 2
STYLES = [name for name in assets() if name.endswith(".css")]
IS_CURRENT = f"""(versions) => globalThis.{MODULES} && document.styleSheets.length === versions.length
  && versions.every((one) => getComputedStyle(document.documentElement).getPropertyValue(`--version-${{one}}`))"""


class Forwarder(socketserver.BaseRequestHandler):
    """Passes one request to the node that the server chooses for its path."""

    def handle(self):
        with suppress(OSError):
            if request := self.request.recv(65536):
                self.forward(request)

    def forward(self, request):
        path = urlsplit(request.split()[1].decode()).path
        self.server.paths.append(path)
        with socket.create_connection(("127.0.0.1", self.server.ports[self.server.choose(path)])) as node:
            node.sendall(request.replace(b"Connection: keep-alive", b"Connection: close"))
            other = {node: self.request, self.request: node}
            while True:
                source = select.select(other, [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                other[source].sendall(data)


@pytest.fixture(scope="module")
def proxy(tmp_path_factory):
    program = install_or_skip(tmp_path_factory.mktemp("release"))
    with (
        deployed(Deployment(2, None, ["env", "-u", "PYTHONPATH", str(program)])) as cluster,
        socketserver.ThreadingTCPServer(("127.0.0.1", 0), Forwarder) as server,
    ):
        trio.run(cluster.nodes[NEW].stop)
        set_program(cluster.nodes[NEW], THIS_RELEASE)
        trio.run(cluster.start)

        urls = cluster.client_urls()
        server.session, chat_id = prepare_chat(urls[NEW])
        server.url = f"http://127.0.0.1:{server.server_address[1]}/#{chat_id}"
        server.ports = {node_id: urlsplit(url).port for node_id, url in urls.items()}
        server.paths = []
        server.daemon_threads = True
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def browser(proxy):
    with chromium() as browser:
        yield browser


@pytest.fixture
def page(browser, proxy):
    page = browser.new_page()
    page.set_default_timeout(WAIT_MS)
    page.add_init_script(f"localStorage.setItem('telegraft.session', JSON.stringify({json.dumps(proxy.session)}))")
    proxy.paths.clear()
    yield page
    page.close()


def wait_for_this_release(page):
    page.wait_for_selector(f".messages >> text={LAST_TEXT}")
    page.wait_for_function(IS_CURRENT, arg=[served(name).version for name in STYLES])


@pytest.mark.parametrize("endings", [("/",), ("main.js",), ("/", "main.js"), (".css",), ("/", ".css")], ids=" ".join)
def test_page_recovers_from_files_of_the_last_release(proxy, page, endings):
    proxy.choose = lambda path: OLD if path.endswith(endings) and proxy.paths.count(path) <= 2 else NEW
    page.goto(proxy.url, wait_until="commit")
    wait_for_this_release(page)


@pytest.mark.parametrize("turns", [(OLD,), (OLD, OLD, NEW), (NEW, OLD)], ids=str)
def test_reload_after_the_upgrade_brings_files_that_are_then_kept(proxy, page, turns):
    nodes = cycle(turns)
    proxy.choose = lambda _: next(nodes)
    page.goto(proxy.url, wait_until="commit")
    page.wait_for_selector(f".messages >> text={LAST_TEXT}")

    proxy.choose = lambda _: NEW
    for _ in range(2):
        proxy.paths.clear()
        page.reload()
        wait_for_this_release(page)
    assert [path for path in proxy.paths if path.endswith(("main.js", ".css"))] == []


def test_open_tab_offers_a_reload_for_another_version(proxy, page):
    proxy.choose = lambda _: NEW
    page.goto(proxy.url)
    wait_for_this_release(page)
    become_visible = "document.dispatchEvent(new Event('visibilitychange'))"
    offer = page.get_by_text("Telegraft was updated")

    for _ in range(2):  # the first check has ended before the second does
        with page.expect_request_finished(lambda request: request.url.endswith("/")):
            page.evaluate(become_visible)
    assert offer.count() == 0

    later = served("index.html").content.decode().replace(served("main.js").version, "later")
    page.route(lambda url: url.endswith("/"), lambda route: route.fulfill(body=later))
    page.evaluate(become_visible)
    offer.wait_for()

"""The web UI in Chromium: behind nginx, and at node URLs that a content security policy cannot name."""

import pytest

from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes, nginx

pytestmark = pytest.mark.external

SEND_OVER_SOCKET = """() => new Promise((resolve, reject) => {
  const { token } = JSON.parse(localStorage.getItem("telegraft.session"));
  const socket = new WebSocket(`wss://${location.host}/v1/socket`, ["telegraft", `telegraft.bearer.${token}`]);
  const message = { chat_id: location.hash.match(/[0-9]+/)[0], txn_id: "t", text: "over a socket" };
  socket.onopen = () => socket.send(JSON.stringify({ messages: [message] }));
  socket.onmessage = () => resolve([socket.protocol, token]);
  socket.onerror = () => reject(new Error("the handshake failed"));
})"""


@pytest.fixture
def page():
    """A browser tab that records its requests' URLs, and the console's complaints about the policy."""
    with chromium() as browser:
        page = browser.new_page(ignore_https_errors=True)
        page.urls, page.violations = [], []
        page.on("request", lambda request: page.urls.append(request.url))
        page.on("console", lambda line: "Content Security Policy" in line.text and page.violations.append(line.text))
        yield page


def register_and_create_chat(page):
    page.fill("input[name=username]", "ann")
    page.fill("input[name=password]", "kq7 zebra wolke 91")
    page.click("text=Create an account")
    page.click("[aria-label='New chat']")
    page.fill("dialog input >> nth=0", "tea")
    page.click("dialog button[value=yes]")
    page.wait_for_selector("textarea")


def wait_for_message(page, text):
    page.wait_for_selector(f".messages > div:not(.waiting) >> text={text}")


def send(page, text):
    page.fill("textarea", text)
    page.keyboard.press("Enter")
    wait_for_message(page, text)


@pytest.mark.parametrize("https", [False, True])
def test_web_ui_behind_a_proxy_stays_there_and_opens_a_websocket(https, page, tmp_path):
    statuses = [502, 503, 504]

    def fail_at_first(route):
        return route.fulfill(status=statuses.pop(), body="<html>") if statuses else route.continue_()

    with Nodes(tmp_path, https=https).run() as nodes, nginx(tmp_path, nodes.addresses, nodes.ca) as proxy:
        nodes.open_registration()
        page.route("**/v1/sessions", fail_at_first)
        with page.expect_response("**/v1/status"):
            page.goto(proxy.url)
        register_and_create_chat(page)
        protocol, token = page.evaluate(SEND_OVER_SOCKET)
        wait_for_message(page, "over a socket")
        nodes.kill(0)
        send(page, "after a crash")
    assert (protocol, statuses, page.violations) == ("telegraft", [], [])
    assert [url for url in page.urls if not url.startswith(f"{proxy.url}/")] == []
    assert token not in (tmp_path / "access.log").read_text() + (tmp_path / "error.log").read_text()


@pytest.mark.parametrize(("host", "name"), [("[::1]", None), ("127.0.0.1", "chat_node.localhost")])
def test_web_ui_fails_over_between_nodes_with_unusual_hosts(host, name, page, tmp_path):
    with Nodes(tmp_path, host=host, name=name).run() as nodes:
        nodes.open_registration()
        page.goto(nodes.urls[0])
        register_and_create_chat(page)
        nodes.kill(0)
        send(page, "after a crash")
    assert page.violations == []


@pytest.mark.parametrize("width", [390, 1400])
def test_unreachable_node_is_shown_in_the_error_color(width, page, tmp_path):
    page.set_viewport_size({"width": width, "height": 700})
    with Nodes(tmp_path, https=False).run() as nodes, nginx(tmp_path, nodes.addresses, nodes.ca) as proxy:
        nodes.kill(0)
        page.goto(f"{proxy.url}/#nodes")
        page.wait_for_selector("tr.gone td[data-head=Health] >> text=unreachable")
        name, health = page.evaluate("""() => ["th", "td[data-head=Health]"].map(
          (cell) => getComputedStyle(document.querySelector(`tr.gone ${cell}`)).color
        )""")
    assert health == name

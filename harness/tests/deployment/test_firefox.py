"""A short session of the web UI in Firefox, through WebDriver: Playwright drives only its own build of Firefox."""

from pathlib import Path

import httpx2
import pytest

from telegraft.dev.browser.user import WAIT_MS
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.nginx import is_listening, running, wait_until
from telegraft.harness.tests.deployment.programs import program
from telegraft.harness.tests.deployment.single_node import single_node

pytestmark = pytest.mark.external

ENTER = "\ue007"
OFFLINE = {"network.dns.disabled": True, "network.proxy.type": 0}  # so that it does not contact its vendor's services


class Firefox:
    def __init__(self, http, binary):
        self._http = http
        self._path = "/session"
        options = {"binary": str(binary), "args": ["-headless"], "prefs": OFFLINE}
        wanted = {"moz:firefoxOptions": options, "timeouts": {"implicit": WAIT_MS}}
        self._path += "/" + self.call("", capabilities={"alwaysMatch": wanted})["sessionId"]

    def call(self, path, **body):
        response = self._http.post(self._path + path, json=body)
        assert response.is_success, response.text
        return response.json()["value"]

    def wait_for(self, xpath):
        (element,) = self.call("/element", using="xpath", value=xpath).values()
        return element

    def type(self, xpath, text):
        self.call(f"/element/{self.wait_for(xpath)}/value", text=text)

    def quit(self):
        self._http.delete(self._path)


@pytest.fixture
def firefox(tmp_path):
    launcher = Path(program("firefox")).resolve()
    binary = launcher.with_name("FirefoxApp") / "firefox"  # conda-forge's, since the driver refuses a launcher
    port, socket_port = free_ports(2)
    driver = [program("geckodriver"), f"--port={port}", f"--websocket-port={socket_port}"]
    with (
        running(driver, tmp_path / "driver.log"),
        httpx2.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=2 * WAIT_MS / 1000) as http,
    ):
        wait_until(lambda: is_listening(port))
        browser = Firefox(http, binary if binary.exists() else launcher)
        yield browser
        browser.quit()


def test_user_logs_in_writes_receives_and_reloads(firefox, tmp_path):
    with single_node(tmp_path) as node:
        node.open_registration()
        bob = node.new_account()["token"]
        node.call(None, "POST", "/users", username="ann", password="a password for Firefox")
        chat = node.call(bob, "POST", "/chats", name="tea")["chat_id"]

        firefox.call("/url", url=f"{node.url}/#{chat}")
        firefox.type("//input[@name='username']", "ann")
        firefox.type("//input[@name='password']", f"a password for Firefox{ENTER}")
        firefox.type("//textarea", f"Is it ready?{ENTER}")
        wait_until(lambda: node.call(bob, "GET", f"/chats/{chat}/timeline")["items"][-1]["text"] == "Is it ready?")

        node.call(bob, "PUT", f"/chats/{chat}/messages/reply", text="It is **hot**.")
        firefox.wait_for("//strong[.='hot']")
        firefox.call("/refresh")
        firefox.wait_for("//strong[.='hot']")

        script = "return navigator.serviceWorker.ready.then(({ active }) => active.scriptURL)"
        assert firefox.call("/execute/sync", script=script, args=[]) == f"{node.url}/page/service_worker.js"

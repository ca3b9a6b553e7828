"""A real node's push reaches the real service worker in Chromium, while the web UI is closed.

The test is the push service. It replaces ``PushManager``, so the browser contacts none, receives and decrypts the
node's request on loopback, and delivers it through the DevTools protocol.
"""

import json
import os
import queue
import threading
from base64 import urlsafe_b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer

import http_ece
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from telegraft.dev.browser.user import WAIT_MS
from telegraft.harness.tests.deployment.chromium import chromium_with_profile
from telegraft.harness.tests.deployment.nginx import wait_until
from telegraft.harness.tests.deployment.single_node import single_node
from telegraft.impl.cli.push_key import create_key

pytestmark = pytest.mark.external

PUSH_MANAGER = """((subscription) => {
  const current = () => localStorage.subscribed && {
    options: { applicationServerKey: Uint8Array.from(JSON.parse(localStorage.subscribed)).buffer },
    toJSON: () => ({ ...subscription, endpoint: localStorage.endpoint ?? subscription.endpoint }),
    unsubscribe: async () => delete localStorage.subscribed,
  };
  if (!window.PushManager) return;
  PushManager.prototype.getSubscription = async () => current() ?? null;
  PushManager.prototype.subscribe = async ({ applicationServerKey }) => {
    localStorage.subscribed = JSON.stringify([...applicationServerKey]);
    return current();
  };
})(%s)"""
SHOWN = """async () => (await (await navigator.serviceWorker.ready).getNotifications())
  .map(({ tag, title, body, silent, renotify }) => [tag, title, body, renotify && !silent ? "alert" : "silent"])"""
CLICK = """(data) => new Promise((waitUntil) => {
  dispatchEvent(Object.assign(new Event("notificationclick"), { notification: { data, close() {} }, waitUntil }));
}).catch(() => {})"""  # only a real click may also focus the window
IDLE_PATH = "/page/style.css"  # has the origin of the web UI, but runs none of its code


class PushHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.bodies.put(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(201)
        self.send_header("Content-Length", "0")
        self.end_headers()


class PushService(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), PushHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.bodies = queue.Queue()
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._auth = os.urandom(16)

    def subscription(self):
        point = self._key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        keys = {"p256dh": point, "auth": self._auth}
        encoded = {name: urlsafe_b64encode(key).decode().rstrip("=") for name, key in keys.items()}
        return {"endpoint": f"{self.url}/push", "expirationTime": None, "keys": encoded}

    def next_push(self):
        body = self.bodies.get(timeout=WAIT_MS / 1000)
        return http_ece.decrypt(body, private_key=self._key, auth_secret=self._auth).decode()


class Device:
    """A logged-in browser profile, whose user has a chat with a webhook."""

    def __init__(self, context, node):
        self.context = context
        self.node = node
        self.session = node.new_account()
        token = self.session["token"]
        self.chat = node.call(token, "POST", "/chats", name="operations")["chat_id"]
        self._webhook = node.call(token, "POST", "/tokens", label="monitor", scope="webhook", chat_id=self.chat)

        self.observer = context.pages[0]
        self.observer.goto(node.url + IDLE_PATH)
        self.observer.evaluate("(session) => (localStorage['telegraft.session'] = session)", json.dumps(self.session))
        self._registrations = []
        self.devtools = context.new_cdp_session(self.observer)
        self.devtools.on("ServiceWorker.workerRegistrationUpdated", self._note_registrations)
        self.devtools.send("ServiceWorker.enable")

        self._events = []
        self.devtools.on("BackgroundService.backgroundServiceEventReceived", self._note_event)
        self.devtools.send("BackgroundService.setRecording", {"service": "notifications", "shouldRecord": True})
        self.devtools.send("BackgroundService.startObserving", {"service": "notifications"})

    def _note_event(self, event):
        self._events.append(event["backgroundServiceEvent"]["eventName"])

    def _note_registrations(self, event):
        self._registrations += [one for one in event["registrations"] if one["scopeURL"] == f"{self.node.url}/"]

    def open(self):
        page = self.context.new_page()
        page.goto(self.node.url)
        page.wait_for_selector("nav[aria-label=Chats] a")
        return page

    def post(self, text):
        assert self.context.request.post(
            f"{self.node.url}/v1/webhooks/{self._webhook['token']}", data={"text": text}
        ).ok

    def deliver(self, data):
        target = {"origin": self.node.url, "registrationId": self._registrations[0]["registrationId"]}
        self.devtools.send("ServiceWorker.deliverPushMessage", {**target, "data": data})

    def shows(self, body, sound):
        assert self.next_shown() == [[self.chat, "monitor (bot) in operations", body, sound]]

    def next_shown(self):
        """Wait for a notification, and return all. Polling their list could make Chromium lose one that is underway."""

        def is_displayed():
            self.observer.evaluate("0")  # lets Playwright dispatch events
            return "Notification displayed" in self._events

        wait_until(is_displayed)
        self._events.remove("Notification displayed")
        return self.shown()

    def shown(self):
        return self.observer.evaluate(SHOWN)

    def dismiss(self):
        self.observer.evaluate(
            "async () => (await (await navigator.serviceWorker.ready).getNotifications()).forEach((one) => one.close())"
        )
        wait_until(lambda: not self.shown())

    def is_subscribed(self):
        return self.observer.evaluate("'subscribed' in localStorage")


@pytest.fixture
def service():
    with PushService() as service:
        threading.Thread(target=service.serve_forever, daemon=True).start()
        yield service
        service.shutdown()


@pytest.fixture
def device(service, tmp_path):
    create_key(tmp_path / "push.pem")
    options = {"push_key_file": "push.pem", "push_contact": "mailto:ops@example.org", "push_hosts": [service.url]}
    with (
        # A private window cannot install an app.
        chromium_with_profile(tmp_path / "profile", permissions=["notifications"]) as context,
        single_node(tmp_path, **options) as node,
    ):
        node.open_registration()
        context.set_default_timeout(WAIT_MS)
        context.add_init_script(PUSH_MANAGER % json.dumps(service.subscription()))
        yield Device(context, node)


def test_an_installable_app_shows_every_push_and_alerts_once_per_message(device, service):
    subscribe(device)
    push_while_closed(device, service)
    push_malformed(device)
    page = device.open()
    push_while_open(device, service)
    change_settings(device, page)

    device.node.call(device.session["token"], "DELETE", f"/sessions/{device.session['session_id']}")
    page.get_by_text("Your session has ended.").wait_for()
    wait_until(lambda: not device.is_subscribed() and not device.shown())


def subscribe(device):
    with device.context.expect_event("response", lambda response: response.url.endswith("/push/subscription")) as put:
        page = device.open()
    assert put.value.ok
    devtools = device.context.new_cdp_session(page)
    assert devtools.send("Page.getAppManifest")["errors"] == []
    assert devtools.send("Page.getInstallabilityErrors") == {"installabilityErrors": []}
    assert page.evaluate("caches.keys()") == []

    device.context.service_workers[0].evaluate(CLICK, {"chat_id": device.chat, "seq": 1})
    page.wait_for_url(f"**/#{device.chat}/1")
    page.close()


def push_while_closed(device, service):
    device.post("@all the **disk** is full")
    first = service.next_push()
    assert device.shown() == []
    device.deliver(first)
    device.shows("@all the disk is full", "alert")

    device.dismiss()
    device.devtools.send("ServiceWorker.stopAllWorkers")
    device.deliver(first)
    device.shows("@all the disk is full", "silent")

    device.post("@all the shop is down")
    device.deliver(service.next_push())
    device.shows("@all the shop is down", "alert")
    device.deliver(first)
    device.shows("@all the shop is down", "silent")
    device.dismiss()


def push_malformed(device):
    for data in ("", "{", "null", '"text"', '{"chat_id": [], "message_id": "x", "title": {}, "body": ""}'):
        device.deliver(data)
        assert device.next_shown() == [["telegraft", "Telegraft", "You have a new message.", "alert"]], data
        device.dismiss()


def push_while_open(device, service):
    device.post("@all it is back")
    device.shows("@all it is back", "alert")
    device.deliver(service.next_push())
    device.shows("@all it is back", "silent")


def change_settings(device, page):
    page.click("button.me")
    page.get_by_role("button", name="Notifications", exact=True).click()
    page.get_by_text("This device is notified while Telegraft is closed").wait_for()
    page.get_by_text("Turn off for this device").click()
    page.get_by_text("You have turned that off here.").wait_for()
    assert not device.is_subscribed()

    page.evaluate("localStorage.endpoint = `${location.origin}/push`")  # not in ``push_hosts``
    page.get_by_text("Turn on for this device").click()
    page.get_by_text("does not accept this browser's push service").wait_for()
    assert device.is_subscribed()

"""The browser's push subscription follows the session, the permission and the node's key."""

import json

import pytest

from telegraft.impl.ui.web.tests.engine import Engine

BROWSER = """() => {
  const subscription = () => {
    const { endpoint, key } = JSON.parse(localStorage.getItem("browser")) ?? {};
    const unsubscribe = async () => localStorage.removeItem("browser");
    return endpoint && { options: { applicationServerKey: key }, toJSON: () => ({ endpoint }), unsubscribe };
  };
  globalThis.pushManager = {
    getSubscription: async () => subscription(),
    async subscribe({ applicationServerKey: key }) {
      if (subscription()) throw new Error("already subscribed");
      localStorage.setItem("browser", JSON.stringify({ endpoint: String(random()), key: [...key] }));
      return subscription();
    },
  };
  const ready = Promise.resolve({ active: true, pushManager });
  const serviceWorker = { ready, register: () => ready, getRegistration: () => ready };
  globalThis.navigator = { serviceWorker, locks: { request: (name, hold) => hold() } };
  Object.assign(globalThis, { PushManager: {}, Notification: { permission: "granted" }, atob: (text) => text });
}"""
OPEN = """(session_id) => {
  globalThis.isCurrent = true;
  globalThis.device = new push.Push(new cluster.Cluster("http://a"), { session_id }, () => isCurrent);
}"""


class Device:
    """A browser, and the node that it talks to."""

    def __init__(self):
        self.storage = {}
        self.key = "first"
        self.put_status = 200
        self.writes = []
        self.known_endpoint = None
        self.open_tab()

    def open_tab(self, session_id="1"):
        self.tab = Engine("push.js", answer=self._answer, storage=self.storage)
        self.tab.call(BROWSER)
        self.tab.call(OPEN, session_id)

    def _answer(self, request):
        if request["method"] == "GET":
            return {"status": 200, "content": {"server_key": self.key}}
        self.writes.append(request["method"])
        if self.put_status == 200:
            self.known_endpoint = json.loads(request["body"] or "{}").get("endpoint")
        return {"status": self.put_status, "content": {}}

    def state(self, expression="device.update()"):
        self.tab.call(f"() => {{ globalThis.state = null; ({expression}).then((result) => (state = result)) }}")
        self.tab.run(30_000)
        return self.tab.call("() => state")

    @property
    def endpoint(self):
        return json.loads(self.storage.get("browser", "{}")).get("endpoint")


@pytest.fixture
def device():
    return Device()


@pytest.mark.parametrize(("status", "state"), [(200, "on"), (422, "refused")])
def test_a_second_tab_knows_the_state_without_a_write(device, status, state):
    device.put_status = status
    assert device.state() == state
    device.open_tab()
    assert (device.state(), device.writes) == (state, ["PUT"])


@pytest.mark.parametrize("change", ["login", "key", "subscription"])
def test_a_change_gives_the_node_a_new_subscription(device, change):
    device.state()
    before = device.endpoint
    if change == "login":
        device.open_tab("2")
    elif change == "key":
        device.key = "second"
    else:
        del device.storage["browser"]
    assert device.state() == "on"
    assert device.known_endpoint == device.endpoint != before


@pytest.mark.parametrize("renewal", ["device.resend()", "Date.now = () => 2 * 86_400_000, device.update()"])
def test_a_subscription_that_the_node_has_dropped_is_sent_again(device, renewal):
    device.state()
    device.known_endpoint = None
    assert (device.state(renewal), device.known_endpoint) == ("on", device.endpoint)


def test_push_that_is_turned_off_stays_off_after_a_login(device):
    device.state()
    assert device.state("device.setWanted(false)") == "turned-off"
    device.open_tab("2")
    assert (device.state(), device.endpoint, device.writes) == ("turned-off", None, ["PUT", "DELETE"])
    assert device.state("device.setWanted(true)") == "on"


def test_the_tab_of_an_earlier_login_leaves_the_subscription_alone(device):
    device.state()
    device.open_tab("0")
    assert device.state("isCurrent = false, device.update()") == "other-session"
    assert (device.known_endpoint, device.writes) == (device.endpoint, ["PUT"])


def test_a_subscription_during_an_outage_is_retried(device):
    device.put_status = 503
    assert device.state() == "no-response"
    device.put_status = 200
    device.tab.run(120_000)
    assert device.known_endpoint == device.endpoint


@pytest.mark.parametrize(
    ("condition", "state"),
    [
        ("globalThis.isSecureContext = false", "needs-https"),
        ("PushManager = undefined", "unsupported"),
        ("PushManager = undefined, navigator.standalone = false", "needs-installing"),
        ("Notification.permission = 'default'", "needs-permission"),
        ("pushManager.subscribe = () => Promise.reject()", "browser-failed"),
        ("pushManager.subscribe = () => new Promise(() => {})", "browser-failed"),
    ],
)
def test_a_browser_that_cannot_subscribe_reports_why(device, condition, state):
    assert (device.state(f"{condition}, device.update()"), device.writes) == (state, [])


def test_without_a_key_the_browser_does_not_contact_its_push_service(device):
    device.key = None
    assert (device.state(), device.endpoint) == ("not-offered", None)

"""What Chromium cannot test: a click on a notification, the app's icon, and a browser that ignores tags."""

import pytest

from telegraft.impl.ui.web.static_files import SERVICE_WORKER, served
from telegraft.impl.ui.web.tests.engine import Engine

CLICK = """(script, paths, data) => {
  const listeners = {};
  const note = async (text) => done.push(text);
  const windows = paths.map((url, at) => ({
    url,
    focus: () => note(`focus ${at}`),
    postMessage: ({ fragment }) => note(fragment),
  }));
  globalThis.done = [];
  globalThis.URL = class { constructor(path) { this.pathname = path; } };
  globalThis.self = {
    addEventListener: (name, listener) => (listeners[name] = listener),
    clients: { matchAll: async () => windows, openWindow: (url) => note(`open ${url}`) },
  };
  eval(script); // as a classic script
  listeners.notificationclick({ notification: { data, close: () => note("close") }, waitUntil() {} });
}"""
PUSH_TO_SAFARI = """(script, pushes) => {
  const listeners = {};
  const stored = new Map();
  const later = (target, event, ms) => (setTimeout(() => target[event](), ms), target);
  const store = {
    get: (key) => later({ result: stored.get(key) }, "onsuccess", 0),
    put: (value, key) => stored.set(key, value),
  };
  const database = { transaction: () => later({ objectStore: () => store }, "oncomplete", 5), close() {} };
  const registration = {
    showNotification: async (_, options) => shown.add({ ...options, close() { shown.delete(this); } }),
    getNotifications: async ({ tag }) => [...shown].filter((one) => one.tag === tag),
  };
  globalThis.shown = new Set();
  globalThis.indexedDB = { open: () => later({ result: database }, "onsuccess", 0) };
  globalThis.navigator = { setAppBadge: async (count) => (globalThis.badge = count) };
  globalThis.self = { registration, addEventListener: (name, listener) => (listeners[name] = listener) };
  eval(script);
  for (const [chat_id, message_id, count] of pushes) {
    const address = chat_id.invited_to ? chat_id : { chat_id };
    listeners.push({ data: { json: () => ({ ...address, message_id, count }) }, waitUntil() {} });
  }
}"""


@pytest.mark.parametrize(
    ("windows", "data", "expected"),
    [
        ([], {"chat_id": "5", "seq": 3}, ["open /#5/3"]),
        ([], {"chat_id": "5", "seq": 3, "kind": "invitation"}, ["open /#"]),
        ([], {"chat_id": "5"}, ["open /#5"]),
        ([], {"chat_id": "/example.org", "seq": 3}, ["open /"]),
        (["/v1/status", "/", "/"], {"chat_id": "5", "seq": 3}, ["#5/3", "focus 1"]),
        (["/"], None, ["focus 0"]),
    ],
)
def test_a_click_uses_an_open_window_or_opens_one(windows, data, expected):
    worker = Engine()
    worker.call(CLICK, served(SERVICE_WORKER).content.decode(), windows, data)
    worker.run(0)
    assert worker.call("() => done") == ["close", *expected]


def test_each_chat_keeps_its_newest_push_and_the_icon_counts_all_chats():
    pushes = [("5", "1", 1), ("5", "2", 2), ("6", "4", 5), ("6", "3", 4)]
    worker = Engine()
    worker.call(PUSH_TO_SAFARI, served(SERVICE_WORKER).content.decode(), pushes)
    worker.run(1000)
    assert worker.call("() => [[...shown].map(({ data }) => data.message_id), badge]") == [["2", "4"], 7]


def test_an_invitation_is_shown_under_the_tag_of_its_chat():
    worker = Engine()
    worker.call(PUSH_TO_SAFARI, served(SERVICE_WORKER).content.decode(), [[{"invited_to": "5"}, "1", 1]])
    worker.run(1000)
    assert worker.call("() => [...shown].map(({ tag }) => tag)") == ["5"]

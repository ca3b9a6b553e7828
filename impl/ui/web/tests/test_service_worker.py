"""A click on a notification leads to its message. No browser lets a test click one; pushes are tested in Chromium."""

import pytest

from impl.ui.web.static_files import SERVICE_WORKER, served
from impl.ui.web.tests.engine import Engine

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


@pytest.mark.parametrize(
    ("windows", "data", "expected"),
    [
        ([], {"chat_id": "5", "seq": 3}, ["open /#5/3"]),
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

"""A user of the web UI in Chromium, for tests. The window records every error, and any text meant for programmers."""

import json
import re
from pathlib import Path
from typing import Any

SIZES = {"phone": {"width": 390, "height": 800}, "desk": {"width": 1400, "height": 900}}
WAIT_MS = 60_000

OFFLINE_FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-sandbox",
]
"""For a Chromium that does not contact its vendor's services."""

FAILED_REQUEST = re.compile(
    r"Failed to load resource: (net::|the server responded with a status of (4..|50[34]))"
    r"|WebSocket connection to .* failed"
)
"""Chromium logs each request that is rejected or meets a dead node. The web UI handles those."""

REPORT_API_TEXT = r"""new MutationObserver(() => {
  const pattern = /\/v1\/|urn:|\b(GET|PUT|POST|DELETE|undefined|null|false|NaN)\b|\[object |[a-z]_id\b|\d{12}/;
  const walker = document.createTreeWalker(document, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const { data, parentElement } = walker.currentNode;
    const isMeantForPrograms = parentElement.closest(".copyable");
    if (pattern.test(data) && !isMeantForPrograms) console.error(`API text: ${data}`);
  }
}).observe(document, { subtree: true, childList: true, characterData: true })"""

RECORD_NOTIFICATIONS = """function recordNotification(title, options) {
  (window.notified ??= []).push(`${title}: ${options.body}`);
  dispatchEvent(new CustomEvent("notified", { detail: { title, ...options } }));
}
window.Notification = class extends Notification {
  constructor(title, options) {
    super(title, options);
    recordNotification(title, options);
  }
};
if (window.ServiceWorkerRegistration) {
  const { showNotification } = ServiceWorkerRegistration.prototype;
  ServiceWorkerRegistration.prototype.showNotification = async function (title, options) {
    await showNotification.call(this, title, options);
    recordNotification(title, options);
  };
}"""

FIND_OVERFLOW = """() => [document.documentElement, ...document.querySelectorAll("dialog[open], dialog[open] > *")]
  .filter((one) => one.scrollWidth > one.clientWidth + 1 && one.clientWidth).map((one) => one.outerHTML.slice(0, 80))"""


class User:
    """A browser window at the login page."""

    def __init__(self, browser: Any, url: str, name: str, size: str) -> None:
        self.name = name
        self.password = f"the password of {name}"
        self.errors: list[str] = []
        context = browser.new_context(viewport=SIZES[size], permissions=["notifications"])
        context.set_default_timeout(WAIT_MS)
        context.add_init_script(f"{REPORT_API_TEXT}; {RECORD_NOTIFICATIONS}")
        self.page = context.new_page()
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", self._on_console)
        self.page.goto(url)

    def _on_console(self, line: Any) -> None:
        if line.type == "error" and not FAILED_REQUEST.match(line.text) and line.text not in self.errors:
            self.errors.append(line.text)

    def submit_login(self, button: str = "Log in") -> None:
        self.page.fill("input[name=username]", self.name)
        self.page.fill("input[name=password]", self.password)
        self.press(button)

    def log_in(self, button: str = "Log in") -> None:
        self.submit_login(button)
        self.page.wait_for_selector("main.chats")

    def register(self) -> None:
        self.log_in("Create an account")

    def set_up_administrator(self, claim_secret: str) -> None:
        self.press("Set up an administrator")
        self.fill("Claim secret", claim_secret)
        self.press("Continue")
        self.sees("Your new account will be an administrator.")
        self.log_in("Join")

    def _front(self) -> Any:
        """Return a locator of the topmost dialog, or of the page if none is open."""
        return self.page.locator("body, dialog[open]").last

    def press(self, name: str) -> None:
        """Click the button with this accessible name."""
        self._front().get_by_role("button", name=name, exact=True).click()

    def fill(self, label: str, text: str) -> None:
        self._front().get_by_label(re.compile(f"^{re.escape(label)}")).fill(text)

    def confirm(self) -> None:
        """Submit the form in the topmost dialog, and wait until that dialog has closed."""
        button = self.page.locator("dialog[open] > form button[value=yes]").last.element_handle()
        button.click()
        button.wait_for_element_state("hidden")

    def sees(self, text: str, within: str = "body") -> None:
        self.page.locator(within).get_by_text(text).filter(visible=True).first.wait_for()

    def show_list(self) -> None:
        """Close all dialogs, and go to the list of chats."""
        for _ in range(self.page.locator("dialog[open]").count()):
            self.page.locator("dialog[open]").last.evaluate("(dialog) => dialog.close()")
        self.page.evaluate("location.hash = ''")
        self.page.wait_for_selector("main.chats:not(.is-open)")

    def open_chat(self, name: str) -> None:
        self.show_list()
        self.page.click(f"nav[aria-label=Chats] a:has-text('{name}')")
        self.page.wait_for_selector("textarea")

    def create_chat(self, name: str, *, is_private: bool = False) -> str:
        """Create and open a chat, and return its id."""
        self.show_list()
        self.press("New chat")
        self.fill("Name", name)
        self.page.set_checked("dialog [type=checkbox]", is_private)
        self.confirm()
        self.sees(name, ".pane h2")
        return str(self.page.url.partition("#")[2])

    def open_settings(self, title: str) -> None:
        self.show_list()
        self.page.click("button.me")
        self.press(title)
        self.page.wait_for_selector(f"section[aria-label='{title}'] h3")

    def send(self, text: str) -> None:
        self.page.fill("textarea", text)
        self.page.keyboard.press("Enter")

    def wait_for_message(self, text: str) -> None:
        self.sees(text, ".messages > div:not(.waiting)")

    def download(self, button: str) -> list[Any]:
        """Click a button that saves JSON lines, and return them."""
        with self.page.expect_download() as download:
            self.press(button)
        return [json.loads(line) for line in Path(download.value.path()).read_bytes().splitlines()]

    def hidden_px(self) -> Any:
        """Return the height in pixels of the messages below the visible area."""
        log = "document.querySelector('.messages')"
        return self.page.evaluate(f"{log}.scrollHeight - {log}.scrollTop - {log}.clientHeight")

    def token(self) -> Any:
        return self.page.evaluate("JSON.parse(localStorage.getItem('telegraft.session')).token")


def inspect_layout(page: Any, name: str, folder: Path | None) -> None:
    """Check that nothing scrolls sideways at either size. With a folder, save light and dark screenshots there."""
    before = page.viewport_size
    for size in SIZES:
        page.set_viewport_size(SIZES[size])
        for scheme in ("dark", "light") if folder else ():
            page.emulate_media(color_scheme=scheme)
            page.screenshot(path=f"{folder}/{name}-{SIZES[size]['width']}-{scheme}.png")
        if wide := page.evaluate(FIND_OVERFLOW):
            raise AssertionError(f"{name} is too wide for a {size}: {wide}")
    page.set_viewport_size(before)

"""A person of a seed, who acts through the web UI."""

from typing import NamedTuple

import msgspec

from telegraft.dev.browser.announcements import Announcements
from telegraft.dev.browser.model import Model
from telegraft.dev.browser.nodes import Nodes
from telegraft.dev.browser.oracle import Observation
from telegraft.dev.browser.plan import CHATS, DIRECT, Action, text_of
from telegraft.dev.browser.user import User
from telegraft.impl.client.sync import SyncClient
from telegraft.spec.chat.notifications import LEVELS

OUTAGE_MS = 60_000
"""How long an outage seems to the page: longer than it retries a request."""

FAILURE_DELAY_MS = 50
"""The time that requests get to fail while the browser is offline."""

BUTTONS = ("to-end", "to-unread", "mark-read")


class Window(NamedTuple):
    """A logged-in browser window, which the seeds share."""

    user: User
    node_id: int  # that serves the page
    client: SyncClient  # of the same user

    def reset(self, nodes: Nodes) -> None:
        """Leave the web UI, and keep nothing but the login."""
        page = self.user.page
        page.context.set_offline(False)
        page.goto(f"{nodes.urls[self.node_id]}/page/style.css")  # the same origin, for its storage and its process
        page.evaluate("probe.reset()")


class Person:
    def __init__(self, window: Window, nodes: Nodes, model: Model) -> None:
        self.name = window.user.name
        self.errors = window.user.errors
        self.chat = ""  # the open one
        self.justified = dict.fromkeys(CHATS, 0)
        """By chat, how far the read marker was checked, or moved on purpose with "Mark as read"."""
        self.announcements = Announcements(model, self.name)
        self._absence = ""  # lasts until the next action
        self._window = window
        self._page = window.user.page
        self._nodes = nodes
        self._model = model
        self._is_offline = False

    @property
    def shown_chat(self) -> str:
        return "" if self._absence == "nodes" else self.chat

    def arrive(self) -> None:
        self.errors.clear()
        for chat, length in self._lengths().items():
            self.announcements.forbid(chat, length)
            self.announcements.waive(chat, length)
        self._page.goto(self._nodes.urls[self._window.node_id], wait_until="commit")

    def observe(self) -> Observation:
        return msgspec.json.decode(self._page.evaluate("probe.observe()"), type=Observation)

    def markers(self) -> dict[str, int]:
        """Return the read markers that the cluster has stored."""
        return {item.name or DIRECT: item.read for item in self._window.client.own_chats().items}

    def _lengths(self) -> dict[str, int]:
        return {item.name or DIRECT: item.as_of for item in self._window.client.own_chats().items}

    def perform(self, action: Action) -> str | None:
        """Perform an action and return its details, or None if it is impossible now."""
        handlers = {
            "send": self._send,
            "mention": self._send,
            "reply": self._send_about,
            "edit": self._send_about,
            "react": self._send_about,
            "delete": self._send_about,
            "open": self._open,
            "scroll": self._scroll,
            "quote": self._follow_quote,
            "button": self._press_button,
            "level": self._choose_level,
            "blur": self._leave_window,
            "nodes": self._open_nodes,
            "reload": self._reload,
            "offline": self._go_offline,
            "online": self._go_online,
        }
        self._come_back()
        return handlers[action.kind](action)

    # --- Writing ---

    def _send(self, action: Action) -> str | None:
        self._window.user.send(text_of(action))
        self._model.record_text(self.name, self.chat, text_of(action))
        return f"{text_of(action)[:30]!r} in {self.chat}"

    def _send_about(self, action: Action) -> str | None:
        text = text_of(action)
        title = f"React with {text}" if action.kind == "react" else action.kind.capitalize()
        message = ".mine" if action.kind in ("edit", "delete") else "*"
        seq = self._click_in_message(action, message, f"button[title='{title}']")
        if not seq:
            return None

        if action.kind == "delete":
            self._window.user.confirm()
            self._page.wait_for_selector("dialog", state="detached")  # only then is the deletion queued
        elif action.kind != "react":
            self._window.user.send(text)
        self._model.record_about(self.name, self.chat, action.kind, seq, text)
        return f"message {seq} of {self.chat}"

    def _click_in_message(self, action: Action, message: str, button: str) -> int:
        excluded = sorted(self._model.deleted[self.chat])
        options = {"message": message, "button": button, "excluded": excluded, "choice": action.choice}
        return int(self._page.evaluate("(options) => probe.clickInMessage(options)", options))

    # --- Navigation ---

    def _open(self, action: Action) -> str | None:
        if action.chat == self.chat:
            return None
        self.chat = action.chat
        self._page.dispatch_event(f"#chat-{self._model.chat_ids[self.chat]}", "click")  # a phone hides the list
        self._wait_for_chat()
        return self.chat

    def _wait_for_chat(self) -> None:
        """Wait for the input field. The next action may well come before the messages."""
        self._page.wait_for_function(
            "(selector) => document.querySelector(selector) !== null", arg=f".pane[aria-label='{self.chat}'] textarea"
        )

    def _scroll(self, action: Action) -> str | None:
        size = self._page.viewport_size
        self._page.mouse.move(size["width"] / 2, size["height"] / 2)
        self._page.mouse.wheel(0, action.amount)
        self._page.evaluate("new Promise(requestAnimationFrame)")  # the wheel takes effect with the next frame
        return f"{action.amount:+} px in {self.chat}"

    def _follow_quote(self, action: Action) -> str | None:
        seq = self._click_in_message(action, ":has(.quote)", ".quote")
        return f"in message {seq} of {self.chat}" if seq else None

    def _press_button(self, action: Action) -> str | None:
        options = {"classes": BUTTONS, "choice": action.choice}
        button = self._page.evaluate("(options) => probe.clickButton(options)", options)
        if button == "mark-read":
            self.justified[self.chat] = self._window.client.chat(self._model.chat_ids[self.chat]).as_of
        return f"{button} in {self.chat}" if button else None

    # --- Attention ---

    def _choose_level(self, action: Action) -> str | None:
        if self._is_offline:
            return None
        others = [level for level in LEVELS if level != self._model.level(self.name, self.chat)]
        level = others[action.choice % len(others)]
        self._page.click("button[title^='Notifications: ']")
        button = self._page.locator(f"dialog[open] button[value={level}]")
        label = button.evaluate("(button) => button.firstChild.textContent")  # a note may follow
        button.click()
        self._page.wait_for_selector(f"button[title='Notifications: {label}']")

        self.announcements.waive(self.chat, self._lengths()[self.chat])
        self._model.record_level(self.name, self.chat, level)
        return f"{level} in {self.chat}"

    def _leave_window(self, action: Action) -> str | None:
        self._absence = action.kind
        self._page.evaluate("probe.setFocus(false)")
        return f"in {self.chat}"

    def _open_nodes(self, action: Action) -> str | None:
        self._absence = action.kind
        self._page.dispatch_event("a[href='#nodes']", "click")
        self._page.wait_for_selector("textarea", state="detached")
        return ""

    def _come_back(self) -> None:
        if self._absence == "blur":
            self._page.evaluate("probe.setFocus(true)")
        elif self._absence == "nodes":
            self._page.go_back()
            self._wait_for_chat()
        self._absence = ""

    # --- Faults ---

    def _reload(self, _action: Action) -> str | None:
        if self._is_offline or not self._nodes.is_up(self._window.node_id):
            return None
        self._page.reload()
        self._wait_for_chat()
        for chat, length in self._lengths().items():
            self.announcements.waive(chat, length)
        return self.chat

    def _go_offline(self, _action: Action) -> str | None:
        self._is_offline = True
        self._page.context.set_offline(True)
        self._nodes.reset_connections()  # Chromium's offline mode leaves open streams alone
        return ""

    def _go_online(self, _action: Action) -> str | None:
        self._page.evaluate(f"probe.skipTime({OUTAGE_MS})")
        self._page.wait_for_timeout(FAILURE_DELAY_MS)
        self._page.context.set_offline(False)
        self._is_offline = False
        return ""

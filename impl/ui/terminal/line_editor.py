"""A single-line editor with history."""

from __future__ import annotations

HISTORY_LINES = 50
"""The number of lines in the history."""


class Line:
    def __init__(self) -> None:
        self.text = ""
        self.at = 0  # cursor position
        self._sent: list[str] = []
        self._called = 0  # history position; 0 is the line being edited

    def key(self, key: str) -> str | None:
        """Apply a key from ``Keys.subscriptions``. Return the line on Enter, otherwise None."""
        if key.startswith(" "):
            self.insert(key[1:])
        elif key == "enter":
            return self._send()
        elif key in ("up", "down"):
            self._call(self._called + (1 if key == "up" else -1))
        else:
            self._edit(key)
        return None

    def insert(self, text: str) -> None:
        self.text = self.text[: self.at] + text + self.text[self.at :]
        self.at += len(text)

    def _edit(self, key: str) -> None:
        before, after = self.text[: self.at], self.text[self.at :]
        match key:
            case "left":
                self.at = max(self.at - 1, 0)
            case "right":
                self.at = min(self.at + 1, len(self.text))
            case "home":
                self.at = 0
            case "end":
                self.at = len(self.text)
            case "backspace":
                self._set(before[:-1], after)
            case "delete":
                self._set(before, after[1:])
            case "delete-before":
                self._set("", after)
            case "delete-after":
                self._set(before, "")
            case "delete-word":
                self._set(before.rstrip().rpartition(" ")[0] + " " if " " in before.rstrip() else "", after)

    def _set(self, before: str, after: str) -> None:
        self.text, self.at = before + after, len(before)

    def _send(self) -> str:
        text = self.text.strip()
        if text:
            self._sent = [*self._sent, text][-HISTORY_LINES:]
        self._called = 0
        self._set("", "")
        return text

    def _call(self, back: int) -> None:
        if 0 <= back <= len(self._sent):
            self._called = back
            self._set(self._sent[-back] if back else "", "")

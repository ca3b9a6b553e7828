"""Decodes terminal input into keys, and edits the input line with them."""

from __future__ import annotations

import codecs
import re

CONTROLS = {
    "\r": "enter",
    "\n": "enter",
    "\t": "tab",
    "\x7f": "backspace",
    "\x08": "backspace",
    "\x01": "home",
    "\x05": "end",
    "\x03": "ctrl-c",
    "\x04": "ctrl-d",
    "\x0b": "delete-after",
    "\x0c": "redraw",
    "\x15": "delete-before",
    "\x17": "delete-word",
}

CURSOR_KEYS = {"A": "up", "B": "down", "C": "right", "D": "left", "H": "home", "F": "end"}
"""Key names by the last letter of their escape sequence, which starts with ``[`` or ``O`` depending on the mode."""

SEQUENCES = {
    **{prefix + letter: name for letter, name in CURSOR_KEYS.items() for prefix in "[O"},
    "[1~": "home",
    "[3~": "delete",
    "[4~": "end",
    "[5~": "page-up",
    "[6~": "page-down",
    "[Z": "back-tab",
}
"""Key names by escape sequence, without the leading ESC."""

PASTE_START, PASTE_END = "\x1b[200~", "\x1b[201~"

_SEQUENCE = re.compile(r"\x1b(\[[0-9;]*[A-Za-z~]|O[A-Za-z]|[^\[O])")


class KeyDecoder:
    """An incremental decoder of terminal input."""

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._incomplete = ""

    def feed(self, data: bytes) -> list[str]:
        """Return the key names and the typed or pasted text in ``data``. Text is marked by a leading space."""
        text = self._incomplete + self._decoder.decode(data)
        keys: list[str] = []
        self._incomplete = ""
        while text:
            if text.startswith(PASTE_START):
                pasted, found, rest = text.removeprefix(PASTE_START).partition(PASTE_END)
                if not found:
                    self._incomplete = text
                    break
                keys.append(" " + re.sub(r"\s*[\r\n]+\s*", " ", pasted).strip())
                text = rest
            elif text[0] == "\x1b":
                sequence = _SEQUENCE.match(text)
                if sequence is None:
                    self._incomplete = text
                    break
                if sequence[1] in SEQUENCES:
                    keys.append(SEQUENCES[sequence[1]])
                text = text[sequence.end() :]
            else:
                if text[0] in CONTROLS:
                    keys.append(CONTROLS[text[0]])
                elif text[0].isprintable():
                    keys.append(" " + text[0])
                text = text[1:]
        return keys


HISTORY_LINES = 50
"""The number of lines in the history."""


class LineEditor:
    """A single-line editor with history."""

    def __init__(self) -> None:
        self.text = ""
        self.at = 0  # cursor position
        self._history: list[str] = []
        self._history_position = 0  # history position; 0 is the line being edited

    def key(self, key: str) -> str | None:
        """Apply a key from ``KeyDecoder.feed``. Return the line on Enter, otherwise None."""
        before, after = self.text[: self.at], self.text[self.at :]
        match key:
            case _ if key.startswith(" "):
                self._set(before + key[1:], after)
            case "enter":
                return self._submit()
            case "up" | "down":
                self._recall(self._history_position + (1 if key == "up" else -1))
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
        return None

    def _set(self, before: str, after: str) -> None:
        self.text, self.at = before + after, len(before)

    def _submit(self) -> str:
        text = self.text.strip()
        if text:
            self._history = [*self._history, text][-HISTORY_LINES:]
        self._history_position = 0
        self._set("", "")
        return text

    def _recall(self, back: int) -> None:
        if 0 <= back <= len(self._history):
            self._history_position = back
            self._set(self._history[-back] if back else "", "")

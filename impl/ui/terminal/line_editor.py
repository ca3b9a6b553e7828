"""Decodes terminal input into keys, and edits the input line with them."""

from __future__ import annotations

import codecs
import re

from rich.cells import split_graphemes

from telegraft.impl.ui.terminal.text_layout import CODE_POINTS_PER_CELL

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
    "\x06": "send-as-file",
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
    "\r": " \n",  # Alt+Enter types a line break
}
"""Key names by escape sequence, without the leading ESC."""

PASTE_START = "\x1b[200~"
PASTE_END = "\x1b[201~"

MAX_PASTE_CHARACTERS = 100_000
"""A longer paste is discarded, and reported as the key ``paste-too-long``."""

_SEQUENCE = re.compile(r"\x1b(\[[0-?]*[ -/]*[@-~]|O[@-~]|[^\x1b\x03]?)")
_SEQUENCE_START = re.compile(r"\x1b(\[[0-?]*[ -/]*|O)?")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")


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
                    kept = MAX_PASTE_CHARACTERS + len(PASTE_END)  # enough to be too long, and to find the end
                    self._incomplete = PASTE_START + pasted[-kept:]
                    break
                is_too_long = len(pasted) > MAX_PASTE_CHARACTERS
                keys.append("paste-too-long" if is_too_long else " " + re.sub(r"\r\n?", "\n", pasted))
                text = rest
            elif sequence := _SEQUENCE.match(text):
                if _SEQUENCE_START.fullmatch(text):
                    self._incomplete = text
                    break
                if sequence[1] in SEQUENCES:
                    keys.append(SEQUENCES[sequence[1]])
                text = text[sequence.end() :]
            else:
                if text[0] in CONTROLS:
                    keys.append(CONTROLS[text[0]])
                elif not _CONTROL.match(text):
                    keys.append(" " + text[0])
                text = text[1:]
        return keys


HISTORY_LINES = 50
"""The number of lines in the history."""


def trim(text: str) -> str:
    """Remove the whitespace around a text, but keep the indentation of the first of several lines."""
    stripped = text.strip()
    indent = text[: len(text) - len(text.lstrip())].rpartition("\n")[2]
    return indent + stripped if "\n" in stripped else stripped


class LineEditor:
    """An editor with history for one line of input, which may contain line breaks."""

    def __init__(self) -> None:
        self.text = ""
        self.at = 0  # cursor position
        self._history: list[str] = []
        self._history_position = 0  # history position; 0 is the line being edited

    def key(self, key: str) -> str | None:
        """Apply a key from ``KeyDecoder.feed``. Return the line on Enter, otherwise None."""
        before = self.text[: self.at]
        after = self.text[self.at :]

        # The cursor moves by whole graphemes, which may have several code points.
        previous = split_graphemes(before[-CODE_POINTS_PER_CELL:])[0][-1:]
        following = split_graphemes(after[:CODE_POINTS_PER_CELL])[0][:1]
        back = sum(end - begin for begin, end, _ in previous)
        forward = sum(end - begin for begin, end, _ in following)

        match key:
            case _ if key.startswith(" "):
                self._set(before + key[1:], after)
            case "enter":
                return self.submit()
            case "up":
                self._recall(self._history_position + 1)
            case "down":
                self._recall(self._history_position - 1)
            case "left":
                self.at -= back
            case "right":
                self.at += forward
            case "home":
                self.at = 0
            case "end":
                self.at = len(self.text)
            case "backspace":
                self._set(before[: self.at - back], after)
            case "delete":
                self._set(before, after[forward:])
            case "delete-before":
                self._set("", after)
            case "delete-after":
                self._set(before, "")
            case "delete-word":
                self._set(before.rstrip().removesuffix("".join(before.split()[-1:])), after)
        return None

    def _set(self, before: str, after: str) -> None:
        self.text = before + after
        self.at = len(before)

    def submit(self) -> str:
        text = trim(self.text)
        if text:
            self._history = [*self._history, text][-HISTORY_LINES:]
        self._history_position = 0
        self._set("", "")
        return text

    def _recall(self, back: int) -> None:
        if 0 <= back <= len(self._history):
            self._history_position = back
            self._set(self._history[-back] if back else "", "")

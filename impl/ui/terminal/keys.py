"""Decodes terminal input into keys."""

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

SEQUENCES = {
    "[A": "up",
    "[B": "down",
    "[C": "right",
    "[D": "left",
    "[H": "home",
    "[F": "end",
    "OH": "home",
    "OF": "end",
    "OA": "up",
    "OB": "down",
    "OC": "right",
    "OD": "left",
    "[1~": "home",
    "[3~": "delete",
    "[4~": "end",
    "[5~": "page-up",
    "[6~": "page-down",
    "[Z": "back-tab",
}
"""Key names by escape sequence, without the leading ESC."""

PASTE_BEGINS, PASTE_ENDS = "\x1b[200~", "\x1b[201~"

_SEQUENCE = re.compile(r"\x1b(\[[0-9;]*[A-Za-z~]|O[A-Za-z]|[^\[O])")


class Keys:
    """An incremental decoder of terminal input."""

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._begun = ""

    def feed(self, data: bytes) -> list[str]:
        """Return the key names and the typed or pasted text in ``data``. Text is marked by a leading space."""
        text = self._begun + self._decoder.decode(data)
        keys: list[str] = []
        self._begun = ""
        while text:
            if text.startswith(PASTE_BEGINS):
                pasted, found, rest = text.removeprefix(PASTE_BEGINS).partition(PASTE_ENDS)
                if not found:
                    self._begun = text
                    break
                keys.append(" " + re.sub(r"\s*[\r\n]+\s*", " ", pasted).strip())
                text = rest
            elif text[0] == "\x1b":
                sequence = _SEQUENCE.match(text)
                if sequence is None:
                    self._begun = text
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

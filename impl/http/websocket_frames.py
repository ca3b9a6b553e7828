"""Parses and encodes the frames of a WebSocket server (RFC 6455), with a fast path for plain text frames.

wsproto takes longer to parse a frame than the node takes to apply the message in it. A complete, unfragmented text
frame is therefore decoded here. All others go to wsproto, including every invalid one, so it alone reports errors.
"""

import struct
from collections.abc import Iterator
from typing import Final

from wsproto.frame_protocol import Frame, FrameProtocol

_FINAL_TEXT: Final = 0x81
_MASKED: Final = 0x80
_SHORT_MAX_BYTES: Final = 125
_MEDIUM_MAX_BYTES: Final = 65_535
_LENGTH_BYTES: Final = {126: 2, 127: 8}
"""The size of the length that follows a frame's second byte, by that byte's low bits."""


class ServerFrames(FrameProtocol):
    """The framing of one connection. Pass all received data to ``read``."""

    def __init__(self) -> None:
        super().__init__(client=False, extensions=[])
        self._head = b""  # the incomplete header of the next frame
        self._left_bytes = 0  # of the frame that wsproto is parsing
        self._is_fragmented = False  # wsproto has the beginning of a message

    def read(self, data: bytes) -> Iterator[str | Frame]:
        """Yield the text of each plain frame, and wsproto's ``Frame`` for the others. Raises ``ParseFailed``."""
        data = self._head + data
        at = 0
        self._head = b""
        while at < len(data):
            if not self._left_bytes:
                second = data[at + 1] if at + 1 < len(data) else 0
                extra = _LENGTH_BYTES.get(second & ~_MASKED, 0)
                start = at + 2 + extra + (4 if second & _MASKED else 0)
                if start > len(data):
                    self._head = data[at:]
                    return
                length = int.from_bytes(data[at + 2 : at + 2 + extra]) if extra else second & ~_MASKED
                is_plain = data[at] == _FINAL_TEXT and second & _MASKED and extra == 2 * (length > _SHORT_MAX_BYTES)
                fits = start + length <= len(data) and not self._is_fragmented
                if is_plain and fits and (text := _unmasked(data[start - 4 : start], data[start : start + length])):
                    at = start + length
                    yield text
                    continue
                self._left_bytes = start + length - at
            piece = data[at : at + self._left_bytes]
            at += len(piece)
            self._left_bytes -= len(piece)
            self.receive_bytes(piece)
            for frame in self.received_frames():
                if not frame.opcode.iscontrol():
                    self._is_fragmented = not frame.message_finished
                yield frame

    def text(self, utf8: bytes) -> bytes:
        """Return a text frame."""
        if len(utf8) <= _SHORT_MAX_BYTES:
            return b"%c%c%b" % (_FINAL_TEXT, len(utf8), utf8)
        if len(utf8) <= _MEDIUM_MAX_BYTES:
            return struct.pack("!BBH", _FINAL_TEXT, 126, len(utf8)) + utf8
        return struct.pack("!BBQ", _FINAL_TEXT, 127, len(utf8)) + utf8


def _unmasked(key: bytes, payload: bytes) -> str:
    """Return the text in a masked payload, or an empty string if it is not UTF-8."""
    mask = (key * (len(payload) // 4 + 1))[: len(payload)]
    try:
        return (int.from_bytes(payload) ^ int.from_bytes(mask)).to_bytes(len(payload)).decode("utf-8")
    except UnicodeDecodeError:
        return ""

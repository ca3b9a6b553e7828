"""The fast path for WebSocket frames gives the same messages and errors as wsproto alone."""

from random import Random

import pytest
from wsproto.frame_protocol import FrameProtocol, Opcode, ParseFailed

from telegraft.impl.http.websocket_frames import ServerFrames


def messages(frames):
    """Return the complete messages and control frames, and last the code of the error, if any."""
    found, pieces = [], []
    try:
        for frame in frames:
            if isinstance(frame, str):
                found.append([*pieces, frame] if pieces else frame)
            elif frame.opcode.iscontrol():
                found.append((frame.opcode, frame.payload))
                if frame.opcode is Opcode.CLOSE:
                    break
            else:
                pieces.append(frame.payload)
                if frame.message_finished:
                    found.append(pieces[0][:0].join(pieces))
                    pieces = []
    except ParseFailed as error:
        found.append(error.code)
    return found


def random_frame(rng):
    payload = rng.choice([b"a", "\xe9".encode()] * 8 + [b"\xff"]) * rng.choice([0, 1, 7, 62, 63, 125, 126, 300])
    first = rng.choice([0x81] * 12 + [0x01, 0x01, 0x00, 0x80, 0x80, 0x82, 0x89, 0x88, 0xC1])
    masked = 0x80 * (rng.random() < 0.97)
    extra = rng.choice([2, 8]) if rng.random() < 0.05 else 2 * (len(payload) > 125)
    length = bytes([masked | {0: len(payload), 2: 126, 8: 127}[extra]]) + (extra and len(payload)).to_bytes(extra)
    key = rng.randbytes(4) if masked else b""
    return bytes([first]) + length + key + bytes(byte ^ (key[n % 4] if key else 0) for n, byte in enumerate(payload))


@pytest.mark.long
def test_random_streams_split_anywhere_are_read_as_wsproto_reads_them():
    rng = Random(1)
    for _ in range(500):
        data, size = b"".join(random_frame(rng) for _ in range(5)), rng.choice([1, 5, 100, 10_000, 10_000])
        ours, theirs = ServerFrames(), FrameProtocol(client=False, extensions=[])
        theirs.receive_bytes(data)
        read = (frame for at in range(0, len(data), size) for frame in ours.read(data[at : at + size]))
        assert messages(read) == messages(theirs.received_frames())


def test_plain_frames_take_the_fast_path_in_both_directions():
    client, server = FrameProtocol(client=True, extensions=[]), ServerFrames()
    texts = ["a" * 125, "a" * 126, "\xe9" * 20_000]
    assert [*server.read(b"".join(map(client.send_data, texts)))] == texts
    client.receive_bytes(b"".join(server.text(text.encode()) for text in texts))
    assert messages(client.received_frames()) == texts


def test_text_frames_equal_those_of_wsproto_at_each_length_boundary():
    server = ServerFrames()
    for size in (0, 125, 126, 65_535, 65_536):
        assert server.text(b"a" * size) == server.send_data("a" * size)

"""No file can pass for a frame of the log."""

from itertools import product

from telegraft.impl.chat.commands import PutChunk, WriteInSession, decode_command, encode_command
from telegraft.impl.storage.codec import FRAME_MAGIC


def test_entry_of_a_chunk_never_holds_the_magic_of_a_frame_and_decodes_unchanged():
    for data in map(bytes, product(FRAME_MAGIC + b"_", repeat=5)):
        chunk = PutChunk(1, 2, 3, 0, data, proposed_id=FRAME_MAGIC[-1])  # which is encoded as that byte
        for command in (chunk, WriteInSession(4, chunk)):
            payload = encode_command(command)
            assert FRAME_MAGIC not in payload
            assert decode_command(payload) == command

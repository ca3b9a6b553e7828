"""Sends files to the chat of a scripted cluster. A file's name is also its transaction id, in hex."""

from typing import NamedTuple

from telegraft.impl.chat.commands import CHUNK_BYTES, BeginUpload, PutChunk, SendFiles


class Sent(NamedTuple):
    file_id: int
    seq: int


async def begin(chat, name, size):
    return await chat.cluster.commit(BeginUpload(chat.user, chat.chat, name.encode().hex(), name, size))


async def send_file(chat, name, data):
    file_id = (await begin(chat, name, len(data))).file_id
    for number, offset in enumerate(range(0, len(data), CHUNK_BYTES)):
        await chat.cluster.commit(PutChunk(chat.user, chat.chat, file_id, number, data[offset : offset + CHUNK_BYTES]))
    posted = await chat.cluster.commit(SendFiles(chat.user, chat.chat, f"t{file_id}", "", (file_id,)))
    return Sent(file_id, posted.seq)

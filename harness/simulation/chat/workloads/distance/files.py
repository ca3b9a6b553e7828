"""The workload ``distant-files``: uploads and downloads keep their links full, while messages go on."""

from telegraft.harness.simulation.chat.http_transport import intercepted_by
from telegraft.harness.simulation.chat.workloads.distance.user import STEP_BYTES, DistantUser, background
from telegraft.impl.chat.commands import File


async def transfer_files(user: DistantUser) -> None:
    """Upload a file at a follower and one at any node, in both ways, and download one of them from every node."""
    random = user.workload.random
    content = random.randbytes(user.workload.steps * STEP_BYTES)
    node_ids = [user.followers()[0].node_id, random.choice([*user.at])]
    random.shuffle(node_ids)
    created = await user.at[1].create_chat("files")  # in the same chat, a client's messages would wait for its files
    chat_id = created.chat_id

    async with background() as nursery:
        nursery.start_soon(user.keep_chatting, [*user.at])
        await _upload_in_chunks(user, node_ids[0], chat_id, content)
        await upload_whole(user, node_ids[1], chat_id, content)

    page = await user.at[1].read(chat_id)
    [file] = page.items[-1].files
    for node_id in user.at:
        await _download(user, node_id, chat_id, file, content)


async def _upload_in_chunks(user: DistantUser, node_id: int, chat_id: int, content: bytes) -> None:
    with user.checks.uploading(f"the client's upload at node {node_id}", len(content)):
        await user.at[node_id].send(chat_id, files=[("a", content)])


async def upload_whole(user: DistantUser, node_id: int, chat_id: int, content: bytes) -> None:
    """Upload a file in one request, as curl does."""
    url = f"{user.cluster.machines[node_id].url}/v1/chats/{chat_id}/uploads/b?send=true"
    with user.checks.uploading(f"an upload in one request at node {node_id}", len(content)):
        response = await user.http.put(url, content=content, timeout=None)
        response.raise_for_status()


async def _download(user: DistantUser, node_id: int, chat_id: int, file: File, content: bytes) -> None:
    client = user.at[node_id]
    await client.chat(chat_id)  # the node may still be receiving the file

    size_bytes = len(content)
    # The check of attempts holds a response back until its end, so the client would see no progress.
    with intercepted_by(None), user.checks.downloading(f"the client's download from node {node_id}", size_bytes):
        pieces = [piece async for piece in client.download(chat_id, file)]
        if b"".join(pieces) != content:
            user.checks.fail("wrong-response", f"the client's download from node {node_id} differs from the upload")

    url = f"{user.cluster.machines[node_id].url}/v1/chats/{chat_id}/files/{file.file_id}"
    with user.checks.downloading(f"a download in one request from node {node_id}", size_bytes):
        response = await user.http.get(url)
        response.raise_for_status()

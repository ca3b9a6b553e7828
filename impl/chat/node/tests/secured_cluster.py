"""A cluster that other machines can reach, with access to the secrets on its disks."""

import trio

from telegraft.impl.chat.commands import (
    ClaimAdministration,
    LogIn,
    Register,
    SetRegistration,
    WriteInSession,
)
from telegraft.impl.chat.node.claims import POLL_S
from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE, digest_of
from telegraft.impl.node.tests.scripted_cluster import (
    ScriptedCluster,
    ask,
)
from telegraft.impl.storage.checksummed_file import replace_file


class Secured(ScriptedCluster):
    """A cluster that requires login. Node 3 never leads."""

    def config(self, node_id):
        changes = {"http": "10.0.0.1:8101", "trust_user_header": False, "priority": 0 if node_id == 3 else 2}
        return super().config(node_id).model_copy(update=changes)

    def put(self, node_id, name, content=b"\n"):
        folder = self.config(node_id).data_dir
        replace_file(self.machines[node_id].disk, folder / name, folder / "draft", content)

    async def digest_on(self, node_id):
        await self.leader()
        await trio.sleep(2.5 * POLL_S)
        content = self.machines[node_id].disk.read_file(self.config(node_id).data_dir / CLAIM_FILE)
        return digest_of(content.decode().strip())

    async def new_claim(self, node_id):
        self.put(node_id, CLAIM_REQUEST_FILE)
        return await self.digest_on(node_id)

    async def ask(self, command):
        return await ask(await self.leader(), command)

    async def log_in(self, name):
        """Register a user as a trusting node does, and log in."""
        user = (await self.commit(Register("t", name, "hash"), is_forwarded=True)).user_id
        return user, (await self.ask(LogIn(user, "hash", name, ""))).session_id

    async def claim(self, name, digest):
        """Register a user who presents a claim. A new administrator opens registration for the next one."""
        user, session = await self.log_in(name)
        reply = await self.ask(WriteInSession(session, ClaimAdministration(user, digest)))
        await self.ask(WriteInSession(session, SetRegistration(user, is_open=True)))
        return reply

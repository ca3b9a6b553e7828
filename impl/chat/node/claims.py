"""Keeps a node's claim secret, with which whoever can read its data directory becomes an administrator.

Until there is an administrator, every node that requires logins has its own, so no single disk is needed. Afterward a
node creates one only if ``CLAIM_REQUEST_FILE`` appears in its data directory. No HTTP request can cause that, and only
the secret's digest leaves the node. ``telegraft.spec.chat.account_rules.administrators`` defines what a claim allows.

A used secret may have become known, so it must never work again. A node therefore offers only secrets that it has just
drawn. One from its file may have come back with a rolled-back disk, and an earlier attempt may still commit late.

A secret that is only offered changes nobody's rights. Until there is an administrator, a node that requires logins
refuses by itself what the state would allow.
"""

import re
import shlex
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import structlog
import trio

from telegraft.impl.chat.commands import Done, FindRegistration, OfferClaim
from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE, digest_of, new_secret
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.storage.checksummed_file import read_if_exists, replace_file
from telegraft.impl.storage.errors import DiskFull, disk_operation
from telegraft.impl.storage.segments import sync_directory
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

POLL_S: Final = 1.0
OFFER_TIMEOUT_S: Final = 5.0

_SECRET: Final = re.compile(rb"[\w-]{43}")

log = structlog.get_logger()


class Claims:
    """The claim secret of one node. Methods raise ``StorageError``."""

    def __init__(self, node: Node[AnyMachine], environment: Environment) -> None:
        self._node = node
        self._environment = environment
        self._file = node.config.data_dir / CLAIM_FILE
        self._request_file = node.config.data_dir / CLAIM_REQUEST_FILE
        self._announced_secret = ""

    async def run(self) -> None:
        """Background task: provide a claim secret until there is an administrator, and later on request."""
        await self._until_login_is_required()
        while True:
            if await self._environment.detached_thread(self._is_requested):
                await self._answer_request()
            elif not self._node.machine.auth.administrators:
                await self._ensure_first_secret()
            await trio.sleep(POLL_S)

    async def _until_login_is_required(self) -> None:
        """Wait until this node requires login.

        This uses the cluster clock's checks, because a timer of its own would wake an idle node more often.
        """
        is_required = trio.Event()

        def check() -> None:
            if self._node.machine.needs_sessions or not self._node.config.trust_user_header:
                is_required.set()

        check()
        self._node.clock.on_check.append(check)
        await is_required.wait()
        self._node.clock.on_check.remove(check)

    async def _ensure_first_secret(self) -> None:
        """Ensure that this node's file has a secret that the cluster accepts, and tell the operator once."""
        machine = self._node.machine
        secret = await self._node.run_blocking(self._read)
        if secret == self._announced_secret and digest_of(secret) in machine.auth.claims:
            return
        if not await self._catch_up() or machine.auth.administrators:
            return

        if digest_of(secret) not in machine.auth.claims:
            secret = new_secret(self._environment.entropy)
            if not await self._offer(secret, is_requested=False):
                return
        if secret != self._announced_secret:
            self._announced_secret = secret
            self._announce()

    def _announce(self) -> None:
        log.warning(
            "login is required; create the first administrator",
            do=f"telegraft auth register NAME --link {shlex.quote(str(self._file))}",
            or_for_an_existing_user="export TELEGRAFT_TOKEN=$(telegraft auth log-in NAME); "
            f"telegraft auth claim {shlex.quote(str(self._file))}",
            then_for_users_without_a_password="telegraft auth reset-code USERNAME",
        )

    async def _catch_up(self) -> bool:
        """Try once to apply all that the cluster has committed, and return whether that succeeded."""
        try:
            await self._node.query(FindRegistration(), "linearizable", trio.current_time() + OFFER_TIMEOUT_S)
        except NotDone:
            return False
        return True

    async def _answer_request(self) -> None:
        """Try to register a new claim secret, and on success delete the file with which the operator requested it."""
        if await self._offer(new_secret(self._environment.entropy), is_requested=True):
            log.warning("created a claim secret at an operator's request", file=str(self._file))
            await self._wait_for_space(self._remove_request)

    async def _offer(self, secret: str, *, is_requested: bool) -> bool:
        """Try once to register a secret with the cluster, and return whether it was accepted and saved to the file."""
        command = OfferClaim(digest_of(secret), is_requested)
        try:
            reply = await self._node.execute(command, trio.current_time() + OFFER_TIMEOUT_S)
        except NotDone, OutcomeUnknown:
            return False
        if not isinstance(reply, Done):
            return False

        await self._wait_for_space(lambda: self._write(secret))
        return True

    async def _wait_for_space(self, write: Callable[[], None]) -> None:
        """Run ``write`` on a worker thread, and retry for as long as the disk is full."""
        while True:
            with suppress(DiskFull):
                return await self._node.run_blocking(write)
            await trio.sleep(POLL_S)

    def _read(self) -> str:
        """Return the secret in the file, or "" if it is missing or malformed."""
        content = (read_if_exists(self._environment.disk, self._file) or b"").strip()
        return content.decode() if _SECRET.fullmatch(content) else ""

    def _write(self, secret: str) -> None:
        replace_file(self._environment.disk, self._file, self._file.with_suffix(".new"), secret.encode() + b"\n")

    def _is_requested(self) -> bool:
        try:
            self._environment.disk.file_size(self._request_file)
        except OSError:
            return False
        return True

    def _remove_request(self) -> None:
        with disk_operation("remove", self._request_file), suppress(FileNotFoundError):
            self._environment.disk.remove(self._request_file)
        sync_directory(self._environment.disk, self._request_file.parent)

"""Makes a new cluster that other machines can reach require logins from its first command.

A cluster that serves clients only on loopback is a *development cluster*: it trusts the user id in a request until it
has an administrator. On any other address, or behind a known proxy, the first leader commits ``AskForSessions`` before
any other write. Its first administrator needs a secret from a node's disk (``impl.chat.node.claims``).

*Exposed development clusters.* Without an administrator, any user may reset passwords and copy the state. A node that
becomes reachable therefore serves no users, even with a token, until logins are required. Proxied requests are rejected
on any address. The cluster does not start requiring logins by itself, because one forged proxy header could then lock
out every user without a password.

*Older clusters* are unaffected, since their clients may know only the user id header. They are recognized by the
identity file (``has_accounts`` in ``impl.storage.identity``), not by replicated state, because earlier releases stop at
unknown entries. A new cluster with such members remains a development cluster until an operator requires logins.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
import trio

from impl.chat.commands import (
    AskForSessions,
    CorrectClock,
    SetAdministrator,
    UnknownSchema,
    Write,
    WriteInSession,
    decode_command,
)
from impl.chat.commands.batch_entry import BatchEntry
from impl.chat.node.claims import Claims
from impl.chat.secrets import digest_of
from impl.node import reasons
from impl.node.node import Node
from impl.node.requests.reads import ANY_INDEX
from impl.node.service import NotDone, OutcomeUnknown
from impl.raft.messages import Entry
from impl.runtime.config import is_reachable
from impl.storage.disk import Disk
from impl.storage.identity import note_accounts
from impl.storage.snapshots import SnapshotStore
from impl.transport.framing import Hello

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

BOOTSTRAP_TIMEOUT_S: Final = 5.0
POLL_S: Final = 0.1
"""Interval between checks whether this node leads the new cluster."""

MAX_TRUST_S: Final = 60.0
"""How long a partitioned node keeps trusting user ids in stale reads: longer than elections and restarts take."""

EXPOSED_PROBLEM: Final = (
    "this node is reachable from other hosts, but its cluster does not require login: it serves no users"
)
EXPOSED_REMEDY: Final = (
    "run `telegraft auth register NAME` and `telegraft auth require NAME` on the machine of a node that has http on "
    "127.0.0.1 and no proxies; if there is none, restart this one that way temporarily. All nodes then resume "
    "serving users"
)
"""What the operator must do to make an exposed development cluster serve users again."""

log = structlog.get_logger()


def _may_require_login(entry: Entry) -> bool:
    """Return whether applying this log entry could make login mandatory."""
    try:
        command = decode_command(entry.payload)
    except (UnknownSchema, ValueError, msgspec.MsgspecError):  # such as a batch or a configuration
        return False
    write = command.command if isinstance(command, WriteInSession) else command
    return isinstance(write, SetAdministrator | AskForSessions)


class AuthBootstrap:
    """Makes login mandatory in a new cluster that other hosts can reach, and refuses users if such a cluster does not
    require login."""

    def __init__(self, node: Node[AnyMachine], disk: Disk, snapshots: SnapshotStore, claims: Claims) -> None:
        self._node = node
        self._machine = node.machine
        self._disk = disk
        self._claims = claims
        self._snapshots = snapshots
        self.is_reachable: Final = is_reachable(node.config)
        self._may_be_new = self.is_reachable

        # Find out whether an entry that has yet to be replayed could make login mandatory.
        raft_log = node.driver.core.log
        commit_index = node.driver.core.commit_index
        may_require_login = True  # the safe assumption if the entries are not all in memory
        if commit_index >= raft_log.evicted:
            to_replay = raft_log.slice(commit_index + 1, raft_log.last_index)
            may_require_login = any(map(_may_require_login, to_replay))

        self.confirms_trust = self.is_reachable or (may_require_login and not self._machine.needs_sessions)
        """Whether stale reads without a session must use ``stale_index``. On loopback that is only until the log is
        replayed, if a crash may have rolled the database back to before login became mandatory."""
        self._confirmed_index = ANY_INDEX  # the last read index
        self._confirmed_at = -math.inf  # when that index was requested

    @property
    def has_accounts(self) -> bool:
        """Whether the cluster is known to have been created by a release that supports password accounts."""
        return self._snapshots.has_accounts

    async def record_peer(self, hello: Hello) -> None:
        """If a peer reports that the cluster was created with support for password accounts, record that in this node's
        identity file and future snapshots. Raises ``DiskFull``."""
        if hello.has_accounts and not self.has_accounts:
            await self._node.run_blocking(note_accounts, self._disk, self._node.config.data_dir)
            self._snapshots.has_accounts = True

    async def stale_index(self, deadline: float) -> int:
        """Return the lowest index at which a stale read without a session may be answered. Raises ``NotDone``.

        A partitioned node does not learn that logins have become mandatory, and would keep trusting user ids. So a
        reachable node confirms its state with a read index once every ``MAX_TRUST_S``. Reads in a session need no such
        bound: their callers make them linearizable, because an older state may not know that the session has ended.
        """
        if self._machine.needs_sessions:
            return ANY_INDEX  # the state machine rejects the caller

        now = trio.current_time()
        if now - self._confirmed_at > MAX_TRUST_S:
            try:
                self._confirmed_index = await self._node.reads.read_index(deadline)
            except NotDone as refusal:
                problem = (
                    f"this node cannot confirm with the cluster that login is still not required: {refusal.detail}"
                )
                raise NotDone(refusal.reason, problem) from None
            self._confirmed_at = now
        return self._confirmed_index

    def check(self, command: Write | BatchEntry) -> None:
        """Raise ``NotDone`` for a write that arrives before a new, reachable cluster has made login mandatory."""
        if self._may_be_new and self._is_new and not isinstance(command, AskForSessions | CorrectClock):
            raise NotDone(reasons.NOT_READY, "the cluster is being bootstrapped; retry shortly")

    def refuses_users(self, *, is_forwarded: bool = False, if_empty: bool = False) -> bool:
        """Return whether to refuse users because login is not required, yet other hosts or a proxy reach the node.

        While the state is empty, return ``if_empty``: the cluster may be new, or this node may not have caught up.
        """
        is_exposed = self.is_reachable or is_forwarded
        if not is_exposed or self._machine.needs_sessions:
            return False
        if self._is_new or not self._machine.applied_index:
            return if_empty
        # A cluster created before accounts existed is exempt, because its clients may be unable to log in.
        return self._snapshots.has_accounts

    @property
    def _is_new(self) -> bool:
        """Whether this is a reachable node of a cluster that has no data and does not require login yet."""
        if self._may_be_new:
            self._may_be_new = not self._machine.last_id and not self._machine.needs_sessions
        return self._may_be_new

    async def run(self) -> None:
        """Background task: make login mandatory if this node leads a new cluster, and report if login stays optional.

        Afterward, maintain the secret with which an operator becomes an administrator (see ``Claims``).
        """
        core = self._node.driver.core
        recovered_index = core.log.last_index
        # A crash may have rolled the database back, so its login setting is reliable only once the log is replayed.
        while self._is_new or not self._has_applied(recovered_index):
            if self._is_new and core.role == "leader" and self._has_applied(core.log.last_index):
                await self._require_login()
            await trio.sleep(POLL_S)

        self.confirms_trust = self.is_reachable
        if self.refuses_users():
            log.error(EXPOSED_PROBLEM, do=EXPOSED_REMEDY)
        elif not self._machine.needs_sessions:
            log.info("login is not required: user ids in requests are trusted", do="telegraft auth require USERNAME")
        await self._claims.run()

    def _has_applied(self, index: int) -> bool:
        """Return whether the log is applied up to this index, or to its end if it has been truncated."""
        return self._node.applier.applied_index >= min(index, self._node.driver.core.log.last_index)

    async def _require_login(self) -> None:
        """Try once to commit the command that makes login mandatory and registers this node's claim secret."""
        secret = await self._claims.bootstrap_secret()
        try:
            await self._node.execute(AskForSessions(digest_of(secret)), trio.current_time() + BOOTSTRAP_TIMEOUT_S)
        except NotDone as refused:
            # Stop trying if a member runs a release that does not know the command.
            self._may_be_new = refused.reason != reasons.EARLIER_RELEASE
        except OutcomeUnknown:
            pass  # the next attempt has the same secret, so it changes nothing if this one succeeds

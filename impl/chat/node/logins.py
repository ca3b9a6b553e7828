"""Makes a node require logins, unless its option ``trust_user_header`` is set.

The replicated state trusts the user id in a command until the cluster has an administrator. Until then, a node that
requires logins refuses by itself whatever the state would grant only because of that trust, as
``telegraft.spec.chat.logins`` specifies. It also keeps registration closed. This logs nothing that outlasts a change of
the option. The first administrator then needs a secret from a node's disk (``telegraft.impl.chat.node.claims``).
"""

from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeAlias

import msgspec
import structlog
import trio

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Command, Registration, Rejected, Reply, in_session
from telegraft.impl.chat.rules import join_links, registration
from telegraft.impl.chat.rules.accounts import SESSIONLESS
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import Consistency
from telegraft.impl.raft.messages import Entry
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

Execute: TypeAlias = Callable[[Command, Consistency], Awaitable[Reply]]

POLL_S: Final = 0.1
"""Interval between checks whether a trusting node has replayed its log."""

SESSION_NEEDED: Final = Rejected("session-needed", 0)

GRANTED_BY_TRUST: Final = frozenset(
    {
        commands.CloseAccount,
        commands.ListFiles,
        commands.MayBackUp,
        commands.MayOperate,
        commands.RemoveFiles,
        commands.ResetPassword,
        commands.SetAdministrator,
    }
)
"""The commands of administrators that the state allows to everyone while it trusts every caller."""

ON_REGISTRATION: Final = frozenset({commands.CreateUser, commands.Register, commands.FindRegistration})
"""The commands that create a user without a join link, and the query whether they may."""

CHECKED: Final = GRANTED_BY_TRUST | ON_REGISTRATION
"""The commands that a node executes through ``Logins.execute``."""

MAKE_LOGIN_MANDATORY: Final = (
    commands.AskForSessions,
    commands.ClaimAdministration,
    commands.RegisterByLink,
    commands.SetAdministrator,
)

log = structlog.get_logger()


class Logins:
    """Decides who may call one node."""

    def __init__(self, node: Node[AnyMachine]) -> None:
        self._node = node
        self._machine = node.machine
        self._is_trusting: Final = node.config.trust_user_header

        self.need_session: Final = frozenset() if self._is_trusting else frozenset(commands.DECLARATIONS) - SESSIONLESS
        """The commands that this node refuses outside a session, whatever the state would say."""

        self.may_trust_wrongly = self._is_trusting and not self._machine.needs_sessions and self._may_be_rolled_back()
        """Whether a crash may have rolled the database back to before login became mandatory. Until the log is
        replayed, stale reads without a session must then be linearizable."""

    def _may_be_rolled_back(self) -> bool:
        """Return whether an entry that has yet to be replayed could make login mandatory."""
        core = self._node.driver.core
        if core.commit_index < core.log.evicted:
            return True  # the safe assumption if the entries are not all in memory
        return any(map(_may_require_login, core.log.slice(core.commit_index + 1, core.log.last_index)))

    async def run(self, keep_claims: Callable[[], Awaitable[None]]) -> None:
        """Background task, which also runs ``Claims.run``."""
        if self._is_trusting:
            await self._confirm_trust()
        await keep_claims()

    async def _confirm_trust(self) -> None:
        """Wait until the log is replayed, and report if this node still trusts callers."""
        raft_log = self._node.driver.core.log
        recovered_index = raft_log.last_index
        while self._node.applier.applied_index < min(recovered_index, raft_log.last_index):  # noqa: ASYNC110
            await trio.sleep(POLL_S)

        self.may_trust_wrongly = False
        if not self._machine.needs_sessions:
            log.info("login is not required: user ids in requests are trusted", do="telegraft auth require USERNAME")

    def is_required(self) -> bool:
        """Return whether the callers of this node must log in."""
        return not self._is_trusting or self._machine.needs_sessions

    async def execute(self, command: Command, consistency: Consistency, execute: Execute) -> Reply:
        """Execute one of ``CHECKED``, unless only the lack of an administrator would allow it.

        Raises what ``execute`` raises.
        """
        session_id, request = in_session(command)
        if not self.is_required() or self._state_decides(request):
            return await execute(command, consistency)

        # The probe also checks the session, and lets this node catch up with a first administrator.
        probe = _probe_for(request)
        found = await execute(commands.QueryInSession(session_id, probe) if session_id else probe, "linearizable")
        if self._state_decides(request):
            return await execute(command, consistency)
        if isinstance(found, Rejected):
            return found
        if isinstance(request, commands.FindRegistration):
            return Registration(open=False)
        if not isinstance(request, commands.CreateUser | commands.Register):
            return Rejected("not-an-administrator", 0)

        # A retry must still get its stored response. That is all that a registration without a valid link can do.
        retry = commands.RegisterByLink(request.txn_id, request.username, password="", secret="")
        stored = await execute(retry, consistency)
        return registration.CLOSED if stored == join_links.INVALID else stored

    def _state_decides(self, request: object) -> bool:
        """Return whether the state answers this request as a node that requires logins must."""
        auth = self._machine.auth
        if type(request) in ON_REGISTRATION:
            return bool(auth.administrators)
        return auth.needs_sessions or _closes_own_account(request)


def _probe_for(request: Any) -> commands.FindRegistration | commands.MayOperate:
    if type(request) in ON_REGISTRATION:
        return commands.FindRegistration()
    return commands.MayOperate(request.actor)


def _closes_own_account(request: object) -> bool:
    return isinstance(request, commands.CloseAccount) and request.user_id == request.actor


def _may_require_login(entry: Entry) -> bool:
    """Return whether applying this log entry could make login mandatory."""
    try:
        command = commands.decode_command(entry.payload)
    except commands.UnknownSchema, ValueError, msgspec.MsgspecError:  # such as a batch or a configuration
        return False
    _, request = in_session(command)
    return isinstance(request, MAKE_LOGIN_MANDATORY)

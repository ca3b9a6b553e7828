"""The schema versions of the commands, and of what their arguments may hold.

Theory of operation
-------------------
While a group is upgraded, nodes of two releases carry out the same log. Each node announces the newest version that it
knows, and a leader proposes a command only if all members know its version (``impl.node.version_gate``).

The type of a command does not say enough. A node of an earlier release decodes a ``SendAbout`` of a kind that it has
never heard of, and drops an argument that it does not have. It then carries out something else than the other nodes,
without any error, and the replicas differ. So a command's version is the greatest of those of its type, of the kind
that it names, and of the arguments that were added later and are in use.

*To add* a writing command, a kind or an argument, raise ``SCHEMA_VERSION`` and enter the addition here with the new
version. What has no entry has a version that no node knows, and is refused by every leader. A version that was released
never gets another command, kind or argument. ``tests/released_commands.txt`` lists what each version has, and a test
compares it with the code.

A node that is far behind gets a snapshot, and no entries. If the rules of other commands depend on an addition, the
snapshot and the database need new formats, too (``impl.chat.store.snapshot_format``, ``impl.chat.store.database``).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple, get_args

from impl.chat.commands.accounts import (
    AccountQuery,
    AskForSessions,
    ClaimAdministration,
    CloseAccount,
    DeleteChat,
    EndOtherSessions,
    EndSession,
    ForgetTexts,
    LogIn,
    MakeToken,
    Register,
    ResetPassword,
    SetAdministrator,
    SetPassword,
    SetRegistration,
    UseSession,
)
from impl.chat.commands.chats import (
    ChatQuery,
    CreateChat,
    CreateUser,
    Describe,
    Invite,
    Join,
    Leave,
    MakePrivate,
    Manage,
    OpenDirect,
    Send,
    SendAbout,
)
from impl.chat.commands.plugin import CustomCommand, CustomQueries
from impl.chat.commands.user_views import MoveMarker, PersonalQuery, SetProfile

SCHEMA_VERSION: Final = 4
"""The newest version that this release knows. Version 2 has accounts, sessions, private chats, and messages about
others. Version 3 is that of ``impl.chat.commands.batch_entry``. Version 4 closes registration."""

UNKNOWN: Final = SCHEMA_VERSION + 1
"""The version of all that no release knows."""

COMMANDS: Final[dict[type, int]] = {
    CreateUser: 1,
    CreateChat: 1,
    Join: 1,
    Leave: 1,
    Send: 1,
    SendAbout: 2,
    MakePrivate: 2,
    Invite: 2,
    Manage: 2,
    Describe: 2,
    OpenDirect: 2,
    Register: 2,
    LogIn: 2,
    MakeToken: 2,
    UseSession: 2,
    SetPassword: 2,
    ResetPassword: 2,
    CloseAccount: 2,
    DeleteChat: 2,
    ForgetTexts: 2,
    EndSession: 2,
    EndOtherSessions: 2,
    SetAdministrator: 2,
    AskForSessions: 2,
    ClaimAdministration: 2,
    MoveMarker: 2,
    SetProfile: 2,
    CustomCommand: 2,
    SetRegistration: 4,
    # Queries do not enter the log.
    **dict.fromkeys(get_args(ChatQuery), 1),
    **dict.fromkeys((*get_args(AccountQuery), *get_args(PersonalQuery), *get_args(CustomQueries)), 2),
}
"""The first version that knows the command, with the arguments that it had then."""


class Values(NamedTuple):
    """The first versions that know the values of an argument.

    ``Values({"reply": 2, "pin": 5})`` is for an argument with a fixed set of values, and ``Values({0: 1}, others=5)``
    for one that version 5 has added with the default 0.
    """

    since: Mapping[object, int]
    others: int = UNKNOWN


ARGUMENTS: Final[dict[type, dict[str, Values]]] = {
    SendAbout: {"kind": Values({"reply": 2, "edit": 2, "delete": 2, "react": 2})},
    Manage: {"kind": Values({"remove": 2, "uninvite": 2, "moderator": 2, "member": 2, "owner": 2})},
    Describe: {"kind": Values({"name": 2, "topic": 2})},
}
"""The arguments whose values have versions of their own, by command."""

BY_TYPE: Final = {kind: version for kind, version in COMMANDS.items() if kind not in ARGUMENTS}
"""The versions of the commands whose type says enough: nearly all that a log holds."""


def version_of(command: object) -> int:
    """The first version that knows this command, which is not wrapped in a session, and all that it holds."""
    kind = type(command)
    held = [values.since.get(getattr(command, name), values.others) for name, values in ARGUMENTS.get(kind, {}).items()]
    return max([COMMANDS.get(kind, UNKNOWN), *held])

"""Short histories without concurrency. Together, their last calls get every reply of every command."""

from collections.abc import Iterator, Sequence
from functools import cache
from typing import NamedTuple

from telegraft.harness.chat.oracle.commands import name_of
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

FIRST_MS = 1 << 38
"""Gives ids of the real size, at which a float cannot tell neighbors apart."""


def id_at(position: int) -> int:
    """Return the id that is proposed for the call at this position of a history."""
    return (FIRST_MS + 10 * position) << spec.TIME_SHIFT


ANN, BOB, CY, TEA = map(id_at, range(4))
STRANGER = id_at(-1)

OPENING = (
    spec.CreateUser("a", "ann"),
    spec.CreateUser("b", "Bob"),
    spec.CreateUser("c", "Cý"),
    spec.CreateChat(ANN, "tea", "Thé"),
    spec.Join(BOB, TEA, "join"),
)
"""Ann owns a chat, in which Bob is a member and Cy is not."""

SEND = spec.Send(BOB, TEA, "send", "Café")
PRIVATE = spec.MakePrivate(ANN, TEA, "private")
INVITE = spec.Invite(ANN, TEA, "invite", CY)


def about(kind: str, remark: str = "") -> spec.SendAbout:
    return spec.SendAbout(BOB, TEA, kind, kind, 3, remark)


def manage(kind: str, user: int) -> spec.Manage:
    return spec.Manage(ANN, TEA, kind, kind, user)


def read(after: int, limit: int = 100) -> spec.ReadMessages:
    return spec.ReadMessages(ANN, TEA, after, limit)


SCRIPTS = (
    (SEND, read(0), read(0, 2), read(0, 0), read(3)),
    (SEND, about("reply", "Oui"), about("react", "+"), about("edit", "Tea"), read(3, 3)),
    (SEND, about("edit", "Tea"), about("delete"), read(2), about("reply")._replace(seq=9)),
    (PRIVATE, INVITE, spec.Decline(CY, TEA, "decline"), read(2), spec.Join(CY, TEA, "j")),
    (INVITE, manage("uninvite", CY), spec.Leave(BOB, TEA, "leave"), read(3), SEND),
    (manage("moderator", BOB), manage("member", BOB), manage("owner", BOB), read(2)),
    (manage("ban", BOB), spec.Join(BOB, TEA, "j"), INVITE._replace(user_id=BOB), manage("unban", BOB), read(2)),
    (manage("owner", CY), manage("remove", BOB), read(2), spec.ListMembers(ANN, TEA), spec.ListChats(BOB)),
    (spec.Describe(ANN, TEA, "n", "name", "Maté"), spec.Describe(ANN, TEA, "t", "topic", "Été"), read(2)),
    (INVITE, manage("remove", CY)),
    (SEND._replace(actor=ANN), about("delete")),
    (spec.ListMembers(CY, TEA), spec.Join(CY, TEA, "j"), spec.ListMembers(ANN, TEA)),
    (spec.LookUpUsers(ANN, (CY, STRANGER, ANN, BOB)), spec.FindUser("Cý"), spec.FindUser("cy")),
    (
        spec.OpenDirect(ANN, "direct", BOB),
        spec.ReadMessages(BOB, id_at(5), 0, 100),
        spec.Leave(BOB, id_at(5), "leave"),
        spec.Invite(BOB, id_at(5), "invite", CY),
        spec.OpenDirect(ANN, "other", STRANGER),
    ),
    (
        spec.OpenDirect(BOB, "direct", ANN),
        spec.CreateChat(ANN, "milk", "Milk"),
        spec.Describe(ANN, TEA, "t", "topic", "Été"),
        spec.ListChats(ANN),
        spec.ListChats(CY),
    ),
)


class Exchange(NamedTuple):
    command: spec.Command
    reply: spec.Reply

    @property
    def outcome(self) -> tuple[type, type | str]:
        """The type of the command, and that of the reply or the reason of the rejection."""
        return type(self.command), getattr(self.reply, "reason", type(self.reply))


def played(commands: Sequence[spec.Command], *, hides_lengths: bool = True) -> list[Exchange]:
    """Return the commands with the replies of the specification."""
    state = spec.initial()
    exchanges = []
    for position, command in enumerate(commands):
        stamped = command._replace(proposed_id=id_at(position)) if isinstance(command, spec.Write) else command
        state, reply = without_accounts.apply(state, stamped)
        exchanges.append(Exchange(command, spec.visible_reply(state, command, reply) if hides_lengths else reply))
    return exchanges


def _variants(command: spec.Command) -> Iterator[tuple[spec.Command, ...]]:
    """Yield calls to make in place of a command, so that it is rejected or changes nothing."""
    for field, value in (("actor", STRANGER), ("chat_id", STRANGER), ("actor", CY), ("actor", BOB), ("actor", ANN)):
        if field in command._fields:
            yield (command._replace(**{field: value}),)
    if isinstance(command, spec.Write):
        yield command, command._replace(txn_id="again")
    if isinstance(command, spec.WriteOnChat):
        yield spec.Send(command.actor, command.chat_id, command.txn_id, "first"), command
    if isinstance(command, spec.CreateChat | spec.OpenDirect):
        yield spec.CreateChat(command.actor, command.txn_id, "first"), command


@cache
def examples() -> dict[str, list[list[Exchange]]]:
    """Return histories by the name of their last command: one for each outcome, scripted query and scripted kind."""
    chosen: dict[object, list[Exchange]] = {}
    for script in SCRIPTS:
        commands = (*OPENING, *script)
        for at, command in enumerate(commands):
            history = played(commands[: at + 1])
            is_query = isinstance(command, spec.Query)
            if is_query:
                chosen[script, at] = history
            elif isinstance(command, spec.Manage | spec.SendAbout | spec.Describe):
                chosen.setdefault((history[-1].outcome, command), history)
            else:
                chosen.setdefault(history[-1].outcome, history)

            for variant in _variants(command):
                history = played((*commands[:at], *variant))
                if not is_query or isinstance(history[-1].reply, spec.Rejected):
                    chosen.setdefault(history[-1].outcome, history)

    by_name: dict[str, list[list[Exchange]]] = {}
    for history in chosen.values():
        by_name.setdefault(name_of(history[-1].command), []).append(history)
    return by_name

"""``Service`` is ``without_accounts.apply``: the same commands get the same replies, one by one."""

import random
from collections import Counter

import pytest

from telegraft.harness.chat.oracle.commands import ABOUT, COMMANDS, DESCRIBE, MANAGE
from telegraft.harness.chat.oracle.incremental_spec import Service
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

STEPS_MS = (0, 0, 1, 5, -3, 60_000, 1000, 30_000, -1000)
TEXTS = ("", "a", "b")
KINDS = {spec.Manage: MANAGE, spec.Describe: DESCRIBE}
SEEDS, COUNT = 30, 500

OFTEN = [kind for kind in COMMANDS if kind.name in ("join", "send", "send_about", "make_private", "manage")] * 6
"""Few messages are about one that can be edited, and few chats are made private twice."""

OPENING = (
    *(spec.CreateUser("t", name) for name in ("ann", "bob")),
    spec.CreateChat(1, "t", "tea"),
    *(spec.Invite(1, 3, "a", 2), spec.Decline(2, 3, "b"), spec.Manage(1, 3, "c", "ban", 2)),
    *(spec.Invite(1, 3, "d", 2), spec.Join(2, 3, "e")),
)
"""Gets the replies that random commands seldom do."""


def steps(seed):
    """Commands, their stamps and what the specification answers: few names, so that everything meets; ids as they are
    given out, and others."""
    draw = random.Random(seed)
    now_ms, ids, state = 1000, [0, 1, 7], spec.initial()
    for command in OPENING if seed == SEEDS - 1 else ():
        state, reply = without_accounts.apply(state, command)
        yield command, 0, reply, state
    for _ in range(COUNT):
        now_ms = max(0, now_ms + draw.choice(STEPS_MS))
        actor, chat, txn = draw.choice(ids), draw.choice(ids), draw.choice("pqrst")
        fields = {
            "actor": actor,
            "chat_id": chat,
            "txn_id": draw.choice((txn, txn, str(now_ms))),
            "text": draw.choice(TEXTS),
            "name": draw.choice(TEXTS),
            "username": draw.choice("uvwxyz"),
            "after": draw.choice((-1, 0, 1, 3)),
            "limit": draw.choice((-1, 0, 1, 100)),
            "user_ids": (chat, actor, 1),
            "user_id": draw.choice(ids),
            "seq": draw.choice((-1, 0, 2, 3, 3, 4)),
            "remark": draw.choice(TEXTS),
        }
        made = draw.choice((*COMMANDS, *OFTEN)).command
        fields["kind"] = draw.choice(KINDS.get(made, ABOUT))
        command = made(**{name: fields[name] for name in made._fields if name in fields})
        stamp = draw.choice([0, (now_ms << spec.TIME_SHIFT) + draw.randrange(3)])
        asked = command._replace(proposed_id=stamp) if isinstance(command, spec.Write) else command
        state, reply = without_accounts.apply(state, asked)
        ids += [getattr(reply, name) for name in ("user_id", "chat_id") if hasattr(reply, name)] * 3
        yield command, stamp, reply, state


def assert_same_replies(made):
    uses = Counter(spec.scope_of(command) for command, *_ in made if isinstance(command, spec.Write))
    service = Service()
    versions = []
    for command, stamp, reply, state in made:
        if isinstance(command, spec.Query):
            told = service.query(command)
        else:
            scope = spec.scope_of(command)
            stored = service.stored_responses(scope) if uses[scope] > 1 else None
            effect = service.write(command, stamp, spec.RULES_V11, stored)
            service, _ = service.after(effect)
            told = effect.reply
        assert (type(told), told) == (type(reply), reply), command
        assert service.visible_reply(command, told) == spec.visible_reply(state, command, reply), command
        versions.append((service, state))

    for service, state in random.Random(0).sample(versions, min(len(versions), 30)):  # every earlier one is intact
        assert service.chats() == [chat._replace(messages=chat.messages[-1:]) for chat in state.chats]
        for chat in state.chats:
            read = spec.ReadMessages(min(chat.members, default=0), chat.chat_id, 0, COUNT)
            assert service.query(read) == spec.query(state, read)


def test_replies_equal_those_of_the_specification():
    assert_same_replies(list(steps(SEEDS - 1)))


@pytest.mark.long
def test_replies_equal_those_of_the_specification_for_every_reply_in_the_command_table():
    seen = set()
    for seed in range(SEEDS):
        made = list(steps(seed))
        assert_same_replies(made)
        seen |= {(type(command), getattr(reply, "reason", type(reply))) for command, _, reply, _ in made}
    assert seen == {(kind.command, answer) for kind in COMMANDS for answer in (*kind.replies, *kind.rejections)}


def test_a_deletion_erases_old_edits_and_a_ban_appends_two_messages():
    state, made = spec.initial(), []
    for command in (
        *OPENING[:3],
        *(spec.Join(2, 3, "a"), spec.Send(2, 3, "b", "tea"), spec.SendAbout(2, 3, "c", "edit", 3, "pie")),
        *(spec.Manage(1, 3, "d", "ban", 2), spec.SendAbout(1, 3, "e", "delete", 3, ""), spec.Send(2, 3, "f", "hi")),
    ):
        state, reply = without_accounts.apply(state, command)
        made.append((command, 0, reply, state))
    assert_same_replies(made)

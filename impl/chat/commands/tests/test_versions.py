"""A version of the commands means the same in every release that knows it."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import get_args

import msgspec
import pytest

from impl.chat import commands
from impl.chat.commands import (
    ABOUT,
    DESCRIBE,
    MANAGE,
    CreateUser,
    Describe,
    Manage,
    Send,
    SendAbout,
    SetRegistration,
    UnknownSchema,
    Write,
    WriteInSession,
    decode_command,
    encode_command,
    schema_of,
)
from impl.chat.commands.batch_entry import BATCH_SCHEMA, can_batch
from impl.chat.commands.declarations import DECLARATIONS, SCHEMA_VERSION, UNKNOWN, Values
from model_checks.conformance.chat_lockstep import to_impl
from model_checks.conformance.chat_rules import walks
from model_checks.conformance.chat_rules.arguments import choices_for
from spec.chat import account_types

LIST = Path(__file__).with_name("released_commands.txt")

KINDS = {SendAbout: ABOUT, Manage: MANAGE, Describe: DESCRIBE}

WRITES = [kind for kind in get_args(Write) if kind is not WriteInSession]


def sample(kind, /, **held):
    """A command of this type, with the given arguments, and with defaults where there are some."""
    fields = msgspec.structs.fields(kind)
    return kind(**{**{field.name: None for field in fields if field.required}, **held})


def known():
    """What nodes of this release know: each command with its arguments, and each kind, with its version."""
    for name in commands.WriteInSteps.__struct_fields__:
        rules_version = commands.RULES_V6 if name == "rules_version" else 0
        yield f"WriteInSteps.{name}", schema_of(commands.WriteInSteps(0, CreateUser("t", "ann"), 1, rules_version))
    for command in WRITES:
        kinds = KINDS.get(command, ())
        given = {"kind": kinds[0]} if kinds else {}
        for field in msgspec.structs.fields(command):
            values = DECLARATIONS[command].values.get(field.name)
            is_later = values is not None and not field.required
            if is_later and values.others == UNKNOWN:  # it has a fixed set of values
                for value in values.since.keys() - {field.default}:
                    yield f"{command.__name__}.{field.name} {value}", schema_of(sample(command, **{field.name: value}))
                continue
            version = values.others if is_later else schema_of(sample(command, **given))
            yield f"{command.__name__}.{field.name}", version
        for kind in kinds:
            yield f"{command.__name__} {kind}", schema_of(sample(command, kind=kind))


def problems(now, released, schema_version=SCHEMA_VERSION):
    """How this release, which announces ``schema_version``, differs from what earlier ones know, with the remedy."""
    newest = max(released.values())
    for name in released.keys() - now.keys():
        yield f"{name} has gone, and logs have it"
    for name, version in now.items():
        if released.get(name, version) != version:
            yield f"{name} is of version {released[name]}, and not {version}"
        elif name not in released and not newest < version <= schema_version:
            yield f"{name} is new: give it version {newest + 1} in impl/chat/commands/declarations.py"
        elif name not in released:
            yield f"{name} is new: add the line `{version} {name}` to {LIST.name}"


def released():
    lines = [line.split(" ", 1) for line in LIST.read_text().splitlines() if not line.startswith("#")]
    return {name: int(version) for version, name in lines}


def test_each_version_has_what_it_was_released_with():
    assert sorted(problems(dict(known()), released())) == []


def test_every_argument_that_names_a_kind_has_a_version_for_each():
    assert {kind for kind in WRITES if "kind" in kind.__struct_fields__} == KINDS.keys()
    assert {kind: (*DECLARATIONS[kind].values["kind"].since,) for kind in KINDS} == KINDS


@pytest.mark.long
def test_a_new_kind_needs_a_new_version(monkeypatch):
    following = SCHEMA_VERSION + 1
    monkeypatch.setitem(KINDS, SendAbout, (*ABOUT, "pin"))
    wanted = [f"SendAbout pin is new: give it version {following} in impl/chat/commands/declarations.py"]
    assert [*problems(dict(known()), released())] == wanted  # it has none
    monkeypatch.setitem(DECLARATIONS[SendAbout].values["kind"].since, "pin", 2)
    assert [*problems(dict(known()), released())] == wanted  # it has that of the other kinds
    monkeypatch.setitem(DECLARATIONS[SendAbout].values["kind"].since, "pin", following)
    wanted = [f"SendAbout pin is new: add the line `{following} SendAbout pin` to {LIST.name}"]
    assert [*problems(dict(known()), released(), following)] == wanted


def test_released_versions_cannot_change():
    before = {"Send.text": 1, "Send.actor": 1}
    assert [*problems({"Send.text": 2, "Send.actor": 1}, before)] == ["Send.text is of version 1, and not 2"]
    assert [*problems({"Send.text": 1}, before)] == ["Send.actor has gone, and logs have it"]


def test_a_command_of_an_unknown_kind_is_of_a_version_that_no_node_reads():
    pin = SendAbout(1, 2, "t", "pin", 3, "")
    for command in (pin, WriteInSession(4, pin)):
        assert schema_of(command) == UNKNOWN == SCHEMA_VERSION + 1
        with pytest.raises(UnknownSchema, match=f"schema version {UNKNOWN}"):
            decode_command(encode_command(command))


def test_an_argument_that_was_added_later_counts_if_it_is_used(monkeypatch):
    monkeypatch.setitem(DECLARATIONS[Send].values, "text", Values({"": 1}, others=4))
    monkeypatch.delitem(commands._VERSION_BY_TYPE, Send)
    assert [schema_of(Send(1, 2, "t", text)) for text in ("", "x")] == [1, 4]


def test_session_wrapper_counts_toward_the_command_version():
    inner = CreateUser("t", "ann"), SendAbout(1, 2, "t", "edit", 3, ""), SetRegistration(1, True)
    assert [schema_of(command) for command in inner] == [1, 2, 4]
    assert [schema_of(WriteInSession(7, command)) for command in inner] == [2, 2, 4]


def test_commands_newer_than_the_batch_format_get_their_own_entries():
    plain = WriteInSession(7, Send(1, 2, "t", "x"))
    assert can_batch([plain, plain])
    assert not can_batch([plain, WriteInSession(7, SetRegistration(1, True))])
    assert BATCH_SCHEMA == 3


def test_token_with_a_released_scope_is_exchanged_with_earlier_releases():
    fields = ["actor", "secret", "label", "may_write", "only_chat", "lasts_ms", "proposed_id"]
    earlier = msgspec.defstruct("MakeToken", fields, array_like=True, tag=30)
    values = 1, "s", "bot", True, 2, 3, 4
    payload = encode_command(commands.MakeToken(*values))
    assert payload[0] == 2
    assert msgspec.msgpack.decode(payload[1:], type=earlier) == earlier(*values)
    written_by_ae9908a0 = bytes.fromhex("02981e01a173a3626f74c3020304")
    assert decode_command(written_by_ae9908a0) == commands.MakeToken(*values)


@pytest.mark.parametrize("kind", walks.WRITES)
def test_an_entry_has_the_version_of_its_newest_part_and_the_leader_adds_no_needless_part(kind):
    requests = product(*choices_for(kind, {"scope": ["", *account_types.NARROW_SCOPES]}))
    rules_versions = (0, commands.RULES_V6, commands.RULES_V7)
    for fields, session_id, step_limit, rules_version in product(requests, (0, 1), (0, 1), rules_versions):
        request = to_impl(kind(*fields))
        declared = commands.DECLARATIONS[type(request)]
        values = [known.since.get(getattr(request, name), known.others) for name, known in declared.values.items()]
        own = max(declared.since, *values, commands.DECLARATIONS[commands.LogIn].since if session_id else 1)

        write = commands.WriteInSession(session_id, request) if session_id else request
        write = commands.with_step_limit(write, step_limit, rules_version)
        needed = own
        if isinstance(write, commands.WriteInSteps):
            needed = max(own, commands.STEPS_SINCE, write.rules_version)
        assert commands.encode_command(write)[0] == needed
        assert needed <= max(own, rules_version, commands.STEPS_SINCE if step_limit else 1)

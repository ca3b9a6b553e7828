"""A version of the commands means the same in every release that knows it."""

import shutil
from itertools import product
from pathlib import Path

import msgspec
import pytest

from telegraft.dev.compatibility import released_commands
from telegraft.dev.compatibility.released_commands import current, problems, recorded
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import (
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
    WriteInSession,
    decode_command,
    encode_command,
    schema_of,
)
from telegraft.impl.chat.commands.batch_entry import BATCH_SCHEMA, can_batch
from telegraft.impl.chat.commands.declarations import DECLARATIONS, SCHEMA_VERSION, UNKNOWN, Values
from telegraft.model_checks.conformance.chat_lockstep import to_impl
from telegraft.model_checks.conformance.chat_rules.arguments import choices_for
from telegraft.model_checks.conformance.chat_rules.scenarios import walks
from telegraft.spec.chat import account_types

KINDS = {SendAbout: ABOUT, Manage: MANAGE, Describe: DESCRIBE}


def test_every_argument_that_names_a_kind_has_a_version_for_each():
    for command, declared in DECLARATIONS.items():
        if declared.is_write and "kind" in command.__struct_fields__:
            assert "kind" in declared.values, f"impl/chat/commands/declarations: {command} needs kind=Values(...)"
    assert {kind: (*DECLARATIONS[kind].values["kind"].since,) for kind in KINDS} == KINDS


def test_a_new_kind_needs_a_new_version(monkeypatch):
    before = {name: version for name, version in current().items() if version <= SCHEMA_VERSION}
    monkeypatch.setitem(DECLARATIONS[SendAbout].values["kind"].since, "example", 2)
    in_declarations, in_formats = problems(current(), before, SCHEMA_VERSION)
    assert f"SendAbout example is new, so give it the version {SCHEMA_VERSION + 1}" in in_declarations
    assert f"commands={SCHEMA_VERSION + 1}" in in_formats


def test_only_an_unreleased_version_may_change():
    before = {"Send.text": 1, "Send.color": 2}
    assert [*problems({"Send.text": 2}, before, 1)] == ["Send.text was released in version 1, not 2"]
    assert [*problems({}, before, 1)] == ["Send.text was released in version 1, and must stay"]
    assert [*problems({"Send.text": 1, "Send.size": 2}, before, 1)] == []


@pytest.mark.parametrize("rules", [(), (6, 7)])
def test_generator_refuses_other_rules_for_a_released_write(rules, monkeypatch, tmp_path):
    monkeypatch.setattr(released_commands, "LIST", Path(shutil.copy(released_commands.LIST, tmp_path)))
    before = recorded()
    monkeypatch.setitem(DECLARATIONS, Describe, DECLARATIONS[Describe]._replace(rules=rules))
    with pytest.raises(SystemExit, match="Describe name under rules"):
        released_commands.main()
    assert recorded() == before


def test_a_command_of_an_unknown_kind_is_of_a_version_that_no_node_reads():
    unknown = SendAbout(1, 2, "t", "unknown", 3, "")
    for command in (unknown, WriteInSession(4, unknown)):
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

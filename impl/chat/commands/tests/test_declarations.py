"""A declaration has safe defaults, and names its mistakes."""

from unittest.mock import patch

import msgspec
import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import DECLARATIONS, RULES_VERSIONS, SCHEMA_VERSION
from telegraft.impl.chat.commands.declarations import registry
from telegraft.impl.chat.commands.traits import Access, Reads
from telegraft.impl.chat.rules.dispatch import WithinBudget
from telegraft.model_checks.conformance.chat_lockstep import pair_with_spec


@pytest.fixture(autouse=True)
def _restored_declarations():
    with patch.dict(DECLARATIONS), patch.dict(registry._NAMES_BY_TAG):
        yield


def declare(since=SCHEMA_VERSION, tag=9999, access=Access.USER, **traits):
    command = msgspec.defstruct("Example", ["actor", "proposed_id", ("kind", str, "")], array_like=True, tag=tag)
    return registry.declare(since, commands.Done, access=access, **traits)(command)


def test_new_write_gets_a_step_limit_and_the_newest_rules():
    write = declare()(actor=1, proposed_id=2)
    logged = commands.with_step_limit(write, step_limit=10, rules_version=SCHEMA_VERSION)
    assert (logged.step_limit, logged.rules_version) == (10, max(RULES_VERSIONS))


def test_new_kind_of_an_old_write_gets_the_newest_rules_and_leaves_the_other_kinds_alone():
    command = declare(since=2, kind=registry.Values({"old": 2, "new": SCHEMA_VERSION}))
    old = command(1, 2, "old")
    new = command(1, 2, "new")
    assert commands.with_step_limit(old, 10, SCHEMA_VERSION) == old
    assert commands.with_step_limit(new, 10, SCHEMA_VERSION) == commands.WriteInSteps(0, new, 10, max(RULES_VERSIONS))


def test_new_command_is_denied_to_tokens_and_takes_no_shortcut():
    declared = DECLARATIONS[declare()]
    assert not declared.tokens
    assert declared.reads is Reads.ANYTHING


@pytest.mark.parametrize("other", [commands.Join, *commands.IN_SESSION, commands.WriteInSteps, WithinBudget])
def test_repeated_tag_names_both_commands(other):
    with pytest.raises(TypeError, match=f"Example and {other.__name__} both have the tag"):
        declare(tag=other.__struct_config__.tag)


@pytest.mark.parametrize(
    ("traits", "error"), [({"token": True}, "token is neither"), ({"access": Access.MEMBER}, "needs the field chat_id")]
)
def test_trait_that_would_have_no_effect_is_refused(traits, error):
    with pytest.raises(TypeError, match=error):
        declare(**traits)


def test_command_that_the_specification_lacks_or_defines_differently_is_reported():
    with pytest.raises(AssertionError, match=r"spec/chat/types\.py: add Example"):
        pair_with_spec(declare())
    with pytest.raises(AssertionError, match=r"Join has the fields \('actor', 'chat_id'"):
        pair_with_spec(msgspec.defstruct("Join", ["chat_id", "actor", "txn_id", "proposed_id"]))

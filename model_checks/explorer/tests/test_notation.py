"""Each value has one canonical text, the same in every process, which parses back to it."""

import os
import subprocess
import sys
from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from telegraft.model_checks.counterexamples.tests import lock
from telegraft.model_checks.counterexamples.tests.lock import Ask, Give, Request, Token, Use
from telegraft.model_checks.explorer.notation import (
    NotationError,
    Vocabulary,
    action_name,
    action_parameters,
    action_text,
    digest_of,
    text_of,
)
from telegraft.spec.raft.state import Configuration


class Role(Enum):
    LEADER = 1


class Entry(NamedTuple):
    term: int
    value: Any


@dataclass(frozen=True)
class Log:
    entries: tuple[Any, ...]
    base: int = 0


class General(NamedTuple):
    """One class for all actions of a specification."""

    name: str
    server: int | None = None
    other: int | None = None


class Held(NamedTuple):
    name: str
    parameters: tuple[Any, ...]


class Spread(NamedTuple):
    """One class for all actions: of whom, and the rest in a row."""

    name: str
    server: int = 0
    arguments: tuple[Any, ...] = ()


class Vote(NamedTuple):
    """Says itself what it is; what equals it says another word."""

    term: int
    mtype: str = "Vote"


class Published(NamedTuple):
    mtype: str
    mterm: int


PLAIN = st.one_of(
    st.none(), st.booleans(), st.integers(), st.text(max_size=6), st.binary(max_size=4), st.sampled_from(["None", "a"])
)
VALUES = st.recursive(
    st.one_of(PLAIN, st.just(Role.LEADER)),
    lambda inner: st.one_of(
        st.lists(inner, max_size=3).map(tuple),
        st.frozensets(inner, max_size=3),
        st.builds(Entry, st.integers(), inner),
        st.builds(Log, st.lists(inner, max_size=2).map(tuple)),
    ),
    max_leaves=8,
)

HERE = Vocabulary(type("Anything", (), {"__module__": __name__})())


@pytest.mark.long
@given(VALUES)
def test_values_round_trip_through_text(value: Any) -> None:
    text = text_of(value)
    assert HERE.value(text) == value
    assert text_of(HERE.value(text)) == text
    assert text.isprintable(), "nothing hides, nothing breaks a line"


@pytest.mark.long
@given(VALUES, VALUES)
def test_different_values_have_different_texts(one: Any, other: Any) -> None:
    if one != other:
        assert text_of(one) != text_of(other)


def test_a_tag_that_repeats_the_class_name_is_omitted() -> None:
    """A field ``mtype`` that holds the name of the class is the class."""
    for value, text in (
        (Vote(3), "Vote(term=3)"),
        (Vote(3, "Veto"), "Vote(term=3, mtype=Veto)"),
        (Published("Published", 2), "Published(mterm=2)"),
        (Published("Other", 2), "Published(mtype=Other, mterm=2)"),
    ):
        assert text_of(value) == text
        assert HERE.value(text) == value
    assert HERE.value("Vote(3, mtype=Vote)") == HERE.value("Vote(3)") == Vote(3)
    assert HERE.value("Published(Published, 2)") == Published("Published", 2)


def test_only_identifier_like_strings_are_unquoted() -> None:
    assert text_of(("leader", "None", "True", "a b", "", "é", "\u202e", "\n")) == (
        "(leader, 'None', 'True', 'a b', '', 'é', '\\u202e', '\\n')"
    )


@pytest.mark.long
def test_texts_are_the_same_in_every_process() -> None:
    code = (
        "from telegraft.model_checks.explorer.notation import text_of; "
        "print(text_of(frozenset({'b', 'a', 'c', ('x', frozenset({'q', 'r'}))})))"
    )
    explanation = {
        subprocess.run(
            [sys.executable, "-P", "-c", code],
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for seed in ("0", "1", "2")
    }
    assert explanation == {"{(x, {q, r}), a, b, c}\n"}


@pytest.mark.parametrize(
    ("action", "name", "parameters", "text"),
    [
        (Ask(2, 1), "Ask", {"server": 2, "other": 1}, "Ask(2, 1)"),
        (General("Timeout", 2), "Timeout", {"server": 2}, "Timeout(2)"),
        (General("Send", None, 2), "Send", {"other": 2}, "Send(2)"),
        (General("Stop"), "Stop", {}, "Stop"),
        (General("Send", 1, 2), "Send", {"server": 1, "other": 2}, "Send(1, 2)"),
        (Held("Vote", (1, "a b")), "Vote", {"1": 1, "2": "a b"}, "Vote(1, 'a b')"),
        (Spread("Append", 2, (1, 0, 1)), "Append", {"server": 2, "2": 1, "3": 0, "4": 1}, "Append(2, 1, 0, 1)"),
        (Spread("Drop", 0, (Vote(3),)), "Drop", {"1": Vote(3)}, "Drop(Vote(term=3))"),
        (Spread("Ask", 1, ((1, 2), ())), "Ask", {"server": 1, "2": (1, 2), "3": ()}, "Ask(1, (1, 2), ())"),
        (Spread("Timeout", 3), "Timeout", {"server": 3}, "Timeout(3)"),
        (("BecomeLeader", 2), "BecomeLeader", {"1": 2}, "BecomeLeader(2)"),
        ("Stop", "Stop", {}, "Stop"),
        (General("two words", 1), "two words", {"server": 1}, "'two words'(1)"),
    ],
)
def test_every_form_of_action_is_parsed(action: Any, name: str, parameters: dict[str, Any], text: str) -> None:
    assert (action_name(action), action_parameters(action), action_text(action)) == (name, parameters, text)
    vocabulary = Vocabulary(lock, [action])
    assert vocabulary.action(text) == action, "and read back"


def test_an_action_that_was_never_seen_is_built_like_one_that_was() -> None:
    vocabulary = Vocabulary(lock, [Use(1), Give(1, Request(2, 1)), Ask(1, 2)])
    assert vocabulary.action("Use(7)") == Use(7)
    assert vocabulary.action(" Ask( other = 4, server=3 ) ") == Ask(3, 4)
    assert vocabulary.action("Give(2, Request(1, dest=2))") == Give(2, Request(1, 2))
    assert vocabulary.action("Give(2, Token(1, 2, -1))") == Give(2, Token(1, 2, -1))  # type: ignore[arg-type]


def test_an_action_without_an_example_is_built_by_the_names_of_its_parameters() -> None:
    vocabulary = Vocabulary(lock, [General("Stop")], ["Stop", "Send"])
    assert vocabulary.action("Send(server=2)") == General("Send", 2)
    with pytest.raises(NotationError, match="by name, server, other, as in Send\\(server=1\\)"):
        vocabulary.action("Send(2)")
    with pytest.raises(NotationError, match="unexpected keyword"):
        vocabulary.action("Send(peer=2)")
    with pytest.raises(NotationError, match="not known how it is written"):
        Vocabulary(lock, [Use(1)], ["Send"]).action("Send(2)")


def test_positions_fill_the_fields_that_they_fit_and_then_the_rest() -> None:
    vocabulary = Vocabulary(lock, [Spread("Timeout", 1)], ["Fsync", "Drop"])
    assert vocabulary.action("Fsync(2, 1)") == Spread("Fsync", 2, (1,))
    assert vocabulary.action("Fsync(server=2)") == Spread("Fsync", 2)
    assert vocabulary.action("Drop(Request(1, 2))") == Spread("Drop", 0, (Request(1, 2),))


def test_a_default_value_is_not_a_parameter() -> None:
    vocabulary = Vocabulary(lock, [Spread("Timeout", 1), Spread("Append", 2, (1, 0))])
    for text, explanation in (
        ("Timeout(0)", "Timeout takes 1 parameter (server), as in Timeout(1); 0 stands for none"),
        ("Append(0, 1, 2)", "Append takes 3 parameters, as in Append(2, 1, 0); 0 stands for none"),
        ("Append(2, (1, 0))", "Append takes 3 parameters, as in Append(2, 1, 0)"),
    ):
        with pytest.raises(NotationError) as caught:
            vocabulary.action(text)
        assert str(caught.value) == explanation


@pytest.mark.parametrize("text", ["9" * 100_001, "(" * 61 + ")" * 61])
def test_a_value_that_is_too_long_or_too_deep_is_not_read(text: str) -> None:
    with pytest.raises(NotationError, match="too long or too deep"):
        HERE.value(text)


@pytest.mark.parametrize(
    ("text", "explanation"),
    [
        ("Usee(1)", "did you mean Use?"),
        ("use(1)", "did you mean Use?"),
        ("Quux(1)", "there are Ask, Give, Use"),
        ("Use", "Use takes 1 parameter (server), as in Use(1)"),
        ("Use(1, 2)", "Use takes 1 parameter (server), as in Use(1)"),
        ("Use(other=1)", "Use takes 1 parameter (server), as in Use(1)"),
        ("Use(1, server=1)", "Use takes 1 parameter (server), as in Use(1)"),
        ("Give(1, Requst(1, 2))", "nothing is named Requst here: did you mean Request?"),
        ("Give(1, Request(1))", "Request: "),
        ("Use(1", "cannot be read"),
        ("", "cannot be read"),
        ("1 + 1", "is not an action"),
        ("Use(1 + 1)", "is not a plain value"),
        ("Use(__import__('os').system('true'))", "is not a plain value"),
        ("Use(**{})", "is not an action"),
        ("Use({Request})", ""),
        ("Use(Role.KING)", "Role.KING is not a known value"),
        ("Use(" * 70 + ")" * 70, "too long or too deep"),
        ("Use(" + "9" * 4000 + ")", "at most 4,000 characters"),
        ("Use(" + "9" * 3900 + ")", "a number of 12,956 bits is too large: at most 1,024"),
        ("Use(-0x" + "f" * 3900 + ")", "a number of 15,600 bits is too large: at most 1,024"),
        ("Use(1e999)", "too large"),
        ("Use(" + "1+" * 1900 + "1)", "+1+1... in 'Use(1+1"),
        ("Use(a" + ".a" * 1900 + ")", "is not a plain value"),
        ("Use(\x00)", "cannot be read"),
    ],
)
def test_an_invalid_action_is_rejected_with_a_message(text: str, explanation: str) -> None:
    vocabulary = Vocabulary(lock, [Use(1), Give(1, Request(2, 1)), Ask(1, 2)])
    if not explanation:  # odd, and harmless: a word
        vocabulary.action(text)
        return
    with pytest.raises(NotationError) as caught:
        vocabulary.action(text)
    assert explanation in str(caught.value)
    assert len(str(caught.value)) < 300


def test_digests_distinguish_lists_of_texts() -> None:
    assert digest_of("ab", "c") != digest_of("a", "bc")
    assert digest_of("a") == digest_of("a")
    assert digest_of("\ud800")


def test_text_that_released_paths_digest_shows_incarnations_only_where_they_are_set():
    assert text_of(Configuration((1,))) == "Configuration(voters=(1,), outgoing=(), learners=())"
    assert text_of(Configuration((1,), incarnations=((1, 2),))).endswith("incarnations=((1, 2),))")

"""The implementation finds the words and the mentions that the specification defines."""

import unicodedata

import pytest
from hypothesis import given

from telegraft.impl.chat import text as rules
from telegraft.impl.chat import unicode_14
from telegraft.impl.chat.tests import texts
from telegraft.impl.chat.tests.texts import every_character
from telegraft.spec.chat.texts import mentions, search


@pytest.mark.long
@texts.SEEDED
@given(texts.unicode)
def test_words_match_the_specification(text):
    assert (rules.words_in(text), rules.terms_in(text)) == (search.words_in(text), search.terms_in(text))


@pytest.mark.long
def test_every_character_is_treated_alike():
    assert unicode_14.WORD_CHARACTERS == search.WORD_CHARACTERS
    scripts = (c for c in every_character() if c < "\u3400" or "\ua000" <= c < "\uac10" or "\ud7a0" < c < "\U00020000")
    text = " ".join(f"{ord(c):x}{c}z" for c in scripts if unicodedata.category(c) not in ("Cn", "Co"))
    assert rules.terms_in(text) == search.terms_in(text)


@pytest.mark.parametrize(
    "run",
    ["\ufdfa", "\u0f73", "\u0f74\u0640\u0f71", "\u3316\uac01", "\u0f74\u0345\u3099", "\xe9\u0f74\u0f71 a"],
    ids=ascii,
)
def test_words_that_are_decomposed_in_pieces_match_the_specification(run):
    text = f"\u304b{run * 300}z"
    assert rules.terms_in(text) == search.terms_in(text)


@texts.SEEDED
@given(texts.markdown)
def test_mentions_match_the_specification(text):
    assert tuple(rules.names_in(text)) == mentions.names_in(text)


@pytest.mark.parametrize("ending", ["", " caf\xe9", "\N{BELL}x\N{BELL}\ufe0fy", "\u2603\xe9\U0001f004z" * 200])
def test_a_result_is_verified_with_the_specified_terms(ending):
    text = "".join(f"A{code}{chr(code)}" for code in range(128)) + "end" + ending
    terms = search.terms_in(text)
    assert rules.terms_in(text) == terms
    for words in {"a1"}, {"end"}, {"a1", "cafe"}, {"caf"}, {"x", "y"}, {"z"}:
        assert rules.has_terms(text, frozenset(words)) == (words <= terms)

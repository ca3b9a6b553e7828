"""The rules for each kind of text, by example and as properties."""

import hashlib
import re
import unicodedata
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from telegraft.impl.chat import text as rules
from telegraft.impl.chat.tests import texts
from telegraft.impl.chat.tests.texts import every_character
from telegraft.impl.chat.text import (
    SCANNED_AT_ONCE,
    _separators,
    clean_line,
    clean_paragraph,
    has_terms,
    names_in,
    normalize_reaction,
    terms_in,
    words_in,
)
from telegraft.impl.chat.unicode_14 import WORD_CHARACTERS
from telegraft.impl.http.limits import REACTION_MAX_CHARACTERS

FORMS = ("NFC", "NFD", "NFKC", "NFKD")
forms = st.sampled_from(FORMS)

SCOTLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
KISS = "\U0001f469\U0001f3fd\u200d\u2764\ufe0f\u200d\U0001f48b\u200d\U0001f468\U0001f3ff"
EMOJI = (SCOTLAND, KISS, "1\ufe0f\u20e3", "\u00a9\ufe0f", "\u2139\ufe0f", "\U0001f3f3\ufe0f\u200d\u26a7\ufe0f")


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("@ann", "ann"),
        ("Ask @Ann, or @bob.c-d_e...", "ann bob.c-d_e bob.c-d_e..."),
        ("@ann_ hello", "ann_"),
        ("@ann's **@bob** @cy/@di @@ed", "ann bob cy di ed"),
        ("你好@ann再见 @bob님 \u05dc@cy", "ann bob cy"),
        ("@année @anne\u0301e @ann\u0430 @ann\u00adika", ""),
        ("ann@bob.example josé@ann @ann@bob.example @ @. @-x \\@ann", ""),
        ("https://example.org/@ann/clip example.org/@ann http://x/?to=@ann [a](/@ann) www.x.org?@ann", ""),
        ("https://example.org @ann https://example.org\uff0c@bob [@cy](https://example.org)", "ann bob cy"),
        ("`@ann` ``a ` @ann`` `a\n@ann` @bob", "bob"),
        ("` @ann\n\n` @bob\n\n\\` @cy `", "ann bob cy"),
        ("```py\r\n@ann\r\n\r\n@ann\r\n```\r\n@bob\n~~~~\n~~~\n@ann", "bob"),
        ("> ```\n> @ann\n\n@bob", "bob"),
        ("- ```\n  @ann\n  ```\n- @bob", "bob"),
        ("    @ann\na\n    @bob\nb\n\n\t@ann\n- a\n\n    @cy", "bob cy"),
    ],
)
def test_mentioned_names_are_extracted(text, names):
    assert names_in(text) == names.split()


@pytest.mark.long
@texts.SEEDED
@given(st.text("aw1._-", max_size=9).map("n{}".format), st.sampled_from(["", " a", ",", "?", ")", "님"]))
def test_every_username_can_be_mentioned_and_no_shorter_one_is(name, rest):
    assert set(names_in(f"hi @{name.upper()}{rest}")) == {name, name.rstrip(".-")}


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("outage", "\u26a0\ufe0foutage"),
        ("info first", "\u2139\ufe0finfo 1\ufe0f\u20e3first"),
        ("widget tm", "Widget\u2122"),
        ("lodz tromso da nang aero strasse isik", "Łódź Tromsø Đà Nẵng Ærø Straße I\u015f\u0131k"),
        ("Łódź", "lodz"),
        ("cooperate", "co\u00adoper\u200fate"),
        ("서울 api 좋아", "서울에서 API를 좋아ㅋㅋ"),
        ("میخواهم خواهم", "می\u200cخواهم"),
        ("東京", "東京で"),
        ("人", "\u2f08"),
        ("كتاب احمد 12", "وَالْكِتَابُ لأحمد \u0661\u0662"),
        ("ירושלים ספר", "ובִירוּשָׁלַיִם בית\u05beספר"),
        ("м'ясо", "м\u02bcясо"),
    ],
)
def test_query_finds_matching_texts(query, text):
    assert words_in(query)
    assert words_in(query) <= terms_in(text)


@pytest.mark.parametrize(("query", "text"), [("서울", "울산에서"), ("tea", "téam"), ("か", "が"), ("कम", "काम")])
def test_query_does_not_find_other_texts(query, text):
    assert not words_in(query) <= terms_in(text)


@pytest.mark.long
@texts.SEEDED
@given(texts.unicode)
def test_a_text_is_found_by_itself_and_by_each_of_its_words(text):
    assert words_in(text) <= terms_in(text)
    assert all(words_in(word) == {word} for word in words_in(text))


@pytest.mark.parametrize(
    ("text", "cleaned"),
    [
        ("Maria \u202e", "Maria "),
        ("\u2067Ma\u200bri\u200da\x9b\u3164\ufeff\U000e0041\u2069", "Maria"),
        ("a\r\nb\u2028c", "a b c"),
        ("\u200d\ufe0f", ""),
        *((kept, kept) for kept in (*EMOJI, "می\u200cخواهم", "ශ්\u200dරී", "葛\U000e0100", "Jose\u0301")),
    ],
)
def test_names_are_cleaned(text, cleaned):
    assert clean_line(text) == cleaned


@pytest.mark.long
@texts.SEEDED
@given(texts.unicode)
@example("a\u0301\u200c")
def test_cleaning_is_idempotent_and_leaves_no_controls(text):
    for clean in (clean_line, clean_paragraph, normalize_reaction):
        assert clean(clean(text)) == clean(text)
    assert not re.search("[\0-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f]", clean_line(text))


@pytest.mark.parametrize("emoji", EMOJI)
def test_any_emoji_is_a_reaction(emoji):
    assert normalize_reaction(emoji) == emoji
    assert len(emoji) <= REACTION_MAX_CHARACTERS


@pytest.mark.long
@texts.SEEDED
@given(texts.unicode, forms, forms)
def test_a_password_matches_in_any_form(password, chosen, typed):
    chosen_as, typed_as = rules.normalize(chosen, password), rules.normalize(typed, password)
    assert rules.password_forms(typed_as)[0] == rules.normalize_password(chosen_as)
    assert password in rules.password_forms(password)  # as an earlier release hashed it
    assert rules.normalize("NFD", password) in rules.password_forms(rules.normalize("NFC", password))


@pytest.mark.long
def test_unicode_table_matches_its_definition():
    """The table is that of Unicode 14.0, and Python's later version has more characters."""
    characters = every_character()
    listed = set(re.findall(f"[{WORD_CHARACTERS}]", "".join(characters)))
    described = {c for c in characters if unicodedata.category(c)[0] in "LNM" or unicodedata.normalize("NFKD", c) != c}
    assert listed < described
    decomposed = unicodedata.normalize("NFD", " ".join(sorted(listed)))
    assert rules.normalize("NFC", decomposed) == unicodedata.normalize("NFC", decomposed)


@pytest.mark.long
def test_every_python_gives_the_same_results():
    """The digest was recorded on Unicode 14.0. Later tables must not change it.

    If a rule changes, raise ``search_index.VERSION`` or ``derived.RULES_OFFSET``, and record the digest again."""
    sample = [c for c in every_character() if not ("\u3400" < c < "\u9ff0" or (ord(c) % 16 and c > "\U00020000"))]
    text = "\u0301a".join(sample)
    results = [
        " ".join(sorted(set(rules.indexed_text(text).split()))),
        rules.normalize_password(text),
        normalize_reaction(text),
        " ".join(str(len(names_in(f"@a{c}"))) for c in sample[::7]),
    ]
    assert hashlib.sha256("".join(results).encode()).hexdigest()[:16] == "e63324210437ecad"


def test_separators_are_scanned_in_short_pieces_and_only_if_needed(monkeypatch):
    scanned = []
    separators = _separators()
    recording = SimpleNamespace(sub=lambda space, text: scanned.append(len(text)) or separators.sub(space, text))
    monkeypatch.setattr("telegraft.impl.chat.text._separators", lambda: recording)

    assert has_terms("noise " + "\N{SNOWMAN}" * 4000, frozenset({"noise"}))
    assert not scanned
    assert terms_in("noise" + "\N{BELL}" * 4000) == {"noise"}
    assert sum(scanned) < 20
    assert terms_in("noise" + "\N{SNOWMAN}" * 4000) == {"noise"}
    assert max(scanned) == SCANNED_AT_ONCE


@pytest.mark.parametrize("run", ["\u0f73", "\u0f74\u0640\u0f71"], ids=ascii)
def test_no_call_has_to_order_a_long_run_of_marks(monkeypatch, run):
    """That takes quadratic time, and holds the GIL."""
    unordered = []
    normalize = unicodedata.normalize

    def recording(form, text):
        if not unicodedata.is_normalized("NFKD", text):
            unordered.append(len(text))
        return normalize(form, text)

    monkeypatch.setattr(unicodedata, "normalize", recording)
    terms_in(run * 1000)
    assert max(unordered) <= SCANNED_AT_ONCE


def test_a_character_that_stands_for_a_phrase_is_not_indexed_for_each_repetition():
    assert len(rules.indexed_text("\ufdfa" * 4000)) < 100


@pytest.mark.parametrize(
    ("name", "cleaned"),
    [
        ("Bericht f\u00fcr 2027 (1).pdf", "Bericht f\u00fcr 2027 (1).pdf"),
        ("../../.profile", ".profile"),
        ("C:\\Users\\ann\\a.png", "a.png"),
        ("photo\u202egnp.exe", "photognp.exe"),
        (" two\r\nlines\0.txt ", "two lines.txt"),
        (".\u200b.", "file"),
        ("", "file"),
        ("caf\udce9.txt", "caf\ufffd.txt"),
        ("\u00e9" * 200 + ".png", "\u00e9" * 125 + ".png"),
        ("a" * 300 + ".tar.gz", "a" * 248 + ".tar.gz"),
        ("a." + "b" * 300, "a." + "b" * 253),
    ],
    ids=range(11),
)
def test_file_name_is_cleaned_and_keeps_its_extension(name, cleaned):
    assert rules.clean_file_name(name) == cleaned


@pytest.mark.long
@given(st.lists(st.sampled_from([*"./\\ \n\x1b\u3000\u200d\ufe0f\u20e3\u202e\U0001f3f4", "\u8336" * 83, "a" * 250])))
def test_cleaned_file_name_is_valid_and_stays_as_it_is(parts):
    name = rules.clean_file_name("".join(parts))
    assert 1 <= len(name.encode()) <= 255
    assert name not in (".", "..")
    assert not set(name) & set("/\\\n\x1b\u202e")
    assert rules.clean_file_name(name) == name

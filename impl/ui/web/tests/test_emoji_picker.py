"""The emoji picker's table and search."""

import pytest

from telegraft.impl.chat.text import normalize_reaction
from telegraft.impl.ui.web.tests.engine import Engine

FOUND = """(tone, query) => emoji_picker.matching(emoji_picker.groups(tone), query).flatMap(
  ([, entries]) => entries.map(([emoji]) => emoji)
)"""


@pytest.fixture(scope="module")
def picker():
    return Engine("emoji_picker.js")


@pytest.mark.long
@pytest.mark.parametrize(
    ("query", "tone", "first"),
    [
        ("red heart", "", "❤️"),
        ("heart", "", "❤️"),
        (":+1:", "🏽", "👍🏽"),
        ("aubergine", "", "🍆"),
        ("-1", "", "👎"),
        ("Star-Struck", "", "🤩"),
        ("flag germany", "🏽", "🇩🇪"),
        ("woman facepalm", "🏿", "🤦🏿‍♀️"),
        ("people holding hands", "🏻", "🧑🏻‍🤝‍🧑🏻"),
        ("victory", "🏾", "✌🏾"),
    ],
)
def test_enter_takes_the_emoji_that_the_query_names(picker, query, tone, first):
    assert picker.call(FOUND, tone, query)[0] == first


def test_every_emoji_is_listed_once_and_is_sent_unchanged(picker):
    listed = picker.call(FOUND, "", "")
    assert len(set(listed)) == len(listed) > 1900
    assert [emoji for emoji in listed if normalize_reaction(emoji) != emoji] == []

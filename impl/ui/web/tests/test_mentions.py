"""The web UI and the server find the same mentions."""

from hypothesis import example, given

from impl.chat.tests import texts
from impl.chat.text import MAX_MENTIONS, names_in
from impl.ui.web.tests.engine import Engine

engine = Engine("mentions.js")


@texts.SEEDED
@given(texts.markdown)
@example(" ".join(f"@user{number}" for number in range(MAX_MENTIONS + 1)))
def test_a_text_mentions_whom_the_service_finds_in_it(text):
    assert engine.call("(text) => mentions.namesIn(text)", text) == list(names_in(text))

"""The web UI and the server find the same mentions."""

from hypothesis import example, given
from hypothesis import strategies as st

from impl.chat.store.mentions import MAX_MENTIONS, names_in
from impl.ui.web.tests.engine import Engine

engine = Engine("mentions.js")


@given(st.text(st.sampled_from("@@@aN1._- \néſK😀"), max_size=30))
@example(" ".join(f"@user{number}" for number in range(MAX_MENTIONS + 1)))
def test_a_text_mentions_whom_the_service_finds_in_it(text):
    assert engine.call("(text) => mentions.namesIn(text)", text) == list(names_in(text))

"""Reactions that are overlong, numerous, deleted or spelled in several ways."""

import pytest

from impl.ui.web.tests.engine import Engine
from impl.ui.web.tests.test_chat import OPEN, RECEIVE, SHOW, entry, listed

SHOWN = """() => tea.messages.all.filter((one) => one.getAttribute("className") === "reactions").flatMap(
  (one) => one.children.map((button) => button.textContent)
)"""
SPAM = "buy now " * 500
PLAIN_HEART, RED_HEART = "\u2764", "\u2764\ufe0f"


def showing(*reactions):
    page = Engine("chat.js", answer=lambda request: {})
    page.call(OPEN, listed(1 + len(reactions)))
    entries = [entry(seq, text, kind="react", about=1, author=by) for seq, (by, text) in enumerate(reactions, 2)]
    page.call(SHOW, [entry(1), *entries])
    return page


def test_overlong_reactions_are_shortened_and_erased_or_deleted_ones_are_hidden():
    page = showing(("8", SPAM), ("8", ""), ("8", "+"))
    assert page.call(SHOWN) == [f"{SPAM[:31]}… 1", "+ 1"]
    page.call(RECEIVE, entry(5, "", kind="delete", about=2))
    assert page.call(SHOWN) == ["+ 1"]


def test_further_reactions_are_behind_a_button():
    assert showing(*(("8", str(number)) for number in range(23))).call(SHOWN)[19:] == ["19 1", "3 more"]


@pytest.mark.parametrize(
    ("own", "count", "sent"),
    [((), 1, [RED_HEART]), ((PLAIN_HEART,), 2, [PLAIN_HEART]), ((PLAIN_HEART, RED_HEART), 2, [PLAIN_HEART, RED_HEART])],
)
@pytest.mark.parametrize("button", [RED_HEART, f"React with {RED_HEART}"], ids=["reaction", "action bar"])
def test_the_spellings_of_an_emoji_share_a_button_that_takes_back_the_users_own(button, own, count, sent):
    page = showing(("8", f"{PLAIN_HEART}\ufe0e"), *(("7", text) for text in own), ("8", RED_HEART))
    assert page.call(SHOWN) == [f"{RED_HEART} {count}"]
    click = """(value) => {
      const sent = [];
      chats.outbox.add = (_, { text }) => sent.push(text);
      tea.messages.all.find((one) => one.value === value)["on click"]();
      return sent;
    }"""
    assert page.call(click, button) == sent


@pytest.mark.parametrize(("text", "variant"), [(SPAM, SPAM), (PLAIN_HEART, RED_HEART)], ids=["overlong", "emoji"])
@pytest.mark.parametrize(("owner", "deleted"), [("7", [2, 3, 4, 6]), ("8", [2, 4, 6])])
def test_a_moderator_deletes_a_reaction_of_everyone_and_a_member_only_their_own(owner, deleted, text, variant):
    page = showing(("7", text), ("8", variant), ("7", text), ("7", "+"), ("7", text))
    page.call(
        """(owner) => {
      Element.prototype.showModal = () => {};
      Element.prototype.close = Element.prototype.remove;
      tea.roles.owner = owner;
      globalThis.deleted = [];
      chats.outbox.add = (_, { kind, about }) => kind === "delete" && deleted.push(about);
      reactions.showReactions(tea, 1);
      document.body.lastChild.querySelectorAll("button")[1]["on click"]();
      document.body.lastChild.querySelectorAll("form")[0]["on submit"]({ preventDefault() {} });
    }""",
        owner,
    )
    page.run(0)
    assert page.call("() => deleted") == deleted


def test_a_quotation_follows_the_deletion_of_its_message():
    page = showing()
    page.call(RECEIVE, entry(2, "yes", kind="reply", about=1))
    page.call(RECEIVE, entry(3, "", kind="delete", about=1))
    assert "hello" not in page.call("() => tea.messages.textContent")

"""Reactions that are overlong, numerous, deleted or spelled in several ways."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, BOB, CHAT, FakeChat

SHOWN = f"""{CHAT}.messages.all.filter((one) => one.getAttribute("className") === "reactions").flatMap(
  (one) => one.children.map((button) => button.textContent)
)"""
SPAM = "buy now " * 500
PLAIN_HEART, RED_HEART = "\u2764", "\u2764\ufe0f"


def showing(*reactions, **roles):
    tab = FakeChat(1)
    tab.roles |= roles
    for author, text in reactions:
        tab.post(text, kind="react", about=1, author=author)
    return tab.open()


def sent(tab, field):
    return tab.value(f"all.outbox.of('5').map((one) => one.message.{field})")


def test_a_deleted_reaction_disappears():
    tab = showing((BOB, SPAM), (BOB, "+"))
    assert tab.value(SHOWN) == [f"{SPAM[:31]}… 1", "+ 1"]
    tab.post("", kind="delete", about=2)
    tab.deliver()
    assert tab.value(SHOWN) == ["+ 1"]


@pytest.mark.long
def test_further_reactions_are_behind_a_button():
    tab = showing(*((BOB, str(number)) for number in range(23)))
    assert tab.value(SHOWN)[19:] == ["19 1", "more …"]
    tab.click("more …")
    assert tab.value("document.body.lastChild.querySelectorAll('li').length") == 23


@pytest.mark.long
@pytest.mark.parametrize(("own", "count"), [([], 1), ([PLAIN_HEART], 2), ([PLAIN_HEART, RED_HEART], 2)])
@pytest.mark.parametrize("button", [f"{RED_HEART} {{}}", f"React with {RED_HEART}"], ids=["reaction", "action bar"])
def test_the_spellings_of_an_emoji_share_a_button_that_takes_back_the_users_own(button, own, count):
    tab = showing((BOB, f"{PLAIN_HEART}\ufe0e"), *((ANN, text) for text in own), (BOB, RED_HEART))
    assert tab.value(SHOWN) == [f"{RED_HEART} {count}"]
    tab.click(button.format(count))
    assert sent(tab, "text") == (own or [RED_HEART])


@pytest.mark.long
@pytest.mark.parametrize(("text", "variant"), [(SPAM, SPAM), (PLAIN_HEART, RED_HEART)], ids=["overlong", "emoji"])
@pytest.mark.parametrize(
    ("owner", "moderators", "deleted"), [("7", [], [2, 3, 4, 6]), ("9", [], [2, 4, 6]), ("8", ["7"], [2, 4, 6])]
)
def test_a_reaction_is_deleted_for_the_user_and_for_lower_roles(owner, moderators, deleted, text, variant):
    tab = showing((ANN, text), (BOB, variant), (ANN, text), (ANN, "+"), (ANN, text), owner=owner, moderators=moderators)
    tab.click("Show reactions")
    tab.do("document.body.lastChild.querySelectorAll('button')[1]['on click']()")
    tab.do("document.body.lastChild.querySelectorAll('form')[0]['on submit']({ preventDefault() {} })")
    assert sent(tab, "about") == deleted

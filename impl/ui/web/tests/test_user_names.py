"""The one name by which a user or a bot is shown."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import OPEN, SHOW, entry, listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_node import FakeNode, page_of

pytestmark = pytest.mark.long

DIRECTORY = "GET /v1/directory/users"


def node_with(bob, cy=""):
    """Return a tab in which only the directory tells of Cy."""
    node = FakeNode()
    node.users[1:] = [node.users[1] | {"name": bob}, node.users[2] | {"name": cy}]
    node.routes["GET /v1/users"] = lambda _: page_of(node.users[:2])
    return node


def name_of_bob(node):
    node.page.run(15_000)
    node.do("all.names.reload(['8'])")
    return node.page.call("() => all.nameOf('8')")


@pytest.mark.parametrize(
    ("name", "shown"), [("Bob Lee", "Bob Lee"), ("Bob", "Bob"), ("B \u2800  L", "B L"), ("\u200b\u3164", "bob")]
)
def test_a_unique_name_is_shown_alone(name, shown):
    assert name_of_bob(node_with(name, "Cy Lee")) == shown


@pytest.mark.parametrize(
    "name",
    [
        "Zoë Weiß",
        "ZOË WEISS",
        "ZoëWeiß",
        "Zo\u200bë Weiß\ufe0f",
        "\uff3aoe\u0308 Weiß",
        "Z\u043eë Weiß",
        "Zoë Weiß (cy)",
        "@Ann",
        "a closed account",
    ],
)
def test_a_name_that_reads_like_another_users_has_its_username(name):
    assert name_of_bob(node_with(name, "Zoë Weiß")) == f"{name} (bob)"


def test_a_name_that_imitates_a_bot_is_shown_with_its_username():
    assert name_of_bob(node_with("monitor (Bot)")) == "monitor (Bot) (bob)"


def test_the_username_comes_and_goes_with_a_namesake():
    node = node_with("Sam")
    assert name_of_bob(node) == "Sam"
    node.users.append({"user_id": "10", "username": "dee", "name": "Sam"})
    assert name_of_bob(node) == "Sam (bob)"
    node.users.pop()
    assert name_of_bob(node) == "Sam"


@pytest.mark.parametrize("is_refused", [True, False])
def test_usernames_are_shown_if_the_directory_is_refused_or_too_long(is_refused):
    node = node_with("Sam")
    node.routes[DIRECTORY] = lambda _: "not-allowed" if is_refused else {"items": 250 * node.users[:1], "next": "ann"}
    assert [name_of_bob(node), name_of_bob(node)] == 2 * ["Sam (bob)"]
    assert node.requests.count(DIRECTORY) < 10


def test_a_bots_messages_are_grouped_by_label_and_are_not_its_creators():
    page = Engine("chat.js", answer=lambda request: {})
    page.call(OPEN, listed(1))
    labels = ["", "ci", "ci", "monitor", ""]
    page.call(SHOW, [entry(seq, author="7") | {"bot": label} for seq, label in enumerate(labels, 1)])
    classes = page.call("() => tea.messages.querySelectorAll('article').map((one) => one.attributes.className)")
    assert classes == ["message mine", "message bot", "message bot follows", "message bot", "message mine"]

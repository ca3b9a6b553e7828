"""Text that was typed but not sent outlasts the view that it was typed in."""

import pytest

from impl.ui.web.tests.chat_data import listed
from impl.ui.web.tests.fake_node import OPEN, FakeNode

TEA = "all.chats.get('5').composer"
EDIT = f"{TEA}.compose('edit', {{ seq: 1, text: 'old' }})"


@pytest.fixture
def node():
    node = FakeNode(listed(1))
    node.do(f"{TEA}.text.value = 'half a thought'; {TEA}.inputChanged()")
    return node


def typed(node):
    return node.page.call(f"() => {TEA}.text.value")


@pytest.mark.parametrize(
    ("action", "user_id", "draft"),
    [("", "7", "half a thought"), (EDIT, "7", "half a thought"), (f"{TEA}.send()", "7", ""), ("", "8", "")],
)
def test_a_new_view_has_the_users_unsent_text(node, action, user_id, draft):
    node.do(action)
    reopen = OPEN.replace('"7"', f'"{user_id}"')
    node.do(f"all.stop(); ({reopen})()")
    assert typed(node) == draft


@pytest.mark.parametrize("end", ["cancelSubject()", "send()", "compose('reply', { seq: 1, text: 'old' })"])
def test_the_draft_returns_after_an_edit(node, end):
    node.do(EDIT)
    assert typed(node) == "old"
    node.do(f"{TEA}.{end}")
    assert typed(node) == "half a thought"

"""Text that was typed but not sent outlasts the view that it was typed in."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import listed
from telegraft.impl.ui.web.tests.fake_node import OPEN, FakeNode

TEA = "all.chats.get('5').composer"
KEY = "telegraft.draft.7.5"
STORAGE_EVENT = f"dispatchEvent({{ type: 'storage', key: '{KEY}' }})"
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


def another_tab(node, setup=""):
    tab = FakeNode(listed(1))
    tab.page.storage = node.page.storage
    tab.do(f"all.stop(); {setup}; ({OPEN})()")
    return tab


def attached(node):
    return node.page.call(f"() => {TEA}.files.uploads.map((one) => one.state.name)")


@pytest.mark.long
def test_a_draft_that_one_tab_sends_is_not_revived_by_another(node):
    node.do(f"{TEA}.attach([new Blob([[1]])])")
    other = another_tab(node)
    assert (typed(other), attached(other)) == ("half a thought", ["file"])

    node.do(f"{TEA}.send()")
    other.do(f"{TEA}.inputChanged(); {TEA}.files.uploads[0].update({{ sentBytes: 1 }})")  # before the event arrives
    other.do(STORAGE_EVENT)
    assert (typed(other), attached(other)) == ("", [])


@pytest.mark.long
def test_only_one_of_two_open_tabs_uploads_a_file(node):
    other = another_tab(node)
    node.do(f"{TEA}.attach([new Blob([[1]])])")
    other.do(STORAGE_EVENT)
    assert attached(other) == ["file"]
    assert "POST /v1/chats/5/files" not in other.requests


@pytest.mark.long
@pytest.mark.parametrize(
    "action",
    [EDIT, f"{TEA}.restoreText('x'.repeat(100_001))", f"localStorage.setItem = null; {TEA}.restoreText('x')"],
    ids=["edit", "too long", "storage fails"],
)
def test_another_tab_never_replaces_a_text_that_is_not_stored(node, action):
    node.do(action)
    before = typed(node)
    node.page.storage[KEY] = "another thought"
    node.do(STORAGE_EVENT)
    assert typed(node) == before


@pytest.mark.long
def test_a_draft_of_the_previous_release_is_added_once(node):
    files = '[{"key": "7.0.a", "name": "a.png", "size": 1, "round": 0, "fileId": "3", "sentBytes": 1}]'
    other = another_tab(node, f"tabItems.set('{KEY}', 'older').set('{KEY}.files', '{files}')")
    other.do(f"all.stop(); ({OPEN})()")
    assert (typed(other), attached(other)) == ("half a thought\nolder", ["a.png"])


@pytest.mark.long
def test_files_are_kept_until_logout_which_discards_only_that_users_drafts(node):
    node.page.storage["telegraft.draft.77.5"] = "of another user"
    node.do(f"{TEA}.attach([new Blob([[1]])])")
    node.do("outbox_store.sweepDraftFiles('7', 0)")
    assert node.page.call("file_store.hasUnsavedFiles")

    node.do("all.stop(); drafts.discardDrafts('7'); outbox_store.sweepDraftFiles('7', 0)")
    assert not node.page.call("file_store.hasUnsavedFiles")
    assert [key for key in node.page.storage if "draft" in key] == ["telegraft.draft.77.5"]


def test_typing_during_a_logout_stores_nothing(node):
    node.do(f"all.stop(); drafts.discardDrafts('7'); {TEA}.text.value = 'secret'; {TEA}.inputChanged()")
    assert KEY not in node.page.storage


def test_a_message_is_sent_although_the_storage_is_full(node):
    node.do(f"localStorage.setItem = () => {{ throw new Error('quota'); }}; {TEA}.send()")
    assert any("/messages/" in request for request in node.requests)


def test_an_unchecked_photo_that_an_earlier_release_stored_keeps_its_key(node):
    photo = "{ key: '', hiddenKey: 'photo', isUnchecked: true }"
    node.do(f"all.outbox.storage.write({{ transaction: 't', message: {{ files: [{photo}] }} }})")
    assert node.page.call("() => all.outbox.storage.read()[0].message.files") == [{"key": "photo", "isUnchecked": True}]


ASK = """Element.prototype.showModal = () => {};
  globalThis.agreed = false;
  logout_dialog.confirmLogout(all).then((answer) => (agreed = answer))"""
DISCARDED = "in 1 chat will be discarded"
CHANGE_EDIT = f"{EDIT}; {TEA}.restoreText('new')"


def question_of(tab):
    """Begin to log out. Return the dialog's text, or None if the logout goes ahead."""
    tab.do(ASK)
    return None if tab.page.call("() => agreed") else tab.text("document.body.lastChild")


@pytest.mark.long
@pytest.mark.parametrize("is_other_tab", [False, True])
@pytest.mark.parametrize(
    ("action", "warning"),
    [
        (f"{TEA}.restoreText('a')", DISCARDED),
        (f"{TEA}.restoreText('a'.repeat(100_001))", DISCARDED),
        (f"{TEA}.attach([new Blob([[1]])])", DISCARDED),
        (CHANGE_EDIT, DISCARDED),
        (f"{TEA}.restoreText('a'); {TEA}.send()", "1 unsent message will wait"),
        (f"{TEA}.attach([new Blob([[1]])]); {TEA}.send()", "1 unsent message"),
    ],
)
def test_a_logout_asks_first_if_any_tab_has_something_unsent(action, warning, is_other_tab):
    node = FakeNode(listed(1))
    tab = another_tab(node) if is_other_tab else node
    node.do(action)
    assert warning in question_of(tab)


def test_a_logout_asks_first_although_the_storage_is_full():
    node = FakeNode(listed(1))
    node.do(f"localStorage.setItem = null; {TEA}.restoreText('a'); {TEA}.send(); {TEA}.restoreText('b')")
    assert f"{DISCARDED}. 1 unsent message may be lost" in question_of(node)


@pytest.mark.long
@pytest.mark.parametrize(
    "action",
    [
        f"{TEA}.restoreText(' ')",
        "localStorage.setItem('telegraft.draft.77.5', 'of another user')",
        EDIT,
        f"{CHANGE_EDIT}; {TEA}.cancelSubject()",
        f"{CHANGE_EDIT}; dispatchEvent({{ type: 'pagehide' }})",
        f"{TEA}.restoreText('x'.repeat(100_001)); all.stop()",
    ],
)
def test_a_logout_asks_nothing_if_nothing_would_be_lost(action):
    node = FakeNode(listed(1))
    tab = another_tab(node)
    node.do(action)
    assert question_of(tab) is None

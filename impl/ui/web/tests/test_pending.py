"""What the user has sent or is writing stays in view, and is true, until the timeline has it."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, CHAT, FakeChat
from telegraft.impl.ui.web.tests.fake_node import page_of

COMPOSER = f"{CHAT}.composer"
FIRST = f"{CHAT}.list.timeline.items[0]"


@pytest.fixture
def tab():
    tab = FakeChat(0)
    tab.post("mine", author=ANN)
    return tab.open()


def send(tab, text):
    tab.do(f"{COMPOSER}.text.value = values[0]; {COMPOSER}.inputChanged(); {COMPOSER}.send()", text)


@pytest.mark.parametrize("first", ["response", "event", "reload"])
def test_a_message_is_shown_once_whatever_reports_it_first(tab, first):
    send(tab, "biscuits")
    txn_id = tab.value("all.outbox.waiting[0].transaction")
    seq = tab.post("biscuits", author=ANN)
    tab.log[-1] = tab.log[-1]._replace(txn_id=txn_id)
    tab.events[-1]["txn_id"] = txn_id
    reports = {
        "response": lambda: tab.do("all.outbox.acknowledge(values[0])", {"txn_id": txn_id, "seq": seq}),
        "event": tab.deliver,
        "reload": lambda: tab.do(f"{CHAT}.poll()"),
    }
    for report in (reports.pop(first), *reports.values()):
        report()
        assert tab.shown.count("biscuits") == 1
    assert "sending" not in tab.shown


@pytest.mark.parametrize("text", ["\u200b", " \u2060\n\ufeff", "\u3164\u2800"])
def test_an_invisible_text_is_not_sent(tab, text):
    send(tab, text)
    assert tab.value("all.outbox.waiting") == []


def test_an_edit_is_sent_only_if_it_differs_from_the_text_that_is_shown(tab):
    for text in ("mine ", "new", "new", "mine"):
        tab.click("Edit")
        send(tab, text)
    assert tab.value("all.outbox.waiting.map((one) => one.message.text)") == ["new", "mine"]


@pytest.mark.parametrize("has_event", [True, False])
@pytest.mark.parametrize(
    ("kind", "typed", "bar"), [("reply", "", "a deleted message"), ("edit", "", ""), ("edit", "changed", "")]
)
def test_the_composer_drops_a_deleted_text_and_keeps_what_was_typed(tab, kind, typed, bar, has_event):
    tab.do(
        f"{COMPOSER}.compose(values[0], {FIRST}); {COMPOSER}.text.value = values[1] || {COMPOSER}.text.value",
        kind,
        typed,
    )
    tab.post("", kind="delete", about=1, author=ANN)
    if has_event:
        tab.deliver()
    else:
        tab.do("all.stream.refresh()")
    assert tab.text(f"{COMPOSER}.subject.preview").removeprefix("Replying to ") == bar
    assert tab.value(f"{COMPOSER}.text.value") == typed


@pytest.mark.parametrize("change", [{"kind": "remove", "text": str(ANN)}, {"kind": "edit", "text": "new", "about": 1}])
def test_an_event_suffices_to_drop_the_text_in_the_bar_of_a_reply(tab, change):
    tab.do(f"{COMPOSER}.compose('reply', {FIRST})")
    assert "mine" in tab.text(f"{COMPOSER}.subject.preview")
    tab.routes = dict.fromkeys(tab.routes, lambda _: None)
    tab.post(**change)
    tab.deliver()
    assert tab.text(f"{COMPOSER}.subject.preview") == "Replying to a message"


@pytest.mark.parametrize("is_logout", [False, True])
def test_a_changed_edit_outlasts_its_session_unless_a_tab_has_discarded_the_drafts(tab, is_logout):
    tab.click("Edit")
    tab.do(f"{COMPOSER}.text.value = 'reworded'; {COMPOSER}.inputChanged()")
    tab.do("if (values[0]) drafts.discardDrafts('7'); all.stop()", is_logout)
    drafts = {key: value for key, value in tab.page.storage.items() if ".draft." in key}
    assert drafts == ({} if is_logout else {"telegraft.draft.7.5": "reworded"})


def test_a_name_that_a_pending_edit_adds_is_no_mention():
    tab = FakeChat(0)
    tab.post("@ann", author=ANN)
    tab.open().click("Edit")
    send(tab, "@ann @all")
    marked = f"{CHAT}.messages.all.filter((one) => one.getAttribute('className') === 'mention me')"
    assert "@ann @all" in tab.shown
    assert tab.value(f"{marked}.map((one) => one.textContent)") == ["@ann"]


def test_a_change_that_is_refused_after_a_departure_says_what_has_failed(tab):
    tab.routes["DELETE /v1/chats/5/messages-by-seq/1"] = tab.routes["GET /v1/chats/5/roles"] = lambda _: "not-a-member"
    tab.routes["GET /v1/users/me/chats"] = lambda _: page_of([])
    tab.do(f"{CHAT}.sendAbout({FIRST}, 'delete')")
    assert tab.text("all.unsent.list") == "A message was not deleted. You are not a member of this chat. Discard"

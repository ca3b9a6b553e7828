"""An action shows whether it is pending, done, failed or unknown. Canceling it stops its retries and later steps."""

import pytest

from telegraft.impl.ui.web.tests.engine import Engine

OPEN = """() => {
  Element.prototype.showModal = () => {};
  Element.prototype.close = function () { this["on close"]({}); };
  globalThis.nodes = new cluster.Cluster("http://a");
  async function submit(task) {
    await nodes.request("PUT", "/first", { task });
    task.progress = "The first is done.";
    await nodes.request("PUT", "/second", { task });
  }
  const isDone = () => nodes.request("GET", "/state");
  const done = ({ signal }) => (globalThis.followed = signal.aborted ? "quietly" : "yes");
  const options = { action: "Yes", submit, isDone, done };
  forms.confirmAction("Sure?", options).then((isDone) => (globalThis.outcome = isDone));
  document.body.all.find((one) => one.tag === "form")["on submit"]({ preventDefault() {} });
}"""
CLOSE = "() => document.body.all.find((one) => one.tag === 'dialog').close()"
OK, LOST, SILENT = {"status": 200, "content": {}}, {"isCut": True}, {}
CHECKING = "A delayed request may still arrive, so this page keeps checking."
SO_FAR = f"Sure?This has not taken effect so far. {CHECKING}Dismiss"


def problem(status, kind=""):
    return {"status": status, "content": {"type": kind}}


class Dialog:
    """A submitted dialog with two writes. ``responses`` holds the response to each path."""

    def __init__(self, **responses):
        self.responses, self.writes = {"state": LOST, **responses}, []
        self.checks = 0
        self.page = Engine("forms.js", answer=self._answer)
        self.page.call(OPEN)
        self.page.run(2000)

    def _answer(self, request):
        path = request["url"].rpartition("/")[2]
        self.checks += path == "state"
        if request["method"] != "GET":
            self.writes.append(path)
        return self.responses[path]

    def close(self):
        self.page.call(CLOSE)
        self.writes.clear()
        self.page.run(10)

    def recover(self, *, is_done):
        self.responses = {"first": OK, "second": OK, "state": {"status": 200, "content": is_done}}
        self.page.run(60_000)

    @property
    def text(self):
        return self.page.call("() => document.body.textContent")

    @property
    def outcome(self):
        return self.page.call("() => globalThis.outcome")


def test_closing_a_dialog_whose_attempts_had_no_effect_ends_it_without_a_word():
    dialog = Dialog(first=problem(503))
    assert "Waiting for the server" in dialog.text
    dialog.close()
    assert (dialog.text, dialog.outcome) == ("", False)
    dialog.recover(is_done=False)
    assert dialog.writes == []


@pytest.mark.parametrize("response", [LOST, SILENT, problem(504)], ids=["lost", "silent", "504"])
def test_closing_a_dialog_in_doubt_stops_all_writes_and_finds_out(response):
    dialog = Dialog(first=response)
    dialog.close()
    dialog.page.run(100_000)
    assert dialog.text.startswith("Sure?This may have taken effect.")
    assert dialog.outcome is None
    dialog.recover(is_done=False)
    assert (dialog.writes, dialog.text, dialog.outcome) == ([], SO_FAR, False)


def absent_so_far():
    dialog = Dialog(first=SILENT, state={"status": 200, "content": False})
    dialog.close()
    assert (dialog.text, dialog.checks) == (SO_FAR, 1)
    return dialog


def test_an_attempt_that_lands_late_is_reported_although_its_notice_was_dismissed():
    dialog = absent_so_far()
    dialog.page.call("() => task_notices.clearFinishedNotices()")
    dialog.page.run(100_000)
    assert dialog.text == ""
    dialog.recover(is_done=True)
    assert (dialog.writes, dialog.text) == ([], "Sure?This has taken effect.Dismiss")
    assert dialog.page.call("() => globalThis.followed") == "quietly"


def test_an_absent_effect_is_in_doubt_again_once_the_page_cannot_check_or_has_stopped():
    dialog = absent_so_far()
    dialog.responses["state"] = problem(403, "not-allowed")
    dialog.page.run(6000)
    assert dialog.text == f"Sure?This may have taken effect. {CHECKING}Dismiss"
    dialog.recover(is_done=False)
    assert dialog.text == SO_FAR
    dialog.page.run(3_600_000)
    assert dialog.text == "Sure?This may have taken effect. This page has stopped checking.Dismiss"
    assert dialog.checks == 9


@pytest.mark.parametrize(
    "event",
    ["nodes.endSession()", "tasks.runTask('Sure?', { submit: (task) => nodes.request('PUT', '/first', { task }) })"],
    ids=["next user", "next try"],
)
def test_a_task_does_not_take_the_effect_of_another_for_its_own(event):
    dialog = absent_so_far()
    dialog.responses["first"] = OK
    dialog.page.call(f"() => void {event}")
    dialog.recover(is_done=True)
    assert dialog.checks == 1
    assert "This has" not in dialog.text


@pytest.mark.parametrize(
    ("is_done", "text"),
    [(True, "This has taken effect."), (False, f"This is not complete so far. The first is done. {CHECKING}")],
)
def test_a_late_cancellation_says_what_has_been_done(is_done, text):
    dialog = Dialog(first=OK, second=LOST)
    dialog.close()
    dialog.recover(is_done=is_done)
    assert (dialog.writes, dialog.text, dialog.outcome) == ([], f"Sure?{text}Dismiss", is_done)


@pytest.mark.parametrize("later", [LOST, problem(503), problem(403, "not-allowed")], ids=["lost", "503", "rejected"])
def test_no_later_attempt_turns_a_lost_response_into_a_failure(later):
    dialog = Dialog(first=OK, second=LOST)
    dialog.responses["second"] = later
    dialog.page.run(30_000)
    assert "This may have taken effect." in dialog.text
    dialog.recover(is_done=True)
    assert (dialog.text, dialog.outcome) == ("", True)


def test_the_outcome_stays_unknown_if_it_cannot_be_read():
    dialog = Dialog(first=LOST, state=problem(403, "not-allowed"))
    dialog.close()
    assert dialog.text == "Sure?This may have taken effect.Dismiss"


def test_a_stored_logout_is_repeated_with_its_own_token_until_a_node_confirms_it():
    responses, tokens = [LOST, problem(503), problem(401, "unauthenticated")], []

    def answer(request):
        tokens.append(request["headers"]["Authorization"])
        return responses.pop(0)

    page = Engine("logouts.js", "cluster.js", answer=answer, storage={"telegraft.logout.5": "old"})
    page.call("""() => {
      const nodes = Object.assign(new cluster.Cluster("http://a"), { token: "new" });
      logouts.resumeLogouts(nodes);
      nodes.endSession();
    }""")
    page.run(60_000)
    assert (tokens, page.storage) == (3 * ["Bearer old"], {})

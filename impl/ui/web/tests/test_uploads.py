"""A message with files is sent once and with all its bytes, or stays in the outbox with the reason."""

import json
from urllib.parse import urlsplit

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.tests.budget import examples
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.test_outbox import OPEN, OUTCOMES

CONTENT = list(range(18))
SENT = [("look", [CONTENT, []])]
SEND = """(...contents) => {
  const states = contents.map((bytes) => upload.newUploadState("7", new Blob([bytes]), false));
  const files = states.map((state) => new upload.Upload(sent.cluster, "5", state, sent.ended.signal));
  sent.add("5", { text: "look", files });
}"""
PROBLEM = "() => sent.waiting[0].refusal && sent.waiting[0].message.files[0].state.problem"


def rejection(kind, status=409, **members):
    return {"status": status, "content": {"type": kind, **members}}


def success(**content):
    return {"status": 200, "content": content}


class Service:
    """Takes files in chunks of four bytes. Like a node, it also stores a transaction's rejection."""

    def __init__(self, outcomes=()):
        self.outcomes = list(outcomes)
        self.responses = {}
        self.uploads = {}
        self.sent_ids = set()
        self.messages = []
        self.refusal = None
        self.run_sizes = []
        self.max_run_bytes = 1000
        self.run_refusal = None
        self.quota_bytes = 100
        self.outcome_by_route = {}

    def answer(self, request):
        path = urlsplit(request["url"]).path.split("/")
        outcome = self.outcomes.pop(0) if self.outcomes else self.outcome_by_route.get(path[-2], "done")
        if outcome == "expiry":
            self.uploads.clear()
        if outcome in ("done", "expiry"):
            return self._apply(request, path)
        if outcome.endswith("after"):
            self._apply(request, path)
        if outcome[:3].isdecimal():
            return rejection("unavailable", int(outcome[:3]))
        return {"isCut": outcome.startswith("lost")}

    def _apply(self, request, path):
        if request["method"] == "GET":
            return success(quota_bytes=self.quota_bytes, max_file_bytes=16)
        if request["method"] == "DELETE":
            self.uploads.pop(path[-1], None)
            return rejection("not-allowed") if path[-1] in self.sent_ids else success()
        if path[-2] == "chunks":
            if path[-3] not in self.uploads:
                return rejection("no-such-file")
            body = request["body"]
            self.run_sizes.append(len(body))
            if len(body) > self.max_run_bytes:
                return self.run_refusal
            for number, offset in enumerate(range(0, len(body), 4), int(path[-1])):
                self.uploads[path[-3]][number] = body[offset : offset + 4]
            return success()

        key = request["headers"]["Idempotency-Key"]
        if key not in self.responses:
            is_begin = request["method"] == "POST"
            self.responses[key] = self._begin(key) if is_begin else self._send(**json.loads(request["body"]))
        return self.responses[key]

    def _begin(self, key):
        if self.refusal:
            return self.refusal
        self.uploads[key] = {}
        return success(file_id=key, chunk_bytes=4)

    def _send(self, text, files=()):
        if not self.uploads.keys() >= set(files):
            return rejection("no-such-file")
        contents = [[byte for _, chunk in sorted(self.uploads.pop(file).items()) for byte in chunk] for file in files]
        self.sent_ids.update(files)
        self.messages.append((text, contents))
        return success()


def opened(service, storage=None):
    page = Engine("outbox.js", answer=service.answer, storage=storage)
    page.call(OPEN)
    page.run(10_000)
    return page


def sending(service):
    page = opened(service)
    page.call(SEND, CONTENT, [])
    page.run(10_000)
    return page


@pytest.mark.long
@settings(max_examples=examples(40))
@given(st.lists(st.sampled_from([*OUTCOMES, "429", *6 * ["done"]]), max_size=20), st.integers(0, 20))
def test_files_arrive_whole_and_once_despite_failures_and_an_expiry(outcomes, expiry):
    service = Service([*outcomes[:expiry], "expiry", *outcomes[expiry:]])
    page = sending(service)
    page.run(600_000)
    assert (service.messages, page.storage) == (SENT, {})


@pytest.mark.parametrize(
    ("max_bytes", "refusal", "sizes"),
    [
        (100, None, [4, 32, 4]),
        (16, rejection("body-too-large", 413), [4, 32, 4, 16, 16]),
        (16, {"isCut": True}, [4, 32, 4, 16, 16]),
        (16, {}, [4, 32, 4, 16, 16]),
    ],
    ids=["fast", "proxy refuses", "proxy cuts", "timeout"],
)
def test_runs_of_chunks_grow_as_far_as_they_succeed(max_bytes, refusal, sizes):
    service = Service()
    service.max_run_bytes = max_bytes
    service.run_refusal = refusal
    page = opened(service)
    page.call(SEND, [*range(40)])
    page.run(30_000)
    assert (service.messages, service.run_sizes) == ([("look", [[*range(40)]])], sizes)


def test_two_tabs_send_a_waiting_message_once():
    service = Service()
    service.outcome_by_route["messages"] = "lost before"
    first = sending(service)
    second = opened(service, first.storage)
    service.outcome_by_route.clear()
    for page in (second, first):
        page.run(10_000)
        assert page.call("() => sent.waiting") == []
    assert service.messages == SENT


def test_uploads_that_expire_before_their_message_are_repeated():
    service = Service([*4 * ["done"], "expiry"])
    sending(service)
    assert rejection("no-such-file") in service.responses.values()
    assert service.messages == SENT


def test_a_message_whose_transaction_is_forgotten_is_not_sent_twice():
    service = Service()
    service.outcome_by_route["messages"] = "lost after"
    page = sending(service)
    service.responses.clear()
    service.outcome_by_route.clear()
    page.run(10_000)
    assert service.messages == SENT
    assert "already sent" in page.call(PROBLEM)


def test_an_upload_holds_back_only_later_messages_of_its_chat():
    service = Service()
    service.outcome_by_route["chunks"] = "408"
    page = sending(service)
    page.call("() => { sent.add('5', { text: 'later' }); sent.add('6', { text: 'elsewhere' }); }")
    page.run(10_000)
    service.outcome_by_route.clear()
    page.run(10_000)
    assert [text for text, _ in service.messages] == ["elsewhere", "look", "later"]


def test_a_reload_that_loses_the_bytes_keeps_the_message_unsent_and_says_so():
    service = Service()
    service.outcome_by_route["chunks"] = "lost before"
    page = sending(service)
    assert page.call("() => file_store.hasUnsavedFiles()"), "the browser asks before it reloads"
    service.outcome_by_route.clear()
    assert "attach it again" in opened(service, page.storage).call(PROBLEM)
    assert service.messages == []


def test_a_message_discarded_in_another_tab_is_not_revived():
    service = Service()
    service.outcome_by_route["chunks"] = "lost before"
    first = sending(service)
    second = opened(service, first.storage)
    second.call("() => sent.discard(sent.waiting[0])")
    service.outcome_by_route.clear()
    for page in (second, first):
        page.run(10_000)
    assert (service.messages, service.uploads, first.storage) == ([], {}, {})


@pytest.mark.parametrize(
    ("refusal", "quota_bytes", "advice"),
    [
        (rejection("file-too-large", 413), 100, "The limit is 16 bytes"),
        (rejection("file-quota-full"), 100, "free space"),
        (rejection("file-quota-full"), 0, "turned off"),
        (rejection("too-many-uploads"), 100, "Send or remove some"),
    ],
)
def test_a_refused_file_says_what_to_do_and_can_be_tried_again(refusal, quota_bytes, advice):
    service = Service()
    service.refusal = refusal
    service.quota_bytes = quota_bytes
    page = sending(service)
    assert advice in page.call(PROBLEM)
    assert service.messages == []

    service.refusal = None
    page.call("() => sent.retry(sent.waiting[0])")
    page.run(10_000)
    assert service.messages == SENT

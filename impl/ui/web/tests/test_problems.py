"""Rejections reach the user as plain sentences, never as the API's advice to programmers."""

import re

import pytest

from telegraft.impl.api.error_mapping import REJECTIONS
from telegraft.impl.http import problems
from telegraft.impl.ui.web.static_files import assets
from telegraft.impl.ui.web.tests.engine import Engine

API_TEXT = re.compile(r"/v1|\b(GET|PUT|POST|DELETE|JSON|API|header|id)\b")
NOT_CAUSED_BY_USERS = {"no-state-machine", "session-needed", "session-ended"}


@pytest.fixture(scope="module")
def describe():
    page = Engine("cluster.js")
    return lambda problem: page.call("(problem) => new cluster.RequestRejected(400, problem).message", problem)


@pytest.mark.long
def test_no_problem_is_described_in_terms_of_the_api(describe):
    for kind in problems.KINDS:
        sentence = describe({"type": kind.type, "title": kind.title, "detail": "Send PUT /v1/chats/5."})
        assert not API_TEXT.search(sentence), kind


def test_every_rejection_that_a_user_can_cause_has_its_own_sentence(describe):
    general = describe({})
    assert [reason for reason in REJECTIONS.keys() - NOT_CAUSED_BY_USERS if describe({"type": reason}) == general] == []


def test_only_errors_in_fields_that_users_fill_in_are_quoted(describe):
    errors = [{"field": "new", "detail": "this password is easy to guess"}, {"field": "ids", "detail": "send ids"}]
    assert describe({"errors": errors}) == "New password: this password is easy to guess."
    assert describe({"errors": errors[1:]}) == describe({})


def test_the_page_itself_does_not_mention_the_api():
    assert "/v1" not in assets()["index.html"].content.decode()

"""Scripted responses to batches of messages."""

from telegraft.impl.chat.commands import Posted
from telegraft.impl.client.tests.scripted import answers

DONE = {"status": 201, "seq": 5, "message_id": "55", "as_of": 5}
POSTED = Posted(5, 55, 5)


def problem(status, name, **members):
    return {"type": f"urn:telegraft:problem:{name}", "title": "", "status": status, "detail": name} | members


NOT_YET = problem(503, "not-done", reason="no-leader")
MAYBE = problem(504, "outcome-unknown")
REJECTED = problem(403, "not-a-member", reason="not-a-member", as_of=4)


def outcomes(*found):
    return answers(200, {"outcomes": found}, node=2)

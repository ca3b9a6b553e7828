"""Uses a node through a generated client, with the generator's Python: ``python generated_client_program.py URL``."""

import sys
from importlib import import_module

package = import_module("generated")
models = import_module("generated.models")
PASSWORD = "kq7 zebra wolke 91"


def call(client, operation, **arguments):
    response = import_module(f"generated.api.default.{operation}").sync_detailed(client=client, **arguments)
    assert response.parsed is not None, (operation, response)
    return response.parsed


def paged(client, operation, cursor="after", field="items", **arguments):
    """Return the items of all pages of one item each."""
    page = call(client, operation, limit=1, **arguments)
    items = getattr(page, field)
    while page.next_ is not None:
        page = call(client, operation, limit=1, **arguments, **{cursor: page.next_})
        items += getattr(page, field)
    return items


def log_in(url, name):
    anyone = package.Client(url)
    call(anyone, "create_user", body=models.NewUser(username=name, password=PASSWORD))
    session = call(anyone, "log_in", body=models.NewSession(username=name, password=PASSWORD))
    return package.AuthenticatedClient(url, session.token), session.user_id


def check_history(client, chat):
    messages = paged(client, "read", chat=chat)
    numbers = [message.seq for message in messages]
    assert numbers == [*range(1, call(client, "chat", chat=chat).as_of + 1)]

    backward = [numbers[-1]]
    while backward[0] > 1:
        backward[:0] = [one.seq for one in call(client, "read", chat=chat, before=backward[0], limit=2).items]
    assert backward == numbers
    assert [one.seq for one in call(client, "read", chat=chat, around=3, limit=3).items] == [2, 3, 4]
    assert [one.seq for one in call(client, "sync", chat=chat, since=messages[0].message_id).items] == numbers[1:]

    items = call(client, "timeline", chat=chat).items
    assert [one.seq for one in items] == [one.seq for one in messages if one.kind != "delete"]
    newest = call(client, "timeline", chat=chat, limit=2)
    assert call(client, "timeline", chat=chat, before=newest.previous).items + newest.items == items


def main(url):
    ann, ann_id = log_in(url, "ann")
    bob, bob_id = log_in(url, "bob")
    chats = [call(ann, "create_chat", body=models.NewChat(name=name)).chat_id for name in ("tea", "milk")]
    chat = chats[0]
    assert call(bob, "read", chat=chat).reason == "not-a-member"
    assert [call(bob, "join", chat=chat).changed for _ in range(2)] == [True, False]
    call(ann, "give_role", chat=chat, user=bob_id, body=models.NewRole.from_dict({"role": "moderator"}))

    # Transaction 4 gets another sequence number than 4.
    message = models.NewMessage(text="tea @bob")
    sent = {txn_id: call(ann, "send", chat=chat, txn_id=txn_id, body=message).seq for txn_id in ("3", "4", "a/b?c")}
    call(ann, "delete_message", chat=chat, seq=sent["4"])
    assert [one.txn_id for one in call(ann, "read", chat=chat).items if one.text == message.text] == ["3", "a/b?c"]

    webhook = models.NewToken.from_dict({"label": "alerts", "scope": "webhook", "chat_id": chat})
    token = call(ann, "make_token", body=webhook).token
    assert call(package.Client(url), "post_to_webhook", token=token, body=models.SlackPayload(text="up")) == "ok"

    check_history(ann, chat)
    assert paged(ann, "members", chat=chat) == call(ann, "members", chat=chat).items == [ann_id, bob_id]
    assert paged(ann, "roles", field="moderators", chat=chat) == [bob_id]
    # A bot's message is unread for its creator too.
    assert [(one.chat_id, one.unread) for one in paged(ann, "chats")] == [(chat, 1), (chats[1], 0)]
    assert [one.chat_id for one in paged(bob, "open_chats")] == chats
    assert [one.username for one in paged(bob, "list_users")] == ["ann", "bob"]
    assert [one.label for one in paged(ann, "sessions")] == ["", "alerts"]
    assert [one.txn_id for one in paged(bob, "mentions", "before")] == ["a/b?c", "3"]
    assert [one.txn_id for one in paged(bob, "search", "before", text="tea")] == ["a/b?c", "3"]

    batch = [models.MessageOfBatch(chat_id=one, txn_id="batch", text="hi") for one in chats]
    outcomes = call(bob, "send_many", body=models.NewMessages(messages=batch)).outcomes
    assert [type(one) for one in outcomes] == [models.SentOfBatch, models.ProblemDetails]
    assert call(ann, "parse_markdown", body=models.MarkdownTexts(texts=["*a*"])).items[0][0].children[0].tag == "em"
    assert b"tea @bob" in call(ann, "export_chat", chat=chat).payload.read()
    assert call(ann, "status").leader_id == call(ann, "cluster_health").members[0].node_id


if __name__ == "__main__":
    main(sys.argv[1])

"""Messages, chats and scripts for tests of the chat view."""

OPEN = """(item) => {
  globalThis.chats = {
    me: { user_id: "7", username: "ann" },
    presence: new Map(),
    outbox: { of: () => [], acknowledge: () => {} },
    messageCopies: { checkChat: () => {} },
    cluster: { urls: [] },
    names: { plainNameOf: (id) => `user ${id}`, usernameOf: (id) => `user${id}` },
    nameOf: (id) => `user ${id}`,
    draw: () => {},
  };
  globalThis.tea = new chat.Chat(chats, item);
  tea.roles = { owner: "7", moderators: [] };
  document.body.append(tea.element);
}"""
RECEIVE = "(item) => tea.receive(item)"


def listed(as_of, *, read=1, unread=0, mentions=0):
    """The chat in the list of the user's chats."""
    counts = {"as_of": as_of, "read": read, "unread": unread, "mentions": mentions}
    notifications = {"notify": "addressed", "muted": False, "notifications": 0, "last_notification": None}
    return {"chat_id": "5", "name": "tea", "topic": "", "user_id": None, **counts, **notifications}


def entry(seq, text="hello", *, kind="text", author="8", about=None):
    sent_at = f"2026-01-01T10:00:{seq % 60:02}Z"
    return {"seq": seq, "message_id": str(seq), "kind": kind, "author": author, "text": text, "about": about} | {
        "chat_id": "5",
        "sent_at": sent_at,
    }


SHOW = """(entries) => {
  tea.list.timeline.items = entries.map((entry) => ({ ...entry, reactions: [] }));
  tea.redraw();
}"""

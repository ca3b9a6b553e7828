"""A tab of the user ``ann`` with one chat, whose node answers from the specification."""

from types import SimpleNamespace

from telegraft.impl.ui.web.tests.fake_node import OPEN, FakeNode, page_of
from telegraft.spec import chat
from telegraft.spec.chat import notifications, timeline, user_views
from telegraft.spec.chat.texts.mentions import names_in
from telegraft.spec.chat.types import User
from telegraft.spec.chat.unread import unread_messages

ANN, BOB, CY = 7, 8, 9
CHAT = "all.chats.get('5')"
TIMELINE = "GET /v1/chats/5/timeline"
MARKER = "PUT /v1/chats/5/marker"
SETUP = """
  Element.prototype.showModal = () => {};
  Element.prototype.close = Element.prototype.remove;
  globalThis.built = 0;
  document.createElement = (tag) => {
    if (tag === "article") built += 1;
    return new Element(tag);
  }
"""


def as_json(value, field=""):
    if hasattr(value, "_asdict"):
        fields = {name: as_json(part, name) for name, part in value._asdict().items()}
        return fields | {"sent_at": "2026-01-01T10:00:00Z"}
    if isinstance(value, tuple):
        return [as_json(part, field) for part in value]
    if field in ("previous", "next"):
        return value or None
    return str(value) if field in ("author", "users", "message_id") else value


class FakeChat(FakeNode):
    """The log begins with ``length`` messages by Bob, of which Ann has read ``read`` (default: all)."""

    def __init__(self, length, *, read=None, **summary):
        super().__init__(setup=SETUP)
        self.log = []
        self.bots = {}  # labels by sequence number
        self.level = "addressed"
        self.events = []  # not yet delivered
        self.read = length if read is None else read
        self.roles = {"owner": str(ANN), "moderators": []}
        self.routes |= {
            TIMELINE: self._read_timeline,
            MARKER: self._move_marker,
            f"{TIMELINE}/1/reactions": self._list_reactions,
            "GET /v1/chats/5/roles": lambda _: self.roles,
            "GET /v1/chats/5": lambda _: self._summary() | summary,
            "GET /v1/users/me/chats": lambda _: page_of([self._summary() | summary]),
        }
        self.post_many(length)

    # --- the node ---

    def post(self, text="hello", *, kind="text", author=BOB, about=None, bot=""):
        seq = len(self.log) + 1
        message = chat.Message(seq, 100 + seq, kind, author, "", f"{about} {text}" if about else text)
        self.log.append(message)
        self.bots[seq] = bot
        self.events.append(as_json(message) | {"chat_id": "5", "text": text, "about": about, "bot": bot})
        if kind == "delete":
            self.erase(lambda other: other.seq == about)
        return seq

    def post_many(self, count, **fields):
        for _ in range(count):
            self.post(**fields)

    def erase(self, matches):
        for message in filter(matches, self.log):
            self.log[message.seq - 1] = message._replace(text=chat.without_text(message.kind, message.text))

    @property
    def _subject(self):
        return SimpleNamespace(messages=self.log, as_of=len(self.log), bots=self.bots)

    def _summary(self):
        unread = unread_messages(self._subject, ANN, self.read)
        addressed = notifications.addressed_to(self._subject, User(ANN, "ann"))
        notifying = {"all": unread, "addressed": [one for one in addressed if one in unread], "none": []}[self.level]
        return {
            "notify": self.level,
            "muted": self.level == "none",
            "notifications": len(notifying),
            "last_notification": as_json(notifying[-1]) if notifying else None,
            "first_addressed": notifying[0].seq if notifying and self.level == "addressed" else 0,
            "chat_id": "5",
            "name": "tea",
            "as_of": len(self.log),
            "read": self.read,
            "unread": min(len(unread), user_views.UNREAD_WINDOW),
            "mentions": sum("ann" in names_in(message.text) for message in unread),
        }

    def _read_timeline(self, query):
        page = as_json(self._timeline_page(query))
        return page | {"items": [item | {"bot": self.bots[item["seq"]]} for item in page["items"]]}

    def _timeline_page(self, query):
        if "seqs" in query:
            seqs = tuple(map(int, query["seqs"].split(",")))
            return timeline.find_items(self._subject, timeline.FindTimelineItems(ANN, 5, seqs))
        limit = int(query.pop("limit"))
        [(direction, seq)] = query.items() or [("before", len(self.log) + 1)]
        return timeline.read_timeline(self._subject, timeline.ReadTimeline(ANN, 5, direction, int(seq), limit))

    def _list_reactions(self, query):
        command = timeline.ListReactions(ANN, 5, 1, chat.Page(int(query["after"]), 2))
        items = as_json(timeline.list_reactions(self._subject, command).items)
        return {"items": items, "next": items[-1]["seq"] if items else None}

    def _move_marker(self, body):
        self.read = max(self.read, body["read"])
        return {}

    # --- the tab ---

    def load(self, setup):
        """Load the page again."""
        self.events.clear()
        self.do(f"all.stop(); {setup}; ({OPEN})()")
        return self

    def open(self):
        self.events.clear()
        # Stands for an event stream that stays connected.
        self.do("all.stream.link.connect(); all.stream.disconnect = all.setConnected = () => {}; all.stream.refresh()")
        self.go_to("5")
        return self

    def deliver(self):
        self.receive(*self.events)
        self.events.clear()

    def scroll(self, rows):
        self.do(f"{CHAT}.messages.scrollTop += {rows} * ROW_PX")

    def value(self, expression):
        return self.page.call(f"() => {expression}")

    @property
    def shown(self):
        return self.text(f"{CHAT}.messages")

    @property
    def drawn(self):
        seqs = self.value(f"{CHAT}.messages.children.map((row) => row.getAttribute('data-seq'))")
        return [int(seq) for seq in seqs if seq]

    @property
    def on_screen(self):
        return self.value(f"{CHAT}.list.rowsOnScreen().map((row) => row.message.seq)")

    @property
    def buttons(self):
        return self.value(f"{CHAT}.list.buttons.element.children.map((button) => button.textContent)")

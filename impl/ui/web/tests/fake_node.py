"""The list of chats of the user ``ann``, in a tab whose requests a table of routes answers."""

import json
from urllib.parse import parse_qsl, urlsplit

from telegraft.impl.api.endpoints import markdown
from telegraft.impl.ui.web.tests.engine import Engine

USERS = [
    {"user_id": "7", "username": "ann", "name": ""},
    {"user_id": "8", "username": "bob", "name": ""},
    {"user_id": "9", "username": "cy", "name": ""},
]
OPEN = """() => {
  globalThis.all = new chat_list.ChatList(new cluster.Cluster("http://a"), { user_id: "7", username: "ann" }, {});
  document.body.append(all.element);
  all.stream.refresh();
}"""
CLICK = """(label) => {
  const matches = (one) => one.tag === "button" && (one.getAttribute("aria-label") ?? one.textContent) === label;
  document.body.all.findLast(matches)["on click"]({});
}"""


def page_of(items):
    return {"items": items, "next": None}


def parsed(texts):
    """Return a node's response to a request to parse these texts."""
    return json.loads(markdown._encoded([markdown._parse_some([text])[0][0] for text in texts]))


class FakeNode:
    """A route maps a request's query and body to a response's content, to the reason for rejecting it, or to None for
    a lost connection. Other requests get no response."""

    def __init__(self, *chats, setup=""):
        self.chats, self.users, self.requests = list(chats), list(USERS), []
        self.routes = {
            "GET /v1/users/me/chats": lambda _: page_of(self.chats),
            "GET /v1/directory/users": lambda _: page_of(self.users),
            "GET /v1/chats/5": lambda _: self.chats[0],
            "POST /v1/markdown": lambda body: parsed(body["texts"]),
            "GET /v1/users": lambda _: {"items": self.users},
        }
        self.page = Engine("chat_list.js", "logout_dialog.js", answer=self._answer)
        self.do(f"{setup}; ({OPEN})()")

    def _answer(self, request):
        url = urlsplit(request["url"])
        route = f"{request['method']} {url.path}"
        self.requests.append(route)
        if route not in self.routes:
            return {}
        content = self.routes[route](dict(parse_qsl(url.query)) | json.loads(request["body"] or "{}"))
        if content is None:
            return {"isCut": True}
        if isinstance(content, str):
            return {"status": 403, "content": {"type": content, "detail": "Send PUT /v1/chats/5/invitations/7."}}
        return {"status": 200, "content": content}

    def do(self, statements, *values):
        self.page.call(f"(...values) => {{ {statements} }}", *values)
        self.page.run(3000)

    def receive(self, *items):
        self.do("values.forEach((item) => all.onMessage(item))", *items)

    def click(self, label):
        self.do(f"({CLICK})(values[0])", label)

    def go_to(self, fragment):
        self.do("location.hash = values[0]; history.state = null; all.route()", f"#{fragment}")

    def text(self, element):
        return self.page.call(f"() => {element}.textContent")

    @property
    def title(self):
        return self.page.call("() => document.title")

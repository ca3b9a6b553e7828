"""Bugs that the seeded test must find. Each changes one script on its way to the browser; the web UI has no switch."""

from __future__ import annotations

from typing import Any, NamedTuple

from impl.ui.web.static_files import assets


class Bug(NamedTuple):
    script: str
    correct: str
    faulty: str


BUGS = {
    # The first page is counted in log entries, so a chat that ends in edits and reactions opens empty.
    "empty-after-edits": Bug(
        "timeline_window.js",
        "this.jump = null;\n",
        "this.jump = null;\nif (!page.next) page.items = page.items.filter(({ seq }) => seq > page.as_of - PAGE);\n",
    ),
    # Messages that arrive in the open chat are marked read, even if the user has scrolled up.
    "read-while-scrolled-up": Bug(
        "chat.js",
        "this.marker.receive(event);",
        "this.marker.receive(event); if (this.isOpen && !this.list.isAtEnd) this.marker.markAllRead();",
    ),
    # A failed first load is not repeated, so a chat that was opened offline stays empty.
    "empty-after-offline": Bug(
        "timeline_window.js",
        "this.problem = error;",
        "if (this.items.length) this.problem = error; else this.close();",
    ),
}


def faulty_script(name: str) -> str:
    """Return the script that has this bug. Raises ``ValueError`` if the code to replace has changed."""
    bug = BUGS[name]
    script = assets()[bug.script].content.decode().replace("\r\n", "\n")
    if script.count(bug.correct) != 1:
        raise ValueError(f"cannot inject {name}: {bug.script} must contain {bug.correct!r} exactly once")
    return script.replace(bug.correct, bug.faulty)


def inject(page: Any, name: str) -> None:
    """Make a browser page load the web UI with this bug from now on."""
    script = faulty_script(name)
    page.route(f"**/page/{BUGS[name].script}", lambda route: route.fulfill(body=script, content_type="text/javascript"))

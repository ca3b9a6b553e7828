"""Changes that the seeded test makes to the web UI's scripts: turning off their polls, and injecting bugs."""

from typing import NamedTuple

from telegraft.impl.ui.web.static_files import assets


class Patch(NamedTuple):
    script: str
    old: str
    new: str

    def apply(self) -> str:
        """Return the changed script. Raises ``ValueError`` if the code to replace has changed."""
        script = assets()[self.script].content.decode().replace("\r\n", "\n")
        if script.count(self.old) != 1:
            raise ValueError(f"cannot patch {self.script}: it must contain {self.old!r} exactly once")
        return script.replace(self.old, self.new)


NO_POLLS = Patch("list_refresher.js", "POLL_MS = 15_000;", "POLL_MS = 86_400_000;")
"""A poll would hide a missed update, and more often on a slow machine."""

BUGS = {
    # The first page is counted in log entries, so a chat that ends in edits and reactions opens empty.
    "empty-after-edits": Patch(
        "timeline_window.js",
        "this.jump = null;\n",
        "this.jump = null;\nif (!page.next) page.items = page.items.filter(({ seq }) => seq > page.as_of - PAGE);\n",
    ),
    # Messages that arrive in the open chat are marked read, even if the user has scrolled up.
    "read-while-scrolled-up": Patch(
        "chat.js",
        "this.marker.receive(event);",
        "this.marker.receive(event); if (this.isOpen && !this.list.isAtEnd) this.marker.markAllRead();",
    ),
    # A failed first load is not repeated, so a chat that was opened offline stays empty.
    "empty-after-offline": Patch(
        "timeline_window.js",
        "this.problem = error;",
        "if (this.items.length) this.problem = error; else this.close();",
    ),
    "read-without-focus": Patch("message_list.js", " && document.hasFocus()", ""),
    "read-skipped-notifications": Patch("read_marker.js", "if (newest === null) return", "return"),
    "wait-at-skipped-messages": Patch("read_marker.js", "this.quiet = quietRangesOf(summary);", ""),
    # Only a mention by name is announced, although the counts are right.
    "announce-only-mentions": Patch(
        "notifications.js",
        "if (!last || last.seq <= covered",
        "if (!chat.item.mentions || !last || last.seq <= covered",
    ),
    "announce-the-backlog": Patch("notifications.js", "isBacklog ? length :", "isBacklog ? 0 :"),
}

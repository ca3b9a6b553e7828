// The sidebar: search, links to the pages, invitations, and the user's chats.

import { showAccount } from "./account_dialog.js";
import { badge, countBadge, nameOf } from "./chat_header.js";
import { h, reuseIfEqual, setChildren } from "./dom.js";
import { searchResults } from "./found_messages.js";
import { icon } from "./icons.js";
import { PAGES } from "./pages.js";

export class Sidebar {
  constructor(chats, logOut) {
    this.chats = chats;
    this.lines = new WeakMap(); // list elements by chat or page
    this.results = null; // shown in place of the chats until the search field is empty

    this.noChats = h("p", { className: "empty" }, "Loading chats …");
    this.list = h("nav", { "aria-label": "Chats" }, this.noChats);
    this.shortcuts = h("nav", { className: "shortcuts", "aria-label": "Pages" });
    this.state = h("p", { className: "state", role: "status" });
    this.words = h("input", { type: "search", placeholder: "Search", "aria-label": "Search messages", dir: "auto", oninput: () => this.words.value || this.search() });
    this.element = h(
      "aside",
      null,
      h(
        "header",
        null,
        h("h1", null, "Chats"),
        h("button", { className: "plain", onclick: () => chats.create(), title: "New chat", "aria-label": "New chat" }, "+"),
      ),
      this.state,
      h("form", { role: "search", onsubmit: (event) => (event.preventDefault(), this.search()) }, this.words),
      this.shortcuts,
      chats.invitations.element,
      this.list,
      chats.notifications.offer,
      h(
        "footer",
        null,
        h("button", { className: "plain me", title: "Settings", onclick: () => showAccount(chats, logOut) }, icon("settings", "Settings"), " ", chats.me.username),
        h("a", { href: "#nodes" }, "Nodes"),
        h("button", { className: "plain", onclick: () => logOut() }, "Log out"),
      ),
    );
  }

  stop() {
    this.results?.stop();
  }

  setConnected(isConnected) {
    this.state.textContent = isConnected ? "" : "Connecting …";
  }

  /** Called once the user's chats are known. */
  setLoaded() {
    this.noChats.textContent = "No chats yet. Browse the open ones, or press + to create one.";
  }

  search() {
    const text = this.words.value.trim();
    this.results?.stop();
    this.results = text ? searchResults(this.chats, text) : null;
    this.draw();
    return this.results?.reload();
  }

  draw() {
    const chats = [...this.chats.chats.values()].sort((a, b) => (b.newestId > a.newestId ? 1 : -1));
    const entries = chats.length ? chats.map((chat) => reuseIfEqual(this.lines, chat, entryOf(chat))) : [this.noChats];
    setChildren(this.list, this.results ? [this.results.element] : entries);
    const counts = { mentions: chats.reduce((sum, chat) => sum + chat.marker.mentions, 0) };
    setChildren(this.shortcuts, Object.entries(PAGES).map(([name, page]) => reuseIfEqual(this.lines, page, this.shortcut(name, counts[name]))));
  }

  shortcut(name, count) {
    const properties = { href: `#${name}`, id: `page-${name}`, "aria-current": this.chats.shown === name ? "page" : null };
    return h("a", properties, icon(name), h("span", { className: "name" }, PAGES[name].title), countBadge(count));
  }

  /** Switch to the previous or next chat on Alt+arrow. */
  key(event) {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!event.altKey || !step || document.querySelector("dialog[open]")) return;
    event.preventDefault();
    const links = [...this.list.querySelectorAll("a")];
    const at = links.findIndex((link) => link.getAttribute("aria-current"));
    const from = step < 0 ? Math.max(at, 0) : at; // with no chat open, Up leads to the last one
    links.at((from + step) % links.length)?.click();
  }
}

/** Return a chat's entry in the list. */
function entryOf(chat) {
  const { muted } = chat.item;
  return h(
    "a",
    { href: `#${chat.id}`, id: `chat-${chat.id}`, className: muted ? "is-muted" : null, "aria-current": chat.chats.open === chat ? "page" : null },
    h("span", { className: "name" }, nameOf(chat), chat.other && chat.othersWho("here").length > 0 && h("span", { className: "online", role: "img", "aria-label": "online" })),
    muted && icon("muted", "muted"),
    chat.marker.mentions > 0 && badge("mentions you", "@"),
    countBadge(chat.marker.unread),
  );
}

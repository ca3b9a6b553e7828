// The sidebar: search, links to the pages, invitations, and the user's chats.

import { showAccount } from "../settings/account_dialog.js";
import { avatarOf } from "../messages/authors.js";
import { badge, countBadge, formatCount } from "../chat/chat_header.js";
import { h, isolate, plural, reuseIfEqual, setChildren, setText } from "../widgets/dom.js";
import { searchResults } from "./found_messages.js";
import { icon, privateMark } from "../widgets/icons.js";
import { countNotifications } from "../notifications/notifications.js";
import { PAGES } from "./pages.js";

const ALPHABET = new Intl.Collator(undefined, { numeric: true });

export class Sidebar {
  constructor(chats, { logOut, accountClosed }) {
    this.chats = chats;
    this.lines = new WeakMap(); // list elements by chat or page
    this.listed = []; // the chats, from top to bottom
    this.current = null; // the open chat, as last drawn
    this.results = null; // shown in place of the chats until the search field is empty

    this.noChats = h("p", { className: "empty" }, "Loading chats …");
    this.list = h("nav", { "aria-label": "Chats", onscroll: () => this.drawHints() }, this.noChats);
    this.groups = sectionOf("Chats");
    this.people = sectionOf("Direct messages");
    this.above = h("button", { className: "more above", hidden: true, onclick: () => this.reveal(this.outOfView().above.at(-1)) });
    this.below = h("button", { className: "more below", hidden: true, onclick: () => this.reveal(this.outOfView().below[0]) });
    new ResizeObserver(() => this.drawHints()).observe(this.list);

    this.shortcuts = h("nav", { className: "shortcuts", "aria-label": "Pages" });
    this.state = h("p", { className: "state", role: "status" });
    this.words = h("input", { type: "search", placeholder: "Search", "aria-label": "Search messages", dir: "auto", oninput: () => this.words.value || this.search() });
    this.element = h(
      "aside",
      null,
      h(
        "header",
        null,
        h("h1", null, "Telegraft"),
        h("button", { className: "plain", onclick: () => chats.create(), title: "New chat", "aria-label": "New chat" }, "+"),
      ),
      this.state,
      h("form", { role: "search", onsubmit: (event) => (event.preventDefault(), this.search()) }, this.words),
      this.shortcuts,
      chats.invitations.element,
      h("div", { className: "chat-lists" }, this.above, this.list, this.below),
      chats.notifications.offer,
      h(
        "footer",
        null,
        h("button", { className: "plain me", title: "Settings", onclick: () => showAccount(chats, accountClosed) }, icon("settings", "Settings"), " ", chats.me.username),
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
    const chats = [...this.chats.chats.values()].sort((a, b) => ALPHABET.compare(a.name, b.name) || ALPHABET.compare(a.id, b.id));
    const groups = chats.filter((chat) => !chat.other);
    const people = chats.filter((chat) => chat.other);
    this.listed = [...groups, ...people];
    if (this.results) setChildren(this.list, [this.results.element]);
    else if (!chats.length) setChildren(this.list, [this.noChats]);
    else this.drawChats(groups, people);

    const counts = { mentions: chats.reduce((sum, chat) => sum + chat.marker.mentions, 0) };
    setChildren(this.shortcuts, Object.entries(PAGES).map(([name, page]) => reuseIfEqual(this.lines, page, this.shortcut(name, counts[name]))));
    this.drawHints();
  }

  drawChats(groups, people) {
    this.fill(this.groups, groups);
    this.fill(this.people, people);
    setChildren(this.list, [groups.length && this.groups, people.length && this.people].filter(Boolean));

    if (this.current === this.chats.open) return;
    this.current = this.chats.open;
    this.lines.get(this.current)?.scrollIntoView({ block: "nearest" });
  }

  fill(section, chats) {
    setChildren(section.lastChild, chats.map((chat) => reuseIfEqual(this.lines, chat, h("li", null, entryOf(chat)))));
  }

  /** Return the chats with notifications that are scrolled out of view, or replaced by search results. */
  outOfView() {
    const { list } = this;
    const notifying = this.listed.filter((chat) => chat.marker.notifications > 0);
    if (this.results) return { above: notifying, below: [] };

    const middleOf = (line) => line.offsetTop + line.offsetHeight / 2 - list.scrollTop;
    return {
      above: notifying.filter((chat) => middleOf(this.lines.get(chat)) < 0),
      below: notifying.filter((chat) => middleOf(this.lines.get(chat)) > list.clientHeight),
    };
  }

  /** A chat keeps its place when a message arrives, so buttons lead to those that are out of view. */
  drawHints() {
    const { above, below } = this.outOfView();
    drawHint(this.above, this.results ? "←" : "↑", above);
    drawHint(this.below, "↓", below);
  }

  reveal(chat) {
    this.words.value = "";
    this.search();

    const line = this.lines.get(chat);
    line?.scrollIntoView({ block: "center" });
    line?.firstChild.focus();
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

function sectionOf(title) {
  return h("section", null, h("h2", null, title), h("ul", { "aria-label": title }));
}

function drawHint(button, arrow, chats) {
  const count = countNotifications(chats);
  button.hidden = count === 0;
  setText(button, count ? `${arrow} ${plural(count, "notification")}` : "");
}

/** Return a chat's entry in the list. */
function entryOf(chat) {
  const { muted } = chat.item;
  const { unread, mentions, notifications } = chat.marker;
  const name = chat.other ? chat.name : isolate(chat.name);
  const className = [muted && "is-muted", unread > 0 && "is-unread"].filter(Boolean).join(" ");
  const isOnline = chat.other && chat.othersWho("here").length > 0;
  return h(
    "a",
    { href: `#${chat.id}`, id: `chat-${chat.id}`, className, "data-notifications": notifications, "aria-current": chat.chats.open === chat ? "page" : null },
    signOf(chat),
    h("span", { className: "name", title: name }, name, isOnline && h("span", { className: "online", role: "img", "aria-label": "online" })),
    muted && icon("muted", "muted"),
    chat.item.notify === "all" && icon("ringing", "notifies of every message"),
    h("span", { className: "quiet" }, mentions > 0 && badge("mentions you", "@"), unread !== notifications && countBadge(unread)),
    notificationBadge(chat.marker),
  );
}

function signOf(chat) {
  if (chat.other) return avatarOf(chat.chats, chat.other);
  return chat.item.private ? privateMark() : icon("browse");
}

/** Return the count that stands out. If every unread message notifies, it is the only one. */
function notificationBadge({ unread, notifications }) {
  if (notifications === unread) return countBadge(unread);
  const text = formatCount(notifications);
  return notifications > 0 && badge(`${text} for you`, text);
}

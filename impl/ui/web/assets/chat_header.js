// A chat's header and its entry in the list. ``chat.item`` is the chat's latest summary.

import { showMembers } from "./members_dialog.js";
import { h } from "./dom.js";

export class ChatHeader {
  constructor(chat) {
    this.chat = chat;
    this.element = h(
      "header",
      null,
      h("a", { href: "#", className: "back", "aria-label": "All chats" }, "‹"),
      (this.title = h("h2")),
      (this.present = h("small", { className: "present" })),
      chat.other ? null : h("button", { className: "plain", onclick: () => showMembers(chat) }, "Members"),
    );
  }

  /** Called when the chat's summary, its presence or a user's name has changed. */
  draw() {
    const { chat } = this;
    this.title.replaceChildren(...[h("bdi", null, chat.name), chat.topic && h("small", null, h("bdi", null, chat.topic))].filter(Boolean));
    const here = chat.othersWho("here").map((id) => chat.chats.nameOf(id));
    const others = here.length > 1 ? `with ${here.length} others` : `with ${here[0]}`;
    this.present.textContent = !here.length ? "" : chat.other ? "online" : others;
    this.present.title = here.join(", ");
  }
}

/** Return a chat's entry in the list. */
export function entryOf(chat) {
  return h(
    "a",
    { href: `#${chat.id}`, id: `chat-${chat.id}`, "aria-current": chat.chats.open === chat ? "page" : null },
    h("span", { className: "name" }, h("bdi", null, chat.name), chat.other && chat.othersWho("here").length > 0 && h("span", { className: "online", role: "img", "aria-label": "online" })),
    chat.mentions > 0 && h("span", { className: "unread", role: "img", "aria-label": "mentions you" }, "@"),
    chat.unread > 0 && h("span", { className: "unread", role: "img", "aria-label": `${chat.unread} new` }, chat.unread > 99 ? "99+" : chat.unread),
  );
}

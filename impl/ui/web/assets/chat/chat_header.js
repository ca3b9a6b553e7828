// A chat's header. ``chat.item`` is the chat's latest summary.

import { showChatMenu } from "./chat_menu.js";
import { LEVELS, showLevelMenu } from "./level_menu.js";
import { showMembers } from "./members_dialog.js";
import { h, isolate } from "../widgets/dom.js";
import { backLink, icon, privateMark } from "../widgets/icons.js";

export class ChatHeader {
  constructor(chat) {
    this.chat = chat;
    this.element = h(
      "header",
      null,
      backLink("All chats"),
      (this.title = h("h2", { "aria-level": 1 })), // a narrow screen hides the sidebar's heading
      (this.present = h("small", { className: "present" })),
      chat.other ? null : h("button", { className: "plain members", "aria-label": "Members", onclick: () => showMembers(chat) }, icon("people"), h("span", null, "Members")),
      (this.bell = h("button", { className: "plain tool", "aria-haspopup": "dialog", onclick: () => showLevelMenu(chat) })),
      h("button", { className: "plain tool", title: "More", "aria-label": "More", onclick: () => showChatMenu(chat) }, icon("more")),
    );
  }

  /** Called when the chat's summary, its presence or a user's name has changed. */
  draw() {
    const { chat } = this;
    this.title.replaceChildren(...[...nameOf(chat), chat.topic && h("small", { title: chat.topic }, isolate(chat.topic))].filter(Boolean));
    const here = chat.othersWho("here").map((id) => chat.chats.nameOf(id));
    const others = here.length > 1 ? `${here.length} others online` : `Online: ${here[0]}`;
    this.present.textContent = !here.length ? "" : chat.other ? "online" : others;
    this.present.title = here.join(", ");

    const { label, sign } = LEVELS[chat.item.notify];
    const title = `Notifications: ${label}`;
    if (this.bell.title === title) return;
    this.bell.title = title;
    this.bell.replaceChildren(icon(sign, title));
  }
}

function nameOf(chat) {
  return chat.other ? [chat.name] : [chat.item.private && privateMark(), isolate(chat.name)];
}

export function badge(label, text) {
  return h("span", { className: "unread", role: "img", "aria-label": label }, text);
}

export function formatCount(count) {
  return count > 99 ? "99+" : String(count); // the node counts only up to 100
}

export function countBadge(count) {
  const text = formatCount(count);
  return count > 0 && badge(`${text} new`, text);
}

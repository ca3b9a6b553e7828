// Renders one message and its actions.

import { isText } from "./message_log.js";
import { canModerate } from "./members_dialog.js";
import { formatDay, formatTime, h, withLinks } from "./dom.js";

const REACTIONS = ["👍", "❤️", "😄", "🎉"];
const GROUPING_MS = 5 * 60_000; // a user's messages within this interval are grouped

/** Descriptions of system messages by kind. ``nameOf`` maps a user id to a name. */
const EVENTS = {
  create: () => "created this chat",
  direct: () => "started a direct chat",
  join: () => "joined",
  leave: () => "left",
  private: () => "made this chat private",
  invite: (text, nameOf) => `invited ${nameOf(text)}`,
  uninvite: (text, nameOf) => `revoked the invitation of ${nameOf(text)}`,
  remove: (text, nameOf) => `removed ${nameOf(text)}`,
  owner: (text, nameOf) => `transferred this chat to ${nameOf(text)}`,
  moderator: (text, nameOf) => `made ${nameOf(text)} a moderator`,
  member: (text, nameOf) => `made ${nameOf(text)} a regular member`,
  name: (text) => `renamed this chat to ${text}`,
  topic: (text) => (text ? `set the topic to ${text}` : "cleared the topic"),
};

/** Return the element for a message; ``before`` is the preceding message. */
export function rowOf(chat, message, before) {
  const sent = new Date(message.sent_at);
  const isNewDay = !before || new Date(before.sent_at).toDateString() !== sent.toDateString();
  const day = isNewDay && h("p", { className: "day" }, formatDay(sent));
  const author = chat.chats.nameOf(message.author);
  if (!isText(message)) {
    const description = EVENTS[message.kind]?.(message.text, (id) => chat.chats.nameOf(id)) ?? message.kind;
    return h("div", null, day, h("p", { className: "event" }, `${author} ${description}`));
  }
  const isMine = message.author === chat.chats.me.user_id;
  const follows = !isNewDay && before.author === message.author && isText(before) && sent - new Date(before.sent_at) < GROUPING_MS;
  return h(
    "div",
    null,
    day,
    h(
      "article",
      { className: `message${isMine ? " mine" : ""}${follows ? " follows" : ""}`, tabIndex: 0, id: `m${message.seq}` },
      !follows && h("p", { className: "by" }, !isMine && h("b", null, author, " "), h("time", { dateTime: message.sent_at }, formatTime(sent))),
      message.kind === "reply" && quote(chat, message.about),
      message.isDeleted
        ? h("p", { className: "text deleted" }, "This message was deleted.")
        : h("p", { className: "text" }, withLinks(message.text), message.isEdited && h("small", null, " (edited)")),
      message.reactions.size > 0 && !message.isDeleted && reactions(chat, message),
      !message.isDeleted && actions(chat, message, isMine),
    ),
  );
}

function quote(chat, seq) {
  const about = chat.shownLog.message(seq);
  const text = !about ? "an earlier message" : about.isDeleted ? "a deleted message" : `${chat.chats.nameOf(about.author)}: ${about.text}`;
  return h("button", { className: "quote", onclick: () => chat.find(seq) }, text.slice(0, 200));
}

function reactions(chat, message) {
  return h(
    "p",
    { className: "reactions" },
    [...message.reactions].map(([text, people]) =>
      h(
        "button",
        {
          value: text,
          "aria-pressed": String(people.has(chat.chats.me.user_id)),
          title: [...people].map((id) => chat.chats.nameOf(id)).join(", "),
          onclick: () => chat.sendAbout(message, "react", text),
        },
        `${text} ${people.size}`,
      ),
    ),
  );
}

function actions(chat, message, isMine) {
  const button = (label, sign, action) => h("button", { value: label, title: label, "aria-label": label, onclick: action }, sign);
  return h(
    "div",
    { className: "actions" },
    REACTIONS.map((text) => button(`React with ${text}`, text, () => chat.sendAbout(message, "react", text))),
    button("Reply", "↩", () => chat.compose("reply", message)),
    isMine && button("Edit", "✎", () => chat.compose("edit", message)),
    (isMine || canModerate(chat.roles, chat.chats.me.user_id)) && button("Delete", "🗑", () => confirm("Delete this message for everyone?") && chat.sendAbout(message, "delete")),
  );
}

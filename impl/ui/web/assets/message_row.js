// Renders one message and its actions.

import { isText } from "./message_log.js";
import { canModerate } from "./members_dialog.js";
import { pickEmoji } from "./emoji_picker.js";
import { confirmAction } from "./forms.js";
import { namesIn } from "./mentions.js";
import { previewOf, textOf } from "./message_text.js";
import { reactionsOf, showReactions, toggleReaction } from "./reactions.js";
import { formatDay, formatTime, h, isolate } from "./dom.js";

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
  decline: () => "declined the invitation",
  ban: (text, nameOf) => `banned ${nameOf(text)}`,
  unban: (text, nameOf) => `lifted the ban on ${nameOf(text)}`,
  remove: (text, nameOf) => `removed ${nameOf(text)}`,
  owner: (text, nameOf) => `transferred this chat to ${nameOf(text)}`,
  moderator: (text, nameOf) => `made ${nameOf(text)} a moderator`,
  member: (text, nameOf) => `made ${nameOf(text)} a regular member`,
  name: (text) => `renamed this chat to ${isolate(text)}`,
  topic: (text) => (text ? `set the topic to ${isolate(text)}` : "cleared the topic"),
};

/** Return the element for a message; ``before`` is the preceding message. */
export function rowOf(chat, message, before) {
  const sent = new Date(message.sent_at);
  const isNewDay = !before || new Date(before.sent_at).toDateString() !== sent.toDateString();
  const day = isNewDay && h("p", { className: "day" }, formatDay(sent));
  const author = chat.chats.nameOf(message.author);
  if (!isText(message)) {
    const description = EVENTS[message.kind]?.(message.text, (id) => chat.chats.nameOf(id)) ?? "changed this chat";
    return h("div", null, day, h("p", { className: "event" }, `${author} ${description}`));
  }
  const isMine = message.author === chat.chats.me.user_id;
  const mentionsMe = !isMine && !message.isDeleted && namesIn(message.text).includes(chat.chats.me.username);
  const follows = !isNewDay && before.author === message.author && isText(before) && Math.abs(sent - new Date(before.sent_at)) < GROUPING_MS;
  return h(
    "div",
    null,
    day,
    h(
      "article",
      { className: `message${isMine ? " mine" : ""}${follows ? " follows" : ""}${mentionsMe ? " mentions-me" : ""}`, tabIndex: 0, id: `m${message.seq}` },
      !follows && h("p", { className: "by" }, !isMine && h("b", null, author, " "), h("time", { dateTime: message.sent_at }, formatTime(sent))),
      message.kind === "reply" && quote(chat, message.about),
      message.isDeleted ? h("p", { className: "text deleted" }, "This message was deleted.") : textOf(chat, message.text),
      message.isEdited && !message.isDeleted && h("small", null, "(edited)"),
      message.reactions.size > 0 && !message.isDeleted && reactionsOf(chat, message),
      !message.isDeleted && actions(chat, message, isMine),
    ),
  );
}

function quote(chat, seq) {
  const about = chat.shownLog.message(seq);
  const preview = !about ? "an earlier message" : about.isDeleted ? "a deleted message" : previewOf(chat, about);
  return h("button", { className: "quote preview", onclick: () => chat.find(seq) }, preview);
}

function actions(chat, message, isMine) {
  const mayWrite = !chat.isReadOnly;
  const button = (label, sign, action) => h("button", { value: label, title: label, "aria-label": label, onclick: action }, sign);
  return h(
    "div",
    { className: "actions" },
    mayWrite && REACTIONS.map((text) => button(`React with ${text}`, text, () => toggleReaction(chat, message, text))),
    mayWrite && button("Add a reaction", "+", () => pickEmoji((emoji) => toggleReaction(chat, message, emoji))),
    message.reactions.size > 0 && button("Show reactions", "☰", () => showReactions(chat, message.seq)),
    mayWrite && button("Reply", "↩", () => chat.compose("reply", message)),
    mayWrite && isMine && button("Edit", "✎", () => chat.compose("edit", message)),
    (isMine || canModerate(chat.roles, chat.chats.me.user_id)) && button("Delete", "🗑", () => remove(chat, message)),
  );
}

async function remove(chat, message) {
  if (await confirmAction("Delete this message?", { note: "It is deleted for everyone. This cannot be undone.", action: "Delete" })) chat.sendAbout(message, "delete");
}

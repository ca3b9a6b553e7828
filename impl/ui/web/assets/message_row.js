// Renders one message and its actions.

import { isText, writtenTextOf } from "./message_kinds.js";
import { setTabStops } from "./message_keys.js";
import { canDelete } from "./members_dialog.js";
import { pickEmoji } from "./emoji_picker.js";
import { confirmAction } from "./forms.js";
import { namesIn } from "./mentions.js";
import { previewOf, textOf } from "./message_text.js";
import { isUploading, uploadsOf } from "./outbox.js";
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

function describeEvent(chat, { kind, text }) {
  return EVENTS[kind]?.(text, (id) => chat.chats.nameOf(id)) ?? "changed this chat";
}

/** Return all that ``rowOf`` depends on. A row is current while these values are identical. */
export function inputsOf(chat, message, before) {
  const { me } = chat.chats;
  const today = new Date().getDate();
  const common = [message, before?.seq, today, chat.chats.nameOf(message.author)];
  if (!isText(message)) return [...common, describeEvent(chat, message)];

  const { quote, reactions } = message;
  return [
    ...common,
    chat.isReadOnly,
    canDelete(chat.roles, me.user_id, message.author),
    quote && chat.markdown.treeOf(quote.text),
    quote && chat.chats.nameOf(quote.author),
    ...textInputsOf(chat, writtenTextOf(message)),
    ...reactions.flatMap(({ users }) => users.map((id) => chat.chats.nameOf(id))),
  ];
}

/** Return all that ``unsentRowOf`` depends on. */
export function unsentInputsOf(chat, unsent) {
  return [unsent.refusal, isUploading(unsent), ...textInputsOf(chat, unsent.message.text ?? "")];
}

function textInputsOf(chat, text) {
  const mentioned = text.includes("@") ? namesIn(text) : [];
  return [chat.markdown.treeOf(text), ...mentioned.map((name) => name === chat.chats.me.username || chat.members.has(name))];
}

/** Return the element for an item of the timeline; ``before`` is the preceding one. The message is its last child. */
export function rowOf(chat, message, before) {
  const sent = new Date(message.sent_at);
  const isNewDay = !before || new Date(before.sent_at).toDateString() !== sent.toDateString();
  const day = isNewDay && h("p", { className: "day" }, formatDay(sent));
  const follows = !isNewDay && before.author === message.author && isText(before) && Math.abs(sent - new Date(before.sent_at)) < GROUPING_MS;
  const row = h("div", { "data-seq": message.seq }, day, isText(message) ? articleOf(chat, message, follows) : eventOf(chat, message));
  setTabStops(row, false);
  return row;
}

/** Return the element for a message in the outbox. */
export function unsentRowOf(chat, unsent) {
  const { message, refusal } = unsent;
  const { outbox } = chat.chats;
  const cards = uploadsOf(unsent).map(({ card }) => card.element);
  const files = cards.length > 0 && h("ul", { className: "uploads", "aria-label": "Files" }, cards);
  const button = (label, onclick) => h("button", { className: "plain", onclick }, label);
  const takeBack = () => chat.composer.takeBack(unsent);
  const article = (...children) => h("article", { className: "message mine" }, ...children);

  if (!refusal) {
    const status = h("p", { className: "unsent-actions" }, h("small", null, "sending …"), isUploading(unsent) && button("Cancel", takeBack));
    return article(message.text && textOf(chat, message.text), files, status);
  }
  const remedies = files && [button("Try again", () => outbox.retry(unsent)), button("Edit", takeBack)];
  return article(
    h("p", { className: "text", dir: "auto" }, message.text ?? "a deletion"),
    files,
    h("p", { className: "problem unsent-actions" }, refusal, " ", remedies, button("Discard", () => outbox.discard(unsent))),
  );
}

function eventOf(chat, message) {
  return h("p", { className: "event", tabIndex: -1, id: `m${message.seq}` }, `${chat.chats.nameOf(message.author)} ${describeEvent(chat, message)}`);
}

function articleOf(chat, message, follows) {
  const isMine = message.author === chat.chats.me.user_id;
  const mentionsMe = !isMine && chat.marker.isMention(message);
  const className = ["message", isMine && "mine", follows && "follows", mentionsMe && "mentions-me"].filter(Boolean).join(" ");
  const author = !isMine && h("b", null, chat.chats.nameOf(message.author), " ");
  return h(
    "article",
    { className, tabIndex: -1, id: `m${message.seq}` },
    !follows && h("p", { className: "by" }, author, h("time", { dateTime: message.sent_at }, formatTime(new Date(message.sent_at)))),
    message.quote && quoteOf(chat, message.quote),
    message.deleted ? h("p", { className: "text deleted" }, "This message was deleted.") : contentOf(chat, message),
    message.edited && h("small", { className: "edited" }, "(edited)"),
    message.reactions.length > 0 && reactionsOf(chat, message),
    !message.deleted && actions(chat, message, isMine),
  );
}

function contentOf(chat, message) {
  const text = writtenTextOf(message);
  return [text !== "" && textOf(chat, text), message.files?.length > 0 && chat.list.files.elementOf(message)];
}

function quoteOf(chat, quote) {
  const preview = quote.deleted ? "a deleted message" : previewOf(chat, quote);
  return h("button", { className: "quote preview", onclick: () => chat.find(quote.seq) }, preview);
}

function actions(chat, message, isMine) {
  const mayWrite = !chat.isReadOnly;
  const button = (label, sign, action) => h("button", { value: label, title: label, "aria-label": label, onclick: action }, sign);
  return h(
    "div",
    { className: "actions" },
    mayWrite && REACTIONS.map((text) => button(`React with ${text}`, text, () => toggleReaction(chat, message, text))),
    mayWrite && button("Add a reaction", "+", () => pickEmoji((emoji) => toggleReaction(chat, message, emoji))),
    message.reactions.length > 0 && button("Show reactions", "☰", () => showReactions(chat, message.seq)),
    mayWrite && button("Reply", "↩", () => chat.composer.compose("reply", message)),
    mayWrite && isMine && button("Edit", "✎", () => chat.composer.compose("edit", message)),
    canDelete(chat.roles, chat.chats.me.user_id, message.author) && button("Delete", "🗑", () => remove(chat, message)),
  );
}

async function remove(chat, message) {
  const question = message.files?.length ? "Delete this message and its files?" : "Delete this message?";
  if (await confirmAction(question, { note: "It is deleted for everyone. This cannot be undone.", action: "Delete" })) chat.sendAbout(message, "delete");
}

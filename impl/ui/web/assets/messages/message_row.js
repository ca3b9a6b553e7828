// Renders one message and its actions.

import { isOwn, isText, writtenTextOf } from "./message_kinds.js";
import { setTabStops } from "./message_keys.js";
import { canDelete } from "../chat/members_dialog.js";
import { pickEmoji } from "./emoji_picker.js";
import { confirmAction } from "../widgets/forms.js";
import { previewOf, textOf } from "./message_text.js";
import { isUploading } from "../composing/outbox.js";
import { uploadsOf } from "../composing/outbox_store.js";
import { describePending, describeTrouble, typedTextOf } from "./pending.js";
import { reactionsOf, showReactions, toggleReaction } from "./reactions.js";
import { authorAvatarOf, authorNameOf, avatarOf, botMarkOf } from "./authors.js";
import { icon } from "../widgets/icons.js";
import { isSameDay } from "./join_runs.js";
import { linkTo, messageLink } from "../navigation/routes.js";
import { shareLink } from "../chat/share_link.js";
import { formatDay, formatTime, h, isolate } from "../widgets/dom.js";

const REACTIONS = ["👍", "❤️", "😄", "🎉"];
const GROUPING_MS = 5 * 60_000; // a user's messages within this interval are grouped
const MAX_NAMED = 5; // of those who joined in a row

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
export function inputsOf(chat, items, before, changes) {
  const [message] = items;
  const { me } = chat.chats;
  const today = new Date().getDate();
  const common = [message, items.length, before?.seq, before?.bot, today, ...authorsOf(chat, items)];
  if (!isText(message)) return [...common, describeEvent(chat, message)];

  const { quote, reactions } = message;
  return [
    ...common,
    changes.length,
    ...changes,
    chat.isReadOnly,
    canDelete(chat.roles, me.user_id, message.author),
    quote && chat.markdown.treeOf(quote.text),
    quote && chat.chats.nameOf(quote.author),
    chat.mentions.of(withPendingEdit(message, changes)).names.join(),
    ...textInputsOf(chat, writtenTextOf(withPendingEdit(message, changes))),
    ...reactions.flatMap(({ users }) => users.map((id) => chat.chats.nameOf(id))),
  ];
}

function withPendingEdit(message, changes) {
  const edit = changes.findLast((one) => one.message.kind === "edit");
  return edit ? { ...message, text: edit.message.text, unedited: message.edited ? undefined : message.text } : message;
}

/** Return all that ``unsentRowOf`` depends on. */
export function unsentInputsOf(chat, unsent, follows) {
  return [follows, chat.chats.nameOf(chat.chats.me.user_id), describeTrouble(chat.chats.outbox, unsent), isUploading(unsent), ...textInputsOf(chat, unsent.message.text ?? "")];
}

function textInputsOf(chat, text) {
  const mentions = chat.markdown.mentionsIn(text);
  return [chat.markdown.treeOf(text), mentions, ...mentions.names.map((name) => name === chat.chats.me.username || chat.members.has(name))];
}

/** Whether a message is shown under the name of the one before it. */
export function continuesGroup(before, message) {
  if (!before || !isText(before) || before.author !== message.author || (before.bot ?? "") !== (message.bot ?? "")) return false;
  return isSameDay(before, message) && Math.abs(new Date(message.sent_at) - new Date(before.sent_at)) < GROUPING_MS;
}

/**
 * Return the element for one item of the timeline, or for a run of joins. ``before`` is the preceding item, and ``changes``
 * are the item's pending ones. The message is its last child.
 */
export function rowOf(chat, items, before, changes) {
  const [message] = items;
  const isNewDay = !before || !isSameDay(before, message);
  const row = h(
    "div",
    { "data-seq": message.seq, "data-seqs": items.length > 1 && items.map(({ seq }) => seq).join(" ") },
    isNewDay && h("p", { className: "day" }, formatDay(new Date(message.sent_at))),
    isText(message) ? articleOf(chat, withPendingEdit(message, changes), continuesGroup(before, message), changes) : eventOf(chat, items),
  );
  setTabStops(row, false);
  return row;
}

/** Return the element for a message in the outbox. */
export function unsentRowOf(chat, unsent, follows) {
  const { message, refusal } = unsent;
  const { outbox, me } = chat.chats;
  const trouble = describeTrouble(outbox, unsent);
  const cards = uploadsOf(unsent).map(({ card }) => card.element);
  const files = cards.length > 0 && h("ul", { className: "uploads", "aria-label": "Files" }, cards);
  const button = (label, onclick) => h("button", { className: "plain", onclick }, label);
  const takeBack = () => chat.composer.takeBack(unsent);
  const heading = !follows && [avatarOf(chat.chats, me.user_id), h("p", { className: "by" }, h("b", null, chat.chats.nameOf(me.user_id)))];
  const article = (...children) => h("article", { className: follows ? "message mine follows" : "message mine" }, heading, ...children);

  if (!trouble) {
    const status = h("p", { className: "unsent-actions" }, h("small", null, describePending(unsent)), isUploading(unsent) && button("Cancel", takeBack));
    return article(typedTextOf(unsent) && textOf(chat, message.text), files, status);
  }
  const remedies = refusal && files && [button("Try again", () => outbox.retry(unsent)), button("Edit", takeBack)];
  return article(
    typedTextOf(unsent) && h("p", { className: "text", dir: "auto" }, message.text),
    files,
    h("p", { className: "problem unsent-actions" }, trouble, " ", remedies, button("Discard", () => outbox.discard(unsent))),
  );
}

function authorsOf(chat, items) {
  return items.map(({ author }) => chat.chats.nameOf(author));
}

function eventOf(chat, items) {
  const [message] = items;
  const names = authorsOf(chat, items);
  const isCut = names.length > MAX_NAMED;
  const shown = isCut ? [...names.slice(0, MAX_NAMED - 1), `${names.length - MAX_NAMED + 1} others`] : names;
  const who = shown.length > 1 ? `${shown.slice(0, -1).join(", ")} and ${shown.at(-1)}` : shown[0];
  return h("p", { className: "event", tabIndex: -1, id: `m${message.seq}`, title: isCut && names.join(", ") }, `${who} ${describeEvent(chat, message)}`);
}

function articleOf(chat, message, follows, changes) {
  const isBeingDeleted = changes.some((one) => one.message.kind === "delete" && one.message.about === message.seq);
  const isMine = isOwn(message, chat.chats.me);
  const mentionsMe = !isMine && (chat.marker.isMention(message) || chat.mentions.of(message).broadcasts.length > 0);
  const className = ["message", isMine && "mine", message.bot && "bot", follows && "follows", mentionsMe && "mentions-me", isBeingDeleted && "being-deleted"].filter(Boolean).join(" ");
  return h(
    "article",
    { className, tabIndex: -1, id: `m${message.seq}` },
    follows ? timeStampOf(chat, message) : [authorAvatarOf(chat.chats, message), bylineOf(chat, message)],
    message.quote && quoteOf(chat, message.quote),
    message.deleted ? h("p", { className: "text deleted" }, "This message was deleted.") : contentOf(chat, message),
    message.edited && h("small", { className: "edited" }, "(edited)"),
    message.reactions.length > 0 && reactionsOf(chat, message),
    changes.map((one) => h("small", { className: "pending" }, describePending(one))),
    !message.deleted && !isBeingDeleted && actions(chat, message, isMine),
  );
}

function bylineOf(chat, message) {
  const { chats } = chat;
  const username = !message.bot && chats.names.usernameOf(message.author);
  return h(
    "p",
    { className: "by" },
    h("b", { title: username ? `@${username}` : null }, authorNameOf(chats, message)),
    " ",
    message.bot && [botMarkOf(chats, message), " ", h("small", { className: "creator" }, `added by ${chats.nameOf(message.author)}`), " "],
    timeStampOf(chat, message),
  );
}

function timeStampOf(chat, message) {
  const sent = new Date(message.sent_at);
  const properties = { ...linkTo(chat.chats, messageLink(chat.id, message.seq)), className: "permalink", title: `Link to this message (${formatDay(sent)})` };
  return h("a", properties, h("time", { dateTime: message.sent_at }, formatTime(sent)));
}

function contentOf(chat, message) {
  const text = writtenTextOf(message);
  return [text !== "" && textOf(chat, text, chat.mentions.of(message)), message.files?.length > 0 && chat.list.files.elementOf(message)];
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
    mayWrite && button("Add a reaction", icon("react"), () => pickEmoji((emoji) => toggleReaction(chat, message, emoji))),
    message.reactions.length > 0 && button("Show reactions", icon("list"), () => showReactions(chat, message.seq)),
    mayWrite && button("Reply", icon("reply"), () => chat.composer.compose("reply", message)),
    mayWrite && isMine && button("Edit", icon("edit"), () => chat.composer.compose("edit", message)),
    button("Copy link", icon("link"), () => shareLink(messageLink(chat.id, message.seq))),
    canDelete(chat.roles, chat.chats.me.user_id, message.author) && button("Delete", icon("delete"), () => remove(chat, message)),
  );
}

async function remove(chat, message) {
  const question = message.files?.length ? "Delete this message and its files?" : "Delete this message?";
  if (await confirmAction(question, { note: "It is deleted for everyone. This cannot be undone.", action: "Delete" })) chat.sendAbout(message, "delete");
}

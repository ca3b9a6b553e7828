// Renders one message and its actions.

import { deedOf } from "./events.js";
import { isText } from "./log.js";
import { mayTidy } from "./people.js";
import { dayOf, h, timeOf, withLinks } from "./view.js";

const REACTIONS = ["👍", "❤️", "😄", "🎉"];
const TOGETHER_MS = 5 * 60_000; // a user's messages within this interval are grouped

/** Return the element for a message; ``before`` is the preceding message. */
export function rowOf(chat, message, before) {
  const sent = new Date(message.sent_at);
  const isNewDay = !before || new Date(before.sent_at).toDateString() !== sent.toDateString();
  const day = isNewDay && h("p", { className: "day" }, dayOf(sent));
  const author = chat.chats.nameOf(message.author);
  if (!isText(message)) {
    const deed = deedOf(message, (id) => chat.chats.nameOf(id));
    return h("div", null, day, h("p", { className: "event" }, `${author} ${deed}`));
  }
  const isMine = message.author === chat.chats.me.user_id;
  const follows = !isNewDay && before.author === message.author && isText(before) && sent - new Date(before.sent_at) < TOGETHER_MS;
  return h(
    "div",
    null,
    day,
    h(
      "article",
      { className: `message${isMine ? " mine" : ""}${follows ? " follows" : ""}`, tabIndex: 0, id: `m${message.seq}` },
      !follows && h("p", { className: "by" }, !isMine && h("b", null, author, " "), h("time", { dateTime: message.sent_at }, timeOf(sent))),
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
          onclick: () => chat.say(message, "react", text),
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
    REACTIONS.map((text) => button(`React with ${text}`, text, () => chat.say(message, "react", text))),
    button("Reply", "↩", () => chat.write("reply", message)),
    isMine && button("Edit", "✎", () => chat.write("edit", message)),
    (isMine || mayTidy(chat.roles, chat.chats.me.user_id)) && button("Delete", "🗑", () => confirm("Delete this message for everybody?") && chat.say(message, "delete")),
  );
}

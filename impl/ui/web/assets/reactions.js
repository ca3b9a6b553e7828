// Renders a message's reactions, and the dialog that lists who gave them and deletes them.

import { confirmAction } from "./forms.js";
import { canModerate } from "./members_dialog.js";
import { reactionKey } from "./message_log.js";
import { h, showModal, showToast } from "./dom.js";

const MAX_SHOWN = 20; // distinct reactions below a message
const MAX_CHARACTERS = 32; // of a reaction; earlier releases accepted longer ones

const isOverlong = (text) => [...text].length > MAX_CHARACTERS;
const shortened = (text) => (isOverlong(text) ? `${[...text].slice(0, MAX_CHARACTERS - 1).join("")}…` : text);
const namesOf = (chat, people) => [...people].map((id) => chat.chats.nameOf(id)).join(", ");

/** Return whether the shown reactions are complete, and otherwise say so: a click could take back one that is missing. */
function hasAllReactions({ history, log }) {
  if (!history || history.hasAllReactions) return true;
  showToast(history.isNear(log) ? "The reactions are still loading. Try again in a moment." : "This message is too far back to change its reactions.");
  return false;
}

/** Add the user's reaction to a message, or take it back in each spelling in which the user gave it. */
export function toggleReaction(chat, message, text) {
  if (!hasAllReactions(chat)) return;
  const isOwn = ([spelling, people]) => reactionKey(spelling) === reactionKey(text) && people.has(chat.chats.me.user_id);
  const own = [...chat.shownLog.spellings(message.seq)].filter(isOwn).map(([spelling]) => spelling);
  for (const spelling of own.length ? own : [text]) chat.sendAbout(message, "react", spelling);
}

export function reactionsOf(chat, message) {
  const more = message.reactions.size - MAX_SHOWN;
  const button = ([text, people]) =>
    h(
      "button",
      {
        value: text,
        "aria-pressed": String(people.has(chat.chats.me.user_id)),
        title: namesOf(chat, people),
        onclick: () => (isOverlong(text) || chat.isReadOnly ? showReactions(chat, message.seq) : toggleReaction(chat, message, text)),
      },
      h("bdi", null, shortened(text)),
      ` ${people.size}`,
    );
  const rest = more > 0 && h("button", { value: "more", onclick: () => showReactions(chat, message.seq) }, `${more} more`);
  return h("p", { className: "reactions" }, [...message.reactions].slice(0, MAX_SHOWN).map(button), rest);
}

export function showReactions(chat, seq) {
  if (!hasAllReactions(chat)) return;
  const me = chat.chats.me.user_id;
  const mayModerate = canModerate(chat.roles, me);

  async function remove(text) {
    const note = mayModerate ? "It is deleted for everyone who gave it." : "Only your own is deleted.";
    if (!(await confirmAction("Delete this reaction?", { note, action: "Delete" }))) return;
    dialog.close();
    // Entries that took the reaction back hold its text too, and would count again by themselves.
    const entries = chat.shownLog.reactionsTo(seq).filter((one) => reactionKey(one.text) === reactionKey(text) && (mayModerate || one.author === me));
    for (const entry of entries) chat.sendAbout(entry, "delete");
  }

  const row = ([text, people]) =>
    h(
      "li",
      null,
      h("p", null, h("bdi", null, shortened(text)), " ", h("small", null, namesOf(chat, people))),
      (mayModerate || people.has(me)) && h("button", { className: "plain danger", onclick: () => remove(text) }, "Delete"),
    );
  const dialog = showModal(
    { className: "reaction-list", "aria-label": "Reactions" },
    h("header", null, h("h2", null, "Reactions"), h("button", { className: "plain", onclick: () => dialog.close() }, "Close")),
    h("ul", null, [...chat.shownLog.message(seq).reactions].map(row)),
  );
}

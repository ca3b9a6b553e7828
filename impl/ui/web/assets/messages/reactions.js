// Renders a message's reactions, and the dialog that lists who gave them and deletes them.

import { h, showModal } from "../widgets/dom.js";
import { confirmAction } from "../widgets/forms.js";
import { canDelete } from "../chat/members_dialog.js";
import { PagedList } from "../widgets/paged_list.js";

const PAGE = 200;
const MAX_NAMES = 50; // per reaction in the dialog
const MAX_CHARACTERS = 32; // of a reaction; a node shortens the longer ones of earlier releases

const isShortened = (text) => [...text].length >= MAX_CHARACTERS && text.endsWith("…");

/** Return what the spellings of a reaction have in common. Keyboards differ in sending an emoji's variation selectors. */
const keyOf = (text) => text.replace(/[\ufe0e\ufe0f]/g, "");

function namesOf(chat, users, count) {
  const names = users.map((id) => chat.chats.nameOf(id)).join(", ");
  return count > users.length ? `${names} and ${count - users.length} more` : names;
}

/** Add the user's reaction to a message, or take it back in each spelling in which the user gave it. */
export function toggleReaction(chat, message, text) {
  const own = message.reactions.find((reaction) => keyOf(reaction.text) === keyOf(text))?.own ?? [];
  const pending = chat.list.pending.changesOf(message.seq).findLast((one) => one.message.kind === "react" && keyOf(one.message.text) === keyOf(text));
  const isRemoval = pending ? !pending.display?.isRemoval : own.length > 0;
  for (const spelling of own.length ? own : [text]) chat.sendAbout(message, "react", spelling, { isRemoval });
}

export function reactionsOf(chat, message) {
  const button = ({ text, count, users, own }) =>
    h(
      "button",
      {
        value: text,
        "aria-pressed": String(own.length > 0),
        title: namesOf(chat, users, count),
        onclick: () => (isShortened(text) || chat.isReadOnly ? showReactions(chat, message.seq) : toggleReaction(chat, message, text)),
      },
      h("bdi", null, text),
      ` ${count}`,
    );
  const rest = message.more_reactions && h("button", { value: "more", onclick: () => showReactions(chat, message.seq) }, "more …");
  return h("p", { className: "reactions" }, message.reactions.map(button), rest);
}

/** Return a message's reactions, each with the users who give it and all its log entries. */
async function readReactions(chat, seq, signal) {
  const reactions = new Map();
  for (let after = 0; after !== null; ) {
    const page = await chat.request("GET", `/timeline/${seq}/reactions?after=${after}&limit=${PAGE}`, { signal });
    for (const entry of page.items) {
      const reaction = reactions.get(keyOf(entry.text)) ?? { text: entry.text, users: new Set(), entries: [] };
      reaction.entries.push(entry);
      if (entry.active) reaction.users.add(entry.author);
      reactions.set(keyOf(entry.text), reaction);
    }
    after = page.next;
  }
  return [...reactions.values()].filter(({ users }) => users.size);
}

export function showReactions(chat, seq) {
  const me = chat.chats.me.user_id;
  const mayDelete = (author) => canDelete(chat.roles, me, author);
  const namedIn = ({ users }) => [...users].slice(0, MAX_NAMES);
  const { holders } = chat.chats.messageCopies;
  const holder = { copies: () => [seq, ...shown].map((one) => ({ chatId: chat.id, seq: one, isCurrent: () => true, drop: () => dialog.close() })) };
  let shown = []; // the sequence numbers of the reactions

  async function remove({ entries }) {
    // Entries that took the reaction back hold its text too, and would count again by themselves.
    const deletable = entries.filter(({ author }) => mayDelete(author));
    const isOnlyOwn = deletable.every(({ author }) => author === me);
    const note = isOnlyOwn ? "Only your own is deleted." : "It is deleted for you and for everyone with a lower role.";
    if (!(await confirmAction("Delete this reaction?", { note, action: "Delete" }))) return;
    dialog.close();
    for (const entry of deletable) chat.sendAbout(entry, "delete", undefined, { seq });
  }

  const rowOf = (reaction) =>
    h(
      "li",
      null,
      h("p", null, h("bdi", null, reaction.text), " ", h("small", null, namesOf(chat, namedIn(reaction), reaction.users.size))),
      [...reaction.users].some(mayDelete) && h("button", { className: "plain danger", onclick: () => remove(reaction) }, "Delete"),
    );

  async function read(_, signal) {
    const reactions = await readReactions(chat, seq, signal);
    shown = reactions.flatMap(({ entries }) => entries.map((entry) => entry.seq));
    await chat.chats.names.load(reactions.flatMap(namedIn));
    return { rows: reactions.map(rowOf), next: null };
  }

  const list = new PagedList(read, { empty: "This message has no reactions." });
  function onclose() {
    list.stop();
    holders.delete(holder);
  }

  holders.add(holder);
  const dialog = showModal(
    { className: "reaction-list", "aria-label": "Reactions", onclose },
    h("header", null, h("h2", null, "Reactions"), h("button", { className: "plain", onclick: () => dialog.close() }, "Close")),
    list.element,
  );
  return list.reload();
}

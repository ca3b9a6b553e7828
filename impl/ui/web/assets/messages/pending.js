// What the user has sent to a chat, and its timeline does not show yet.
//
// A message's response and its event arrive in either order, and seconds apart if a node fails. So a message is pending
// until the timeline has it, whether or not it is still in the outbox.
//
// A change is shown at the message that it changes. Its ``display`` may name another ``seq``, and say that it ``isRemoval``.

import { isChange } from "./message_kinds.js";
import { txnIdOf } from "../composing/outbox.js";

const STUCK = "The server keeps failing on this, and later messages wait for it. It may take effect even if you discard it.";

const placeOf = ({ message, display }) => display?.seq ?? message.about;

/** Return what to say about a message that is on its way. */
export function describePending({ message, display }) {
  if (message.kind === "edit") return "saving the edit …";
  if (message.kind === "react") return `${display?.isRemoval ? "removing" : "adding"} ${message.text} …`;
  if (message.kind === "delete") return display?.seq ? "deleting a reaction …" : "deleting the message …";
  return "sending …";
}

/** Return what to say about a message that was refused or is stuck, or "" for any other. */
export function describeTrouble(outbox, one) {
  if (one.refusal) return describeRefusal(one);
  return outbox.isStuck(one) ? `Still ${describePending(one)} ${STUCK}` : "";
}

/** The reason alone would not tell which change has failed. */
function describeRefusal({ message, display, refusal }) {
  if (message.kind === "edit") return `Your edit was not saved. ${refusal}`;
  if (message.kind === "react") return `Your reaction ${message.text} was not ${display?.isRemoval ? "removed" : "added"}. ${refusal}`;
  if (message.kind === "delete") return `A ${display?.seq ? "reaction" : "message"} was not deleted. ${refusal}`;
  return refusal;
}

/** Return the text that the user would lose with a message. */
export function typedTextOf({ message }) {
  return message.kind === "react" ? "" : (message.text ?? "");
}

export class Pending {
  constructor(chat, timeline) {
    this.chat = chat;
    this.timeline = timeline;
    this.posted = []; // {one, seq}: acknowledged, and ahead of the timeline
  }

  /** Take a message that leaves the outbox as number ``seq``. */
  keep(one, seq) {
    if (this.timeline.isOpen) this.posted.push({ one, seq });
  }

  clear() {
    this.posted = [];
  }

  /** Return the ``changes`` by the number of the loaded message that shows them, and the ``others``, which follow the last. */
  arrange() {
    const { chat, timeline } = this;
    this.posted = this.posted.filter(({ seq }) => seq > timeline.asOf);
    const changes = new Map();
    const others = [];
    const { outbox } = chat.chats;
    for (const one of [...this.posted.map((kept) => kept.one), ...outbox.of(chat.id)]) {
      const seq = placeOf(one);
      const isInPlace = isChange(one.message) && !describeTrouble(outbox, one) && timeline.items.some((item) => item.seq === seq && !item.deleted);
      if (isInPlace) changes.set(seq, [...(changes.get(seq) ?? []), one]);
      else if (!timeline.items.some((item) => item.txn_id === txnIdOf(one))) others.push(one);
    }
    return { changes, others };
  }

  changesOf(seq) {
    return this.arrange().changes.get(seq) ?? [];
  }
}

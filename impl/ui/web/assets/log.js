// The messages of a chat, with the edits, deletions and reactions that came later.
//
// A chat is a log with dense numbers 1, 2, 3 ... Edits, deletions and reactions are entries of it, too, each about an
// earlier one. ``Log`` holds the end of the log without a gap: so it has all later entries about its messages.

/** Kinds of entries that are shown as part of another one, as in impl/client/message_view.py. */
const CHANGES = new Set(["edit", "delete", "react"]);

/** Whether a person has written it. */
export function isText({ kind }) {
  return kind === "text" || kind === "reply";
}

export class Log {
  constructor() {
    this.entries = new Map(); // by number
    this.about = new Map(); // number of a message -> the entries about it, in their order
    this.first = 1;
    this.last = 0;
  }

  /** Add entries that follow the last one, or come before the first one; known ones are skipped. Returns the numbers of
   * the messages that look different now. */
  add(items) {
    const changed = new Set();
    for (const item of [...items].sort((a, b) => a.seq - b.seq)) {
      if (this.entries.has(item.seq)) continue;
      if (!this.entries.size) this.first = item.seq;
      else if (item.seq > this.last + 1) throw new Error(`entries ${this.last + 1} to ${item.seq - 1} are missing`);
      this.entries.set(item.seq, item);
      this.first = Math.min(this.first, item.seq);
      this.last = Math.max(this.last, item.seq);
      changed.add(item.seq);
      if (CHANGES.has(item.kind)) changed.add(item.about);
      this.hear(item);
    }
    return changed;
  }

  /** Take what an entry says about one of the messages. The entry itself may be far behind them. */
  hear(item) {
    const known = this.about.get(item.about) ?? [];
    if (!CHANGES.has(item.kind) || known.some(({ seq }) => seq === item.seq)) return;
    this.about.set(item.about, [...known, item].sort((a, b) => a.seq - b.seq));
  }

  /** The messages as they are shown now. */
  shown() {
    const numbers = [...this.entries.keys()].sort((a, b) => a - b);
    return numbers.filter((seq) => !CHANGES.has(this.entries.get(seq).kind)).map((seq) => this.message(seq));
  }

  message(seq) {
    const entry = this.entries.get(seq);
    if (!entry) return null;
    const message = { ...entry, isEdited: false, isDeleted: false, reactions: new Map() };
    for (const later of this.about.get(seq) ?? []) {
      if (later.kind === "edit") Object.assign(message, { text: later.text, isEdited: true });
      else if (later.kind === "delete") message.isDeleted = true;
      else toggle(message.reactions, later.text, later.author);
    }
    // Users can delete all their messages at once: then no entry tells of each.
    message.isDeleted ||= isText(message) && !message.text;
    return message;
  }
}

/** The same reaction of the same person again takes it back. */
function toggle(reactions, text, author) {
  const people = reactions.get(text) ?? new Set();
  if (!people.delete(author)) people.add(author);
  if (people.size) reactions.set(text, people);
  else reactions.delete(text);
}

// The messages of a chat, with the edits, deletions and reactions that came later.
//
// A chat is a log with consecutive sequence numbers. Edits, deletions and reactions are entries that refer to an earlier
// one. ``MessageLog`` holds a gap-free suffix of the log, so it has every later entry about its messages.

/** Kinds of entries that are shown as part of another one, as in impl/client/message_view.py. */
const CHANGES = new Set(["edit", "delete", "react"]);

/** Whether a message is user-written text. */
export function isText({ kind }) {
  return kind === "text" || kind === "reply";
}

/** Return what the spellings of a reaction have in common. Keyboards differ in sending an emoji's variation selectors. */
export function reactionKey(text) {
  return text.replace(/[\ufe0e\ufe0f]/g, "");
}

export class MessageLog {
  constructor() {
    this.entries = new Map(); // by sequence number
    this.about = new Map(); // sequence number -> the entries that refer to it, in order
    this.first = 1;
    this.last = 0;
  }

  /** Add entries adjacent to either end, skipping known ones. Return the sequence numbers of
   * the messages that changed. */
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
      this.recordChange(item);
    }
    return changed;
  }

  /** Record an entry that refers to a loaded message. The entry itself may be far outside the loaded range. */
  recordChange(item) {
    const known = this.about.get(item.about) ?? [];
    if (!CHANGES.has(item.kind) || known.some(({ seq }) => seq === item.seq)) return;
    this.about.set(item.about, [...known, item].sort((a, b) => a.seq - b.seq));
  }

  /** Return the entries whose text an erasure would clear: undeleted messages, and their edits and reactions. */
  erasableEntries() {
    const changesOf = ({ seq }) => (this.about.get(seq) ?? []).filter((one) => one.kind === "edit" || !this.about.has(one.seq));
    const messages = this.shown().filter((one) => isText(one) && !one.isDeleted);
    return messages.flatMap((one) => [this.entries.get(one.seq), ...changesOf(one)]).filter((entry) => entry.text);
  }

  /** Clear the texts that are empty in ``items``, a newer copy of some entries. Return whether there were any. */
  applyErasures(items) {
    const empty = new Set(items.filter((item) => !item.text).map((item) => item.seq));
    const erased = this.erasableEntries().filter(({ seq, kind, about }) => empty.has(seq) || (kind === "edit" && empty.has(about)));
    for (const entry of erased) entry.text = "";
    return erased.length > 0;
  }

  /** Return the messages with edits, deletions and reactions applied. */
  shown() {
    const numbers = [...this.entries.keys()].sort((a, b) => a - b);
    return numbers.filter((seq) => !CHANGES.has(this.entries.get(seq).kind)).map((seq) => this.message(seq));
  }

  message(seq) {
    const entry = this.entries.get(seq);
    if (!entry) return null;
    const message = { ...entry, isEdited: false, isDeleted: false, reactions: mergeSpellings(this.spellings(seq)) };
    for (const later of this.about.get(seq) ?? []) {
      if (later.kind === "edit") Object.assign(message, { text: later.text, isEdited: true });
      else if (later.kind === "delete") message.isDeleted = true;
    }
    // Deleting all of a user's messages at once leaves no per-message entry.
    message.isDeleted ||= isText(message) && !message.text;
    return message;
  }

  /** Return the entries that add or remove a reaction to a message, except those that were deleted. */
  reactionsTo(seq) {
    return (this.about.get(seq) ?? []).filter((one) => one.kind === "react" && one.text && !this.about.has(one.seq));
  }

  /** Return a map from the exact text of each reaction to a message to the users who give it. */
  spellings(seq) {
    const reactions = new Map();
    for (const { text, author } of this.reactionsTo(seq)) toggle(reactions, text, author);
    return reactions;
  }
}

/** Count the spellings of a reaction together, under the one that selects the colored form of an emoji. */
function mergeSpellings(reactions) {
  const merged = new Map();
  const selectors = (text) => text.split("\ufe0f").length;
  for (const [text, people] of reactions) {
    const [shown, others] = merged.get(reactionKey(text)) ?? [text, []];
    merged.set(reactionKey(text), [selectors(text) > selectors(shown) ? text : shown, new Set([...others, ...people])]);
  }
  return new Map(merged.values());
}

/** Add a user's reaction, or remove it if already present. */
function toggle(reactions, text, author) {
  const people = reactions.get(text) ?? new Set();
  if (!people.delete(author)) people.add(author);
  if (people.size) reactions.set(text, people);
  else reactions.delete(text);
}

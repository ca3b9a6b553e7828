// The kinds of entries in a chat's log.

const CHANGES = new Set(["edit", "delete", "react"]);

/** Whether a message is user-written text. */
export function isText({ kind }) {
  return kind === "text" || kind === "reply";
}

/** Return the text that a node gives to a message that has only files. */
export function defaultTextOf({ files = [] }) {
  return files.map(({ name }) => name).join("\n");
}

/** Return what the author of a message wrote, which may be nothing if it has files. */
export function writtenTextOf(message) {
  return message.text === defaultTextOf(message) ? "" : message.text;
}

/** Whether an entry changes an earlier message, instead of being an item of the timeline. */
export function isChange({ kind }) {
  return CHANGES.has(kind);
}

/** Return the user whose membership an entry ends, if any. The ban of a member comes with a removal. */
export function departingUserOf({ kind, author, text }) {
  return { leave: author, remove: text }[kind];
}

/** Whether a user wrote a message. A bot's message has its creator as the author, but is not theirs. */
export function isOwn({ author, bot }, user) {
  return author === user.user_id && !bot;
}

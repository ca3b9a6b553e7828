// The kinds of entries in a chat's log.

const CHANGES = new Set(["edit", "delete", "react"]);

/** Whether a message is user-written text. */
export function isText({ kind }) {
  return kind === "text" || kind === "reply";
}

/** Whether an entry changes an earlier message, instead of being an item of the timeline. */
export function isChange({ kind }) {
  return CHANGES.has(kind);
}

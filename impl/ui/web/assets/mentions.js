// Finds mentions in a text, by the same rule as impl/chat/store/mentions.py.

const MAX_MENTIONS = 50; // mentions per message; further ones are ignored
const MENTION = /(?<![a-z0-9._-])@([a-z0-9][a-z0-9._-]*)/gi;

/** Return the distinct usernames that a text mentions. Trailing dots and dashes are not part of a name. */
export function namesIn(text) {
  const names = [...text.matchAll(MENTION)].map((match) => match[1].replace(/[._-]+$/, "").toLowerCase());
  return [...new Set(names)].slice(0, MAX_MENTIONS);
}

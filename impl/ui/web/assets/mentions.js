// Whom a text mentions, by the rule of impl/chat/store/mentions.py.

const MOST = 50; // mentions in one message; further ones do not count
const MENTION = /(?<![a-z0-9._-])@([a-z0-9][a-z0-9._-]*)/gi;

/** The usernames that a text mentions, each once. Dots and dashes at the end of a name belong to the sentence. */
export function namesIn(text) {
  const names = [...text.matchAll(MENTION)].map((match) => match[1].replace(/[._-]+$/, "").toLowerCase());
  return [...new Set(names)].slice(0, MOST);
}

// The URL's fragment names a page (#people), a chat (#CHAT_ID) or a message (#CHAT_ID/SEQ).

const IN_CHAT = /^(\d+)\/(\d*)/;
const CHAT_URL = /^([^#]*?)\/?(#\d+(?:\/\d+)?)$/;

/** Return the ``name`` of the page or the id of the chat, and the message's ``seq`` or 0. */
export function currentRoute() {
  const fragment = location.hash.slice(1);
  const [, name = fragment, seq = 0] = IN_CHAT.exec(fragment) ?? [];
  return { name, seq: Math.min(Number(seq), Number.MAX_SAFE_INTEGER) };
}

export function messageLink(chatId, seq) {
  return `#${chatId}/${seq}`;
}

/** Return the fragment of a URL that names a chat or a message at one of these origins, or null. */
export function fragmentOf(url, origins) {
  const [, origin, fragment] = CHAT_URL.exec(url) ?? [];
  return origins.includes(origin) ? fragment : null;
}

/** Return the properties of a link within the web UI. A link to the current URL causes no ``hashchange``. */
export function linkTo(chats, fragment) {
  return { href: fragment, onclick: () => location.hash === fragment && chats.goTo(fragment) };
}

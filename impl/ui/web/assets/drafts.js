// Text that was typed but not sent. Each tab keeps its own, across reloads, until the user logs out.

const MAX_LENGTH = 100_000; // a longer paste could exceed the browser's quota, and stays only in its field

const keyOf = (chat) => `telegraft.draft.${chat.chats.me.user_id}.${chat.id}`;

export function draftOf(chat) {
  return sessionStorage.getItem(keyOf(chat)) ?? "";
}

export function saveDraft(chat, text) {
  if (text && text.length <= MAX_LENGTH) sessionStorage.setItem(keyOf(chat), text);
  else sessionStorage.removeItem(keyOf(chat));
}

export function discardDrafts() {
  sessionStorage.clear();
}

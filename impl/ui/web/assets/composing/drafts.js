// Text and files that are not sent yet. Each tab keeps its own, across reloads, until the user logs out.

const MAX_LENGTH = 100_000; // a longer paste could exceed the browser's quota, and stays only in its field

const keyOf = (chat) => `telegraft.draft.${chat.chats.me.user_id}.${chat.id}`;

export function draftOf(chat) {
  return sessionStorage.getItem(keyOf(chat)) ?? "";
}

export function saveDraft(chat, text) {
  if (text && text.length <= MAX_LENGTH) sessionStorage.setItem(keyOf(chat), text);
  else sessionStorage.removeItem(keyOf(chat));
}

/** Return the states of the uploads that are attached to a chat's draft. */
export function draftFilesOf(chat) {
  return JSON.parse(sessionStorage.getItem(`${keyOf(chat)}.files`) ?? "[]");
}

export function saveDraftFiles(chat, uploads) {
  if (uploads.length) sessionStorage.setItem(`${keyOf(chat)}.files`, JSON.stringify(uploads));
  else sessionStorage.removeItem(`${keyOf(chat)}.files`);
}

export function discardDrafts() {
  sessionStorage.clear();
}

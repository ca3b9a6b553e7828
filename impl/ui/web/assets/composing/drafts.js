// Text and files that are not sent yet. All tabs share them in localStorage, until the user logs out.
//
// A draft has four items: its text, the message it replies to, its files, and their progress. Only the user's actions write
// the first three, so an upload that advances in one tab cannot bring back a file that another has just sent.
//
// An edit, or a text that cannot be stored, exists only in its tab. A fifth item tells the other tabs that there is one.

import { newTransactionId } from "../cluster/cluster.js";

const TAB_ID = newTransactionId();
const MAX_LENGTH = 100_000; // a longer paste could exceed the browser's quota, and stays only in its field

const prefixOf = (userId) => `telegraft.draft.${userId}.`;
const keyOf = (chat) => prefixOf(chat.chats.me.user_id) + chat.id;
const chatIdIn = (key, userId) => key.slice(prefixOf(userId).length).split(".")[0];
const readList = (key, storage = localStorage) => JSON.parse(storage.getItem(key) ?? "[]");
const writeList = (key, list) => write(key, list.length ? JSON.stringify(list) : "");

function keysOf(userId) {
  const keys = Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number));
  return keys.filter((key) => key?.startsWith(prefixOf(userId)));
}

/** Return whether the value was stored. If not, no outdated one stays in its place. */
function write(key, value) {
  try {
    if (value) localStorage.setItem(key, value);
    else localStorage.removeItem(key);
    return true;
  } catch {
    localStorage.removeItem(key); // the storage is full
    return false;
  }
}

export function draftOf(chat) {
  return localStorage.getItem(keyOf(chat)) ?? "";
}

/** Return whether the text was stored. */
export function saveDraft(chat, text) {
  if (text.length <= MAX_LENGTH) return write(keyOf(chat), text);
  localStorage.removeItem(keyOf(chat));
  return false;
}

/** Return the number of the message that a chat's draft replies to, or null. After a restore, it may be another's. */
export function replyTargetOf(chat) {
  const target = JSON.parse(localStorage.getItem(`${keyOf(chat)}.reply`));
  return target && target.epoch === chat.chats.stream.epoch ? target.seq : null;
}

export function saveReplyTarget(chat, seq) {
  write(`${keyOf(chat)}.reply`, seq && JSON.stringify({ seq, epoch: chat.chats.stream.epoch }));
}

/** Return the ``chatId`` and the ``text`` of each of a user's drafts that has a text. */
export function draftTextsOf(userId) {
  const chatIds = new Set(keysOf(userId).map((key) => chatIdIn(key, userId)));
  const drafts = [...chatIds].map((chatId) => ({ chatId, text: localStorage.getItem(prefixOf(userId) + chatId) ?? "" }));
  return drafts.filter(({ text }) => text.trim());
}

export function discardDraft(userId, chatId) {
  for (const key of keysOf(userId)) if (chatIdIn(key, userId) === chatId) localStorage.removeItem(key);
}

/** Return the states of the uploads that are attached to a chat's draft. */
export function draftFilesOf(chat) {
  return statesUnder(`${keyOf(chat)}.files`);
}

export function allDraftFiles(userId) {
  return keysOf(userId).filter((key) => key.endsWith(".files")).flatMap(statesUnder);
}

function statesUnder(key) {
  const advanced = readList(`${key}.progress`);
  return readList(key).map((state) => advanced.find(({ id }) => id === state.id) ?? state);
}

/** Return whether the list was stored. */
export function saveDraftFiles(chat, uploads) {
  const isStored = writeList(`${keyOf(chat)}.files`, uploads);
  localStorage.removeItem(`${keyOf(chat)}.files.progress`);
  return isStored;
}

export function saveDraftProgress(chat, state) {
  const states = draftFilesOf(chat).map((stored) => (stored.id === state.id ? state : stored));
  writeList(`${keyOf(chat)}.files.progress`, states);
}

const markKeyOf = (chat) => `${keyOf(chat)}.unstored.${TAB_ID}`;

/** Record whether this tab has something for a chat that is not in its stored draft. */
export function markUnstored(chat, hasUnstored) {
  write(markKeyOf(chat), hasUnstored ? "yes" : "");
}

/** Whether that record stands. A logout in any tab removes it with the drafts. */
export function isMarkedUnstored(chat) {
  return localStorage.getItem(markKeyOf(chat)) !== null;
}

/** Count the chats in which any tab has a text, an edit or a file that a logout of a ``ChatList`` would discard. */
export function countChatsWithDrafts({ chats, me }) {
  const stored = keysOf(me.user_id).filter((key) => !/\.(progress|reply)$/.test(key) && localStorage.getItem(key).trim());
  const unstored = [...chats.values()].filter(({ composer }) => composer.hasUnstored);
  return new Set([...stored.map((key) => chatIdIn(key, me.user_id)), ...unstored.map(({ id }) => id)]).size;
}

/** Add to a chat's draft the one that version 0.6.0 kept for this tab alone. */
export function migrateDraft(chat) {
  const key = keyOf(chat);
  const text = sessionStorage.getItem(key);
  if (text) {
    const texts = new Set([draftOf(chat), text].filter(Boolean)); // a duplicated tab has the same
    if (write(key, [...texts].join("\n"))) sessionStorage.removeItem(key);
  }

  const states = readList(`${key}.files`, sessionStorage).map((state) => ({ ...state, id: state.key }));
  if (!states.length) return;
  const byId = new Map([...draftFilesOf(chat), ...states].map((state) => [state.id, state]));
  if (saveDraftFiles(chat, [...byId.values()])) sessionStorage.removeItem(`${key}.files`);
}

/** Show other tabs' changes in the composers of a ``ChatList``, and warn before a text that is not stored is lost. */
export function watchDrafts(list, signal) {
  const { chats, me } = list;
  const prefix = prefixOf(me.user_id);
  const composers = () => [...chats.values()].map(({ composer }) => composer);
  const onStorage = ({ key }) => {
    if (!key?.startsWith(prefix)) return;
    const chat = chats.get(chatIdIn(key, me.user_id));
    if (chat) chat.composer.followDraft();
    else list.unsent.draw();
  };
  addEventListener("storage", onStorage, { signal });
  for (const name of ["pageshow", "focus"]) {
    addEventListener(name, () => composers().forEach((composer) => composer.followDraft()), { signal }); // a suspended tab misses events
  }

  const unmark = () => chats.forEach((chat) => markUnstored(chat, false));
  addEventListener("pagehide", unmark, { signal });
  addEventListener("pageshow", () => composers().forEach((composer) => composer.reportUnstored()), { signal });
  signal.addEventListener("abort", unmark);

  const isAtRisk = () => list.outbox.unstored.size > 0 || composers().some((composer) => composer.hasUnstored);
  addEventListener("beforeunload", (event) => isAtRisk() && event.preventDefault(), { signal });
}

export function discardDrafts(userId) {
  for (const key of keysOf(userId)) localStorage.removeItem(key);
  sessionStorage.clear();
}

// What the page and the service worker share: how a payload becomes a notification, the record of past alerts, and the
// count on the app's icon.
//
// A payload is {user_id, chat_id, message_id, seq, title, body}. An invitation adds ``kind``, a push its chat's ``count``,
// and the page the message's ``text``. This module becomes part of the worker's script, so it imports nothing and uses no DOM.

const ALERTS_DATABASE = "telegraft.alerts";
const ALERTS_STORE = "newest"; // message id by user and chat
const COUNTS_KEY = "counts"; // in the same store: the parts of the icon's count, by chat id
const STORAGE_TIMEOUT_MS = 2000;

const isId = (value) => typeof value === "string" && /^\d{1,20}$/.test(value);
const textOr = (value, fallback) => (typeof value === "string" && value ? value : fallback);

export const titleFor = (payload) => textOr(payload.title, "Telegraft");

/** A chat has one notification, which the next one replaces. */
export const tagFor = (payload) => (isId(payload.chat_id) ? payload.chat_id : "telegraft");

export function optionsFor(payload, { isSilent = false } = {}) {
  const alert = isSilent ? { silent: true } : { renotify: true };
  return { body: textOr(payload.body, "You have a new message."), tag: tagFor(payload), data: payload, ...alert };
}

export async function shownFor(registration, payload) {
  return (await registration.getNotifications?.({ tag: tagFor(payload) }).catch(() => [])) ?? [];
}

/** Show a payload in place of its chat's notification. Safari on iOS would keep both, despite their tag. */
export async function replaceNotification(registration, payload) {
  for (const earlier of await shownFor(registration, payload)) earlier.close();
  await registration.showNotification(titleFor(payload), optionsFor(payload));
}

/** Return the URL fragment of the payload's message, or of its chat, or "" if it names neither. */
export function fragmentFor({ kind, chat_id, seq }) {
  if (kind === "invitation") return "#"; // the list of chats, because opening the chat would accept the invitation
  if (!isId(chat_id)) return "";
  return Number.isSafeInteger(seq) && seq > 0 ? `#${chat_id}/${seq}` : `#${chat_id}`;
}

/**
 * Record an alert for a message. Return false if this browser has already alerted for it, or for a later one of its chat.
 * Without working storage, return true: two alerts are better than none.
 */
export async function claimAlert({ user_id, chat_id, message_id }) {
  if (!isId(chat_id) || !isId(message_id)) return true;
  const key = `${user_id} ${chat_id}`;
  let isFirst = true;
  await changeAlerts((store) => {
    const newest = store.get(key);
    newest.onsuccess = () => {
      isFirst = !newest.result || BigInt(newest.result) < BigInt(message_id);
      if (isFirst) store.put(message_id, key);
    };
  });
  return isFirst;
}

/** Show the sum of all chats' counts on the app's icon. They are stored, because a push knows only that of its chat. */
export async function updateAppBadge(change) {
  if (!globalThis.navigator?.setAppBadge) return;
  let counts = change({}); // in case storage fails
  await changeAlerts((store) => {
    const stored = store.get(COUNTS_KEY);
    stored.onsuccess = () => {
      counts = change(stored.result ?? {});
      store.put(counts, COUNTS_KEY);
    };
  });
  const total = Object.values(counts).reduce((sum, count) => sum + count, 0);
  await navigator.setAppBadge(total).catch(() => {}); // the user may not allow it
}

export function forgetAlerts() {
  return changeAlerts((store) => store.clear());
}

/** Run one transaction, which excludes those of other tabs and of the worker. Failures are ignored. */
function changeAlerts(change) {
  return new Promise((resolve) => {
    const opening = indexedDB.open(ALERTS_DATABASE);
    setTimeout(resolve, STORAGE_TIMEOUT_MS);
    opening.onerror = resolve;
    opening.onupgradeneeded = () => opening.result.createObjectStore(ALERTS_STORE);
    opening.onsuccess = () => {
      const transaction = opening.result.transaction(ALERTS_STORE, "readwrite");
      transaction.oncomplete = resolve;
      transaction.onabort = resolve;
      change(transaction.objectStore(ALERTS_STORE));
      opening.result.close(); // waits for the transaction
    };
  }).catch(() => {});
}

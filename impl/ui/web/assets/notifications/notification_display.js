// Shows and withdraws the page's notifications. They go through the service worker's registration where there is one:
// phones allow no other way, and a push can then replace them.

import { claimAlert, forgetAlerts, fragmentFor, optionsFor, replaceNotification, titleFor, updateAppBadge } from "./notification_content.js";

const shownWithoutWorker = new Map(); // by chat id
let lastChange = Promise.resolve();

/** Run changes one at a time, so that a withdrawal cannot overtake the notification that it is meant for. */
function inOrder(change) {
  lastChange = lastChange.then(change, change);
  return lastChange;
}

/** Return the service worker's registration, or null while it has no active worker. */
export async function activeRegistration() {
  const registration = await globalThis.navigator?.serviceWorker?.getRegistration().catch(() => null);
  return registration?.active ? registration : null;
}

/**
 * Show {user_id, chat_id, message_id, seq, title, body} in place of its chat's notification. Do nothing if a tab or a
 * push has already shown this message. A click opens the message.
 */
export function showNotification(payload) {
  return inOrder(async () => {
    if (!(await claimAlert(payload))) return;
    const registration = await activeRegistration();
    if (!registration?.showNotification) return showWithoutWorker(payload);
    await replaceNotification(registration, payload).catch(() => showWithoutWorker(payload));
  });
}

function showWithoutWorker(payload) {
  shownWithoutWorker.get(payload.chat_id)?.close();
  let notification;
  try {
    notification = new Notification(titleFor(payload), optionsFor(payload));
  } catch (error) {
    if (error instanceof TypeError) return; // on a phone
    throw error;
  }
  notification.onclick = () => {
    focus();
    openFragment(fragmentFor(payload));
    notification.close();
  };
  shownWithoutWorker.set(payload.chat_id, notification);
}

/** Follow a notification's link, also if the URL has it already and the user has scrolled away. */
export function openFragment(fragment) {
  if (location.hash === fragment) dispatchEvent(new Event("popstate"));
  else location.hash = fragment;
}

/** Return the payloads of the notifications that this tab, another one or a push has shown. */
export function shownPayloads() {
  return inOrder(async () => [...shownWithoutWorker.values(), ...(await shownInWorker({}))].map(({ data }) => data ?? {}));
}

/** Close a chat's notification, whichever tab or push has shown it, unless its message comes after ``lastSeq``. */
export function withdrawNotification(chatId, lastSeq = Infinity) {
  return inOrder(() => {
    shownWithoutWorker.get(chatId)?.close();
    shownWithoutWorker.delete(chatId);
    return closeInWorker({ tag: chatId }, ({ seq = 0 }) => seq <= lastSeq);
  });
}

/** Close the notifications of invitations, except those to these chats. */
export function withdrawInvitationsExcept(chatIds) {
  return inOrder(() => closeInWorker({}, ({ kind, chat_id }) => kind === "invitation" && !chatIds.includes(chat_id)));
}

/** Show the sum of these counts, which are keyed by chat id, on the app's icon. */
export function showAppBadge(counts) {
  return inOrder(() => updateAppBadge(() => counts));
}

/** Leave nothing of a session's notifications to the next user of this browser. */
export function withdrawAllNotifications() {
  return inOrder(async () => {
    for (const notification of shownWithoutWorker.values()) notification.close();
    shownWithoutWorker.clear();
    await closeInWorker({}, () => true);
    await updateAppBadge(() => ({}));
    await forgetAlerts();
  });
}

async function shownInWorker(filter) {
  const registration = await activeRegistration();
  return (await registration?.getNotifications?.(filter).catch(() => [])) ?? [];
}

async function closeInWorker(filter, isOver) {
  for (const notification of await shownInWorker(filter)) if (isOver(notification.data ?? {})) notification.close();
}

// The service worker: shows pushes, and opens their messages.
//
// It handles no requests and caches nothing, so the page always runs the code of the node's release. static_files.py
// joins it with its imports, because not every browser runs a module as a service worker.

import { claimAlert, fragmentFor, optionsFor, replaceNotification, shownFor, titleFor, updateAppBadge } from "./notification_content.js";

let lastPush = Promise.resolve();

function payloadOf(data) {
  try {
    const { invited_to, ...payload } = data.json();
    return invited_to ? { ...payload, chat_id: invited_to } : payload;
  } catch {
    return {};
  }
}

/** Browsers end a subscription whose pushes show nothing, so a message that has alerted before is shown silently. */
async function showPush(payload) {
  const { registration } = self;
  if (await claimAlert(payload)) {
    await replaceNotification(registration, payload);
    const { chat_id, count } = payload;
    return updateAppBadge((counts) => ({ ...counts, [chat_id]: count }));
  }

  const shown = await shownFor(registration, payload);
  const newest = shown.at(-1)?.data ?? payload; // a late push must not replace a later message
  await registration.showNotification(titleFor(newest), optionsFor(newest, { isSilent: true }));

  // Closing it first would make the banner appear again in browsers that do replace by tag.
  for (const earlier of (await shownFor(registration, payload)).slice(0, -1)) earlier.close();
}

/** Return the web UI's windows, the most recently focused one first. */
async function openWindows() {
  const windows = await self.clients.matchAll({ type: "window", includeUncontrolled: true });
  return windows.filter(({ url }) => new URL(url).pathname === "/");
}

async function openMessage(payload) {
  const fragment = fragmentFor(payload);
  const [recent] = await openWindows();
  const openNew = () => self.clients.openWindow(`/${fragment}`);
  if (!recent) return openNew();

  if (fragment) recent.postMessage({ kind: "open", fragment }); // ``navigate`` could reload the page
  return recent.focus().catch(openNew);
}

/** Only a page has the session's token, which a new subscription needs. */
async function askForRenewal() {
  for (const page of await openWindows()) page.postMessage({ kind: "renew" });
}

self.addEventListener("install", () => self.skipWaiting());

self.addEventListener("push", (event) => {
  const show = () => showPush(payloadOf(event.data));
  lastPush = lastPush.then(show, show); // a device that wakes up gets several at once
  event.waitUntil(lastPush);
});

self.addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(openMessage(event.notification.data ?? {}));
});

self.addEventListener("pushsubscriptionchange", (event) => event.waitUntil(askForRenewal()));

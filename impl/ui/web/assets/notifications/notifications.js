// Announces the messages and invitations that notify the user, and counts them in the title and on the app's icon.
//
// A node decides which messages those are. One is announced if it is the ``last_notification`` of a summary and newer than
// the chat's previous summary. That excludes the backlog at load, and what a new level or a deletion brings to light.
// Every tab tries, since any other may be frozen; ``showNotification`` lets only the first one through.

import { authorNameOf } from "../messages/authors.js";
import { formatCount } from "../chat/chat_header.js";
import { coalesced, isChatLost, sleep } from "../cluster/cluster.js";
import { h, isolate, setChildren } from "../widgets/dom.js";
import { MarkdownCache } from "../messages/markdown_cache.js";
import { writtenTextOf } from "../messages/message_kinds.js";
import { startOf } from "../messages/message_text.js";
import { claimAlert } from "./notification_content.js";
import { showAppBadge, showNotification, shownPayloads, withdrawAllNotifications, withdrawNotification } from "./notification_display.js";
import { pushObstacle } from "./push.js";

const DELAY_MS = 1000; // lets a device on which the user is reading move the read marker first
const OFFER_DISMISSED = "telegraft.notifications.dismissed";

const STATES = {
  default: "Get notified of messages that are addressed to you.",
  granted: "Notifications are on. The bell in a chat's header chooses which of its messages notify you.",
  denied: "Your browser blocks notifications. Allow them in its settings for this site.",
  "needs-installing": "To get notifications on an iPhone or iPad, tap Share, then Add to Home Screen, and log in there.",
  unavailable: "Notifications need HTTPS and a browser that supports them.",
};

export function countNotifications(chats) {
  return chats.reduce((sum, chat) => sum + chat.marker.notifications, 0);
}

/** Return the page's title: a count of notifications and invitations, or a dot for other unread messages. */
export function titleOf(chats, invitationCount) {
  const count = countNotifications(chats) + invitationCount;
  if (count) return `(${formatCount(count)}) Telegraft`;
  return chats.some((chat) => chat.marker.unread && !chat.item.muted) ? "• Telegraft" : "Telegraft";
}

const isAvailable = () => Boolean(globalThis.Notification) && globalThis.isSecureContext !== false;

export function permission() {
  if (isAvailable()) return Notification.permission;
  return pushObstacle() === "needs-installing" ? "needs-installing" : "unavailable";
}

export const describePermission = () => STATES[permission()];

export class Notifications {
  constructor(chats, signal) {
    this.chats = chats;
    this.signal = signal;
    this.covered = new WeakMap(); // by chat: the length of its log in the previous summary
    this.pending = new Map(); // by chat: the sequence number after which a message is still to be announced
    this.reviewed = new WeakMap(); // by chat: {read, last} at the last look for outdated notifications
    this.badge = null; // the counts on the app's icon, as JSON
    this.announceSoon = coalesced(() => this.announcePending());
    this.offer = h("div", { className: "permission" }); // asks once, in the sidebar
    this.setting = h("div", { className: "permission" }); // always shows the state
    this.drawPermission();
    addEventListener("focus", () => this.drawPermission(), { signal });
    addEventListener("focus", () => (this.badge = null), { signal }); // pushes may have changed it while the page was frozen
  }

  stop() {
    withdrawAllNotifications();
  }

  async turnOn() {
    await Notification.requestPermission();
    this.drawPermission();
    this.chats.push.update();
  }

  /** Repeat the offer, which an earlier user of this browser may have dismissed. */
  offerAgain() {
    localStorage.removeItem(OFFER_DISMISSED);
    this.drawPermission();
  }

  drawPermission() {
    const state = permission();
    const turnOn = () => (state === "default" ? [h("button", { onclick: () => this.turnOn() }, "Turn on")] : []);
    const dismiss = () => (localStorage.setItem(OFFER_DISMISSED, "true"), this.drawPermission());
    const isOffered = ["default", "needs-installing"].includes(state) && !localStorage.getItem(OFFER_DISMISSED);
    if (this.drawn === `${state} ${isOffered}`) return; // the click that gives the page the focus must find its button
    this.drawn = `${state} ${isOffered}`;
    setChildren(this.setting, [h("p", null, STATES[state]), ...turnOn()]);
    setChildren(this.offer, isOffered ? [h("p", null, STATES[state]), h("button", { className: "plain", onclick: dismiss }, "Not now"), ...turnOn()] : []);
  }

  drawAppBadge() {
    const { chats, invitations, isLoaded } = this.chats;
    const counts = {};
    for (const { chat_id } of invitations.items) counts[chat_id] = 1;
    for (const { id, marker } of chats.values()) if (marker.notifications) counts[id] = marker.notifications;
    if (!isLoaded || this.badge === JSON.stringify(counts)) return;
    this.badge = JSON.stringify(counts);
    showAppBadge(counts);
  }

  /** Announce the invitations that are newer than those ``before``, and withdraw those that have ended. */
  receiveInvitations(items, before) {
    if (permission() !== "granted" || this.signal.aborted) return;
    const earlier = new Map(before.map((item) => [item.chat_id, item.notification?.seq ?? Infinity]));
    for (const { chat_id: id, name, invited_by, notification } of items) {
      if (notification?.seq > (earlier.get(id) ?? 0)) {
        const title = `${this.chats.nameOf(invited_by)} invited you to ${isolate(name)}`;
        showNotification({ ...this.addressOf({ id }, notification), kind: "invitation", title, body: "Open Telegraft to accept or decline." });
      }
      earlier.delete(id);
    }
    for (const [id, seq] of earlier) withdrawNotification(id, seq);
  }

  /** Consider a chat's new summary. */
  receive(chat, { isBacklog }) {
    const { as_of: length, last_notification: last } = chat.item;
    const covered = isBacklog ? length : (this.covered.get(chat) ?? 0);
    this.covered.set(chat, Math.max(covered, length));
    if (!last || last.seq <= covered || permission() !== "granted") return;

    // The user has seen it, but unread messages above may hold the marker back, which is all that other tabs know of.
    if (chat.marker.isCleared(last.seq)) claimAlert(this.addressOf(chat, last));
    if (!this.pending.has(chat)) this.pending.set(chat, covered);
    this.announceSoon();
  }

  async announcePending() {
    const chats = [...this.pending.keys()];
    if (!chats.length) return;
    const waited = new Map(chats.map((chat) => [chat, chat.marker.lastNotification]));
    await sleep(DELAY_MS);
    await this.chats.stream.refreshChats(chats.map(({ id }) => id)); // another device may have read or muted a chat

    for (const chat of chats) {
      const { read, lastNotification } = chat.marker;
      const isBeingRead = waited.get(chat) <= read && lastNotification > 0; // a newer message gets its own delay
      if (isBeingRead) {
        this.announceSoon();
        continue;
      }

      const after = this.pending.get(chat);
      this.pending.delete(chat);
      try {
        if (lastNotification > after) await this.announce(chat, lastNotification);
      } catch (error) {
        if (!isChatLost(error)) throw error;
      }
    }
  }

  async announce(chat, seq) {
    const isWanted = () => seq <= chat.marker.lastNotification && !chat.marker.isCleared(seq) && !this.signal.aborted;
    if (!isWanted()) return;
    const { items } = await chat.request("GET", `/timeline?seqs=${seq}`, { timeout_ms: Infinity, signal: this.signal });
    const [item] = items;
    if (!item || item.deleted) return;

    const markdown = new MarkdownCache(this.chats.cluster);
    await Promise.all([markdown.prepare(writtenTextOf(item)), this.chats.names.load([item.author])]);
    const name = authorNameOf(this.chats, item);
    const author = item.bot ? `${name} (bot)` : name;
    const title = chat.other ? author : `${author} in ${isolate(chat.name)}`;
    if (isWanted()) await showNotification({ ...this.addressOf(chat, item), title, body: startOf({ markdown }, item), text: item.text });
  }

  /** See ``MessageCopies``. A push does not have the whole ``text``, so any edit outdates it. */
  async copies() {
    if (permission() !== "granted") return [];
    const messages = (await shownPayloads()).filter(({ kind, seq }) => seq && kind !== "invitation");
    return messages.map(({ chat_id: chatId, seq, text }) => ({
      chatId,
      seq,
      isCurrent: (now) => !now.edited || now.text === text,
      drop: () => withdrawNotification(chatId, seq),
    }));
  }

  addressOf(chat, { message_id, seq }) {
    return { user_id: this.chats.me.user_id, chat_id: chat.id, message_id, seq };
  }

  /** Withdraw a chat's notification if its message was read, deleted or muted. A push or another tab may have shown it. */
  withdrawIfOutdated(chat) {
    const { read, lastNotification } = chat.marker;
    const last = chat.marker.isCleared(lastNotification) ? 0 : lastNotification;
    const before = this.reviewed.get(chat);
    this.reviewed.set(chat, { read, last });
    const isOutdated = last < before?.last || (!last && read !== before?.read);
    const known = Math.max(chat.item.as_of, read); // a tab that lags cannot judge later messages
    if (isOutdated && permission() === "granted") withdrawNotification(chat.id, known);
  }
}

// Desktop notifications for mentions and direct messages, and the count in the page's title.
//
// The event stream delivers each message once, also after a reconnection. Of a user's tabs, only the one that holds a
// lock notifies. A tab takes the lock when it gets the focus, and another one inherits it when that tab is closed.

import { h, isolate, setChildren } from "./dom.js";
import { namesIn } from "./mentions.js";
import { isText } from "./message_kinds.js";
import { startOf } from "./message_text.js";

const DELAY_MS = 1500; // lets a device on which the user is reading move the read marker first
const MAX_PENDING = 200; // messages; older ones are dropped
const OFFER_DISMISSED = "telegraft.notifications.dismissed";

const STATES = {
  default: "Get desktop notifications for mentions and direct messages.",
  granted: "Desktop notifications are on while this page is open. Mute a chat to stop them for it.",
  denied: "Your browser blocks desktop notifications. Allow them in its settings for this site.",
  unavailable: "Desktop notifications need HTTPS and a browser that supports them.",
};

/** Return the number of a chat's unread messages that are addressed to the user. */
function addressedCount(chat) {
  return chat.other ? chat.marker.unread : chat.marker.mentions;
}

/** Return the page's title: a count of mentions, direct messages and invitations, or a dot for other unread messages. */
export function titleOf(chats, invitationCount) {
  const heard = chats.filter((chat) => !chat.item.muted);
  const count = heard.reduce((sum, chat) => sum + addressedCount(chat), invitationCount);
  if (count) return `(${count > 99 ? "99+" : count}) Telegraft`;
  return heard.some((chat) => chat.marker.unread) ? "• Telegraft" : "Telegraft";
}

const isAvailable = () => Boolean(globalThis.Notification && globalThis.navigator?.locks);
const permission = () => (isAvailable() ? Notification.permission : "unavailable");

export class Notifications {
  constructor(chats, signal) {
    this.chats = chats;
    this.pending = []; // messages that may deserve a notification
    this.shown = new Map(); // notifications by chat
    this.offer = h("div", { className: "permission" }); // asks once, in the sidebar
    this.setting = h("div", { className: "permission" }); // always shows the state
    this.drawPermission();
    if (!isAvailable()) return;
    this.requestLock({ steal: document.hasFocus() });
    addEventListener("focus", () => (this.requestLock({ steal: true }), this.drawPermission()), { signal });
  }

  stop() {
    clearTimeout(this.timer);
    this.lock?.release.abort();
    for (const notification of this.shown.values()) notification.close();
  }

  drawPermission() {
    const state = permission();
    const turnOn = () => h("button", { onclick: () => Notification.requestPermission().then(() => this.drawPermission()) }, "Turn on");
    const dismiss = () => (localStorage.setItem(OFFER_DISMISSED, "true"), this.drawPermission());
    const isOffered = state === "default" && !localStorage.getItem(OFFER_DISMISSED);
    if (this.drawn === `${state} ${isOffered}`) return; // the click that gives the page the focus must find its button
    this.drawn = `${state} ${isOffered}`;
    setChildren(this.setting, [h("p", null, STATES[state]), ...(state === "default" ? [turnOn()] : [])]);
    setChildren(this.offer, isOffered ? [h("p", null, STATES.default), h("button", { className: "plain", onclick: dismiss }, "Not now"), turnOn()] : []);
  }

  async requestLock({ steal }) {
    if (this.lock?.isHeld) return;
    this.lock?.release.abort();
    const lock = (this.lock = { isHeld: false, release: new AbortController() });
    const { signal } = lock.release;
    const hold = () => signal.aborted || new Promise((resolve) => ((lock.isHeld = true), signal.addEventListener("abort", resolve)));
    try {
      await navigator.locks.request(`telegraft.notifications.${this.chats.me.user_id}`, steal ? { steal } : { signal }, hold);
    } catch (error) {
      lock.isHeld = false;
      if (error.name === "AbortError" && !signal.aborted) this.requestLock({ steal: false }); // another tab has taken it
    }
  }

  /** Consider a message from the event stream. Its chat may not be in the list yet. */
  receive(item) {
    const chat = this.chats.chats.get(item.chat_id);
    if (item.kind === "delete") this.pending = this.pending.filter((one) => one.chat_id !== item.chat_id || one.seq !== item.about);
    if (permission() !== "granted") return;
    if (!isText(item) || !item.text || item.author === this.chats.me.user_id) return;
    if (chat && (!this.isAddressed(chat, item) || (chat.isShown && document.hasFocus()))) return;
    chat?.markdown.get(item.text); // parsed during the delay
    if (!this.pending.length) this.timer = setTimeout(() => this.flush(), DELAY_MS);
    this.pending = [...this.pending, item].slice(-MAX_PENDING);
  }

  isAddressed(chat, item) {
    return Boolean(chat.other) || namesIn(item.text).includes(this.chats.me.username);
  }

  /** Show the newest pending message of each chat. */
  async flush() {
    const items = this.pending.splice(0);
    if (!items.length || !this.lock.isHeld) return; // checked late, in case the other tab has just been closed
    await this.chats.stream.refresh(); // another device may have read or muted a chat
    await this.chats.names.load(items.map((item) => item.author));
    const newest = new Map();
    for (const item of items) {
      const chat = this.chats.chats.get(item.chat_id);
      if (!chat || chat.item.muted || !this.isAddressed(chat, item)) continue;
      // A window behind others also marks its chat as read.
      if (chat.isShown ? !document.hasFocus() : item.seq > chat.marker.read) newest.set(chat, item);
    }
    for (const [chat, item] of newest) this.show(chat, item);
  }

  show(chat, item) {
    const author = this.chats.nameOf(item.author);
    const body = startOf(chat, item);
    let notification;
    try {
      notification = new Notification(chat.other ? author : `${author} in ${isolate(chat.name)}`, { body, tag: chat.id, renotify: true });
    } catch (error) {
      if (error instanceof TypeError) return; // browsers on phones allow only push notifications
      throw error;
    }
    notification.onclick = () => {
      focus();
      location.hash = chat.id;
      chat.find(item.seq);
      notification.close();
    };
    this.shown.set(chat, notification);
  }

  /** Withdraw the notification about a chat that the user is now looking at. */
  withdraw(chat) {
    if (!this.shown.has(chat) || !document.hasFocus()) return;
    this.shown.get(chat).close();
    this.shown.delete(chat);
  }
}

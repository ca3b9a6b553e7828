// Keeps this browser's push subscription in step with the session, the permission and the node's key.
//
// The tabs share the subscription, and take turns under a lock. A receipt in localStorage says what the node was last
// told, so that loading a tab writes nothing.

import { coalesced } from "../cluster/cluster.js";
import { activeRegistration, withdrawAllNotifications } from "./notification_display.js";
import { registerWorker } from "./worker_registration.js";

const LOCK = "telegraft.push";
const RECEIPT = "telegraft.push.receipt"; // {session_id, server_key, subscription, state, at_ms}
const TURNED_OFF = "telegraft.push.off";
const RECEIPT_LIFETIME_MS = 86_400_000; // a node drops a subscription without telling the browser
const SUBSCRIBE_TIMEOUT_MS = 20_000; // a browser that cannot reach its push service may never answer
const RETRY_MS = 60_000;

/** Return why this browser cannot receive pushes at all, or null if it can. */
export function pushObstacle() {
  if (globalThis.isSecureContext === false) return "needs-https";
  if (globalThis.PushManager && globalThis.Notification && navigator.serviceWorker && navigator.locks) return null;
  return globalThis.navigator?.standalone === false ? "needs-installing" : "unsupported"; // a tab on iOS
}

export class Push {
  /** ``isCurrent`` returns false once the session has ended, or another tab has logged in. */
  constructor(cluster, session, isCurrent) {
    this.cluster = cluster;
    this.session = session;
    this.isCurrent = isCurrent;
    this.trustsReceipt = true;

    /** Subscribe or unsubscribe as needed. Return the state, which settings_notifications.js explains. */
    this.update = coalesced(() => pushObstacle() ?? navigator.locks.request(LOCK, () => this.attempt()));
  }

  /** Update now, and whenever the user returns: the permission or the key may have changed meanwhile. */
  start(signal) {
    addEventListener("focus", this.update, { signal });
    this.update();
  }

  /** Like ``update``, but have the node confirm the subscription. */
  resend() {
    this.trustsReceipt = false;
    return this.update();
  }

  /** Turn push on or off for this browser, also for later sessions. */
  setWanted(isWanted) {
    if (isWanted) localStorage.removeItem(TURNED_OFF);
    else localStorage.setItem(TURNED_OFF, "true");
    return this.update();
  }

  async attempt() {
    clearTimeout(this.retry);
    if (!this.isCurrent()) return "other-session";
    const state = await this.reconcile().catch((error) => (["push-off", "not-found"].includes(error.kind) ? "not-offered" : "no-response"));
    if (state === "no-response" || state === "browser-failed") this.retry = setTimeout(this.update, RETRY_MS);
    return state;
  }

  async reconcile() {
    if (Notification.permission !== "granted") return this.unsubscribe("needs-permission");
    if (localStorage.getItem(TURNED_OFF)) return this.unsubscribe("turned-off");

    const { session_id } = this.session;
    const receipt = JSON.parse(localStorage.getItem(RECEIPT));
    if (receipt && receipt.session_id !== session_id) await dropSubscription(); // it may be another user's

    const { server_key } = await this.cluster.request("GET", "/v1/push");
    if (!server_key) return "not-offered";
    const subscription = await withTimeout(subscriptionFor(server_key)).catch(() => null);
    if (!subscription) return "browser-failed";
    if (!this.isCurrent()) return "other-session";

    const wanted = { session_id, server_key, subscription: JSON.stringify(subscription) };
    if (this.trustsReceipt && covers(receipt, wanted)) return receipt.state;
    const state = await this.send(subscription);
    localStorage.setItem(RECEIPT, JSON.stringify({ ...wanted, state, at_ms: Date.now() }));
    this.trustsReceipt = true;
    return state;
  }

  async send(subscription) {
    try {
      await this.cluster.request("PUT", "/v1/push/subscription", { body: subscription.toJSON() });
      return "on";
    } catch (error) {
      if (error.status === 422) return "refused";
      throw error;
    }
  }

  /** End the subscription, if there is one, and return ``state``. */
  async unsubscribe(state) {
    const isKnownToNode = localStorage.getItem(RECEIPT) !== null;
    await dropSubscription();
    // If this fails, the push service tells the node with the next push.
    if (isKnownToNode) await this.cluster.request("DELETE", "/v1/push/subscription").catch(() => {});
    return state;
  }
}

/** Stop notifying this browser, in which nobody is logged in. The node's subscription has ended with its session. */
export async function endNotifications() {
  if (!pushObstacle()) await navigator.locks.request(LOCK, dropSubscription).catch(() => {});
  await withdrawAllNotifications();
}

function covers(receipt, wanted) {
  if (!receipt || Math.abs(Date.now() - receipt.at_ms) > RECEIPT_LIFETIME_MS) return false;
  return Object.entries(wanted).every(([name, value]) => receipt[name] === value);
}

async function dropSubscription() {
  localStorage.removeItem(RECEIPT);
  const registration = await activeRegistration();
  const subscription = await registration?.pushManager.getSubscription().catch(() => null);
  await subscription?.unsubscribe();
}

/** Return the browser's subscription for a key in base64url. It can have only one, so one for another key ends. */
async function subscriptionFor(serverKey) {
  const key = Uint8Array.from(atob(serverKey.replaceAll("-", "+").replaceAll("_", "/")), (character) => character.charCodeAt(0));
  const { pushManager } = await registerWorker();
  const existing = await pushManager.getSubscription();
  if (existing && new Uint8Array(existing.options?.applicationServerKey).join() === key.join()) return existing;

  await existing?.unsubscribe();
  return pushManager.subscribe({ userVisibleOnly: true, applicationServerKey: key });
}

function withTimeout(promise) {
  return Promise.race([promise, new Promise((_, reject) => setTimeout(reject, SUBSCRIBE_TIMEOUT_MS))]);
}

// The settings page that says whether this device is notified, with the page open and with it closed.

import { h } from "../widgets/dom.js";
import { actionButton } from "../widgets/forms.js";
import { describePermission, permission } from "../notifications/notifications.js";

/** Why a device is not notified while the page is closed, by the state that ``Push`` reports. */
const REASONS = {
  "needs-https": "That needs HTTPS, which the server's operator must set up.",
  "needs-installing": "On an iPhone or iPad, only the app on the Home Screen can be.",
  unsupported: "This browser does not support push notifications, or not in a private window.",
  "needs-permission": "Notifications must be turned on first.",
  "turned-off": "You have turned that off here.",
  "not-offered": "The server's operator has not enabled push notifications.",
  refused: "The server does not accept this browser's push service. Ask its operator to allow it, or use another browser.",
  "browser-failed": "The browser could not subscribe to its push service. Its settings, a private window or the network may block that.",
};
const OTHER_STATES = {
  on: "This device is notified while Telegraft is closed, until you log out. On a computer, the browser may have to be running.",
  "no-response": "The server has not confirmed whether this device is notified while Telegraft is closed.",
  "other-session": "Another tab has logged in or out. Reload this page.",
};

export async function notificationsPage({ chats, reload }) {
  const { notifications, push } = chats;
  const state = await push.resend();

  function button(label, change) {
    async function act() {
      await change?.();
      await reload("");
    }
    return actionButton(label, act, { className: null });
  }

  return [
    h("h3", null, "Notifications on this device"),
    h("p", { className: "note" }, describePermission()),
    permission() === "default" && button("Turn on", () => notifications.turnOn()),
    h("h3", null, "While Telegraft is closed"),
    h("p", { className: "note" }, OTHER_STATES[state] ?? `This device is not notified while Telegraft is closed. ${REASONS[state]}`),
    ["browser-failed", "no-response"].includes(state) && button("Try again"),
    ["on", "no-response"].includes(state) && button("Turn off for this device", () => push.setWanted(false)),
    state === "turned-off" && button("Turn on for this device", () => push.setWanted(true)),
  ].filter(Boolean);
}

// The settings dialog. Each page is an async function that returns its elements, and is loaded anew whenever it is shown.

import { administrationPage, hasAdministrationPage } from "./settings_administration.js";
import { dataPage, passwordPage, profilePage } from "./settings_account.js";
import { h, showModal } from "../widgets/dom.js";
import { notificationsPage } from "./settings_notifications.js";
import { sessionsPage, tokensPage } from "./settings_sessions.js";

const PAGES = { Profile: profilePage, Notifications: notificationsPage, Password: passwordPage, Sessions: sessionsPage, "API tokens": tokensPage, "Your data": dataPage };

export async function showAccount(chats, accountClosed) {
  const { cluster, me } = chats;
  const tabs = h("div", { className: "tabs" }, Object.entries(PAGES).map(([title, page]) => tab(title, page)));
  const panel = h("section", { className: "content", tabIndex: -1, onclick: () => (status.textContent = "") }); // Enter in a form clicks too
  const status = h("p", { className: "outcome", role: "status" }); // a toast would be behind the dialog
  const close = h("button", { className: "plain", onclick: () => dialog.close() }, "Close");
  const dialog = showModal({ className: "settings", "aria-label": "Settings" }, h("header", null, h("h2", null, "Settings"), close), tabs, panel, status);
  let loads = 0;

  function tab(title, page) {
    const button = h("button", { className: "plain", onclick: () => select(button, page) }, title);
    return button;
  }

  function select(button, page) {
    for (const other of tabs.children) other.setAttribute("aria-current", other === button);
    panel.setAttribute("aria-label", button.textContent);
    panel.replaceChildren(h("p", { className: "empty" }, "Loading …"));
    status.textContent = "";
    return load(button, page, "");
  }

  async function load(button, page, notice) {
    const number = ++loads;
    const isShown = () => button.getAttribute("aria-current") === "true";
    const notify = (text) => (status.textContent = text);
    const reload = (text) => (isShown() ? load(button, page, text) : notify(text));
    let elements;
    try {
      elements = await page({ chats, cluster, me, accountClosed, notify, reload });
    } catch (error) {
      if (error.kind === "unauthenticated") throw error; // leads to the login form
      elements = [h("p", { className: "problem", role: "alert" }, error.message), h("button", { onclick: () => reload("") }, "Try again")];
    }
    if (number !== loads) return;
    const hadFocus = panel.contains(document.activeElement);
    panel.replaceChildren(...elements);
    if (hadFocus) panel.focus();
    notify(notice);
  }

  tabs.firstChild.click();
  if (await hasAdministrationPage(chats)) tabs.append(tab("Administration", administrationPage));
}

// The dialog for closing an account.

import { h, showModal } from "./dom.js";

export function showAccount({ cluster, me }, logOut) {
  const password = h("input", { type: "password", autocomplete: "current-password", required: true, maxLength: 256 });
  const deleteMessages = h("input", { type: "checkbox" });
  const problem = h("p", { className: "problem", role: "alert" });
  const close = h("button", { className: "danger" }, "Close account");

  async function submit(event) {
    event.preventDefault();
    problem.textContent = "";
    close.disabled = true;
    const credentials = { username: me.username, password: password.value };
    try {
      if (deleteMessages.checked) {
        await cluster.request("POST", "/v1/sessions", { body: { ...credentials, label: "closing the account" } }); // checks the password
        await cluster.request("DELETE", "/v1/users/me/messages", { timeout_ms: 60_000 });
      }
      await cluster.request("PUT", "/v1/users/me/closed", { body: { password: password.value } });
      logOut({ hasEnded: true });
    } catch (error) {
      problem.textContent = error.message;
      close.disabled = false;
    }
  }

  const dialog = showModal(
    { "aria-label": "Your account" },
    h(
      "form",
      { onsubmit: submit },
      h("h2", null, me.username),
      h("p", { className: "note" }, "Closing your account removes you from all chats. Your username cannot be reused. This cannot be undone."),
      h("label", null, "Password", password),
      h("label", { className: "choice" }, deleteMessages, "Also delete all my messages"),
      problem,
      h("div", { className: "actions" }, h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Cancel"), close),
    ),
  );
}

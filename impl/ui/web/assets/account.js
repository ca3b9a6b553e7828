// The dialog for closing an account.

import { h } from "./view.js";

export function showAccount({ group, me }, logOut) {
  const password = h("input", { type: "password", autocomplete: "current-password", required: true, maxLength: 256 });
  const forgets = h("input", { type: "checkbox" });
  const problem = h("p", { className: "problem", role: "alert" });
  const close = h("button", { className: "danger" }, "Close account");

  async function submit(event) {
    event.preventDefault();
    problem.textContent = "";
    close.disabled = true;
    const credentials = { username: me.username, password: password.value };
    try {
      if (forgets.checked) {
        await group.ask("POST", "/v1/sessions", { body: { ...credentials, label: "closing the account" } }); // checks the password
        await group.ask("DELETE", "/v1/users/me/messages", { patience_ms: 60_000 });
      }
      await group.ask("PUT", "/v1/users/me/closed", { body: { password: password.value } });
      logOut({ hasEnded: true });
    } catch (error) {
      problem.textContent = error.message;
      close.disabled = false;
    }
  }

  const dialog = h(
    "dialog",
    { "aria-label": "Your account", onclose: () => dialog.remove() },
    h(
      "form",
      { onsubmit: submit },
      h("h2", null, me.username),
      h("p", { className: "note" }, "If you close your account, you leave all chats, and nobody gets your name again. This cannot be undone."),
      h("label", null, "Password", password),
      h("label", { className: "choice" }, forgets, "Delete all that I have written, too"),
      problem,
      h("div", { className: "actions" }, h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Cancel"), close),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
}

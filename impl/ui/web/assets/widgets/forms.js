// Forms, and the dialogs that hold one. A form shows the reason for a failure in place, and keeps what was typed.

import { h, showModal } from "./dom.js";
import { limitLength } from "./text_limit.js";

/** Return an input with its label, and with a counter if it is limited to ``max`` characters. */
export function field(label, input, max) {
  if (input.type === "checkbox") return h("label", { className: "choice" }, input, label);
  return h("label", null, label, input, max && limitLength(input, max));
}

/** Return a form that runs ``submit``, one call at a time. ``action`` labels its button, and ``cancel`` adds a second one. */
export function actionForm({ action, submit, cancel, isDangerous = false }, ...children) {
  const problem = h("p", { className: "problem", role: "alert" });
  const button = h("button", { value: "yes", className: isDangerous ? "danger" : null }, action);
  const other = cancel && h("button", { type: "button", className: "plain", onclick: cancel }, "Cancel");

  async function onsubmit(event) {
    event.preventDefault();
    if (button.disabled) return;
    const focused = document.activeElement;
    problem.textContent = "";
    button.disabled = true;
    try {
      await submit();
    } catch (error) {
      problem.textContent = error.message;
      if (error.kind === "unauthenticated") throw error; // leads to the login form
    } finally {
      button.disabled = false;
      if (document.activeElement === document.body) focused.focus(); // a disabled button loses the focus
    }
  }

  return h("form", { onsubmit }, ...children, problem, h("div", { className: "actions" }, other, button));
}

/** Show a form in a dialog until ``submit`` succeeds or the user cancels. Return whether it succeeded. */
export function formDialog(title, { action = "Save", submit = () => {}, isDangerous }, ...children) {
  return new Promise((resolve) => {
    const done = async () => (await submit(), resolve(true), dialog.close());
    const form = actionForm({ action, submit: done, cancel: () => dialog.close(), isDangerous }, h("h2", null, title), ...children);
    const dialog = showModal({ "aria-label": title, onclose: () => resolve(false) }, form);
  });
}

/**
 * Ask before an irreversible action, and return whether the user agreed. ``note`` states the consequence, and ``action``
 * labels the button. The focus starts on Cancel, or on the first of ``fields``, so a stray Enter does no harm.
 */
export function confirmAction(question, { note, action, submit }, ...fields) {
  return formDialog(question, { action, submit, isDangerous: true }, note && h("p", { className: "note" }, note), ...fields);
}

/** Return a button that runs ``action``, one call at a time. A failure is left to the page, which shows it as a notice. */
export function actionButton(label, action, properties) {
  async function onclick() {
    if (button.getAttribute("aria-busy") === "true") return;
    button.setAttribute("aria-busy", "true"); // a disabled button would lose the focus
    try {
      await action();
    } finally {
      button.setAttribute("aria-busy", "false");
    }
  }

  const button = h("button", { type: "button", className: "plain", ...properties, onclick }, label);
  return button;
}

/** Show a wide dialog with a title and a Close button, and return it. */
export function showPanel(title, { className = "", onclose }, ...children) {
  const close = h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Close");
  const dialog = showModal({ className: `panel ${className}`, "aria-label": title, onclose }, h("header", null, h("h2", null, title), close), ...children);
  return dialog;
}

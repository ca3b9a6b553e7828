// Forms, and the dialogs that hold one. A form shows the state of its task in place, and keeps what was typed.

import { h, showModal } from "./dom.js";
import { Task } from "./tasks.js";
import { limitLength } from "./text_limit.js";

/** Return an input with its label, and with a counter if it is limited to ``max`` characters. */
export function field(label, input, max) {
  if (input.type === "checkbox") return h("label", { className: "choice" }, input, label);
  return h("label", null, label, input, max && limitLength(input, max));
}

/**
 * Return a form that runs a task with ``steps`` (see tasks.js), one at a time. ``action`` labels its button, and ``cancel``
 * adds a second one. ``title`` names the task once the form is gone, and ``onRun`` receives the promise of each outcome.
 */
export function actionForm({ action, title = action, cancel, onRun, isDangerous = false, ...steps }, ...children) {
  const problem = h("p", { className: "problem", role: "alert" });
  const button = h("button", { value: "yes", className: isDangerous ? "danger" : null }, action);
  const other = cancel && h("button", { type: "button", className: "plain", onclick: oncancel }, "Cancel");
  let task = null; // while one runs

  function oncancel() {
    task?.cancel();
    cancel();
  }

  async function onsubmit(event) {
    event.preventDefault();
    if (task) return;
    const focused = document.activeElement;
    task = new Task(title, problem);
    button.disabled = true;
    try {
      const outcome = task.run(steps, button.closest("dialog"));
      onRun?.(outcome);
      await outcome;
    } finally {
      task = null;
      button.disabled = false;
      if (document.activeElement === document.body) focused.focus(); // a disabled button loses the focus
    }
  }

  return h("form", { onsubmit }, ...children, problem, h("div", { className: "actions" }, other, button));
}

/** Show a form in a dialog until its task is done or the user cancels. Return whether it has taken effect, once that is known. */
export function formDialog(title, { action = "Save", submit = () => {}, ...options }, ...children) {
  return new Promise((resolve) => {
    let outcome = false; // of the latest task

    async function onRun(running) {
      outcome = running.catch(() => false);
      if (!(await outcome)) return;
      resolve(true);
      dialog.close();
    }

    const form = actionForm({ ...options, action, title, submit, onRun, cancel: () => dialog.close() }, h("h2", null, title), ...children);
    const dialog = showModal({ "aria-label": title, onclose: () => resolve(outcome) }, form);
  });
}

/**
 * Ask before an irreversible action, and return whether the user agreed. ``note`` states the consequence, and ``action``
 * labels the button. The focus starts on Cancel, or on the first of ``fields``, so a stray Enter does no harm.
 */
export function confirmAction(question, { note, ...options }, ...fields) {
  return formDialog(question, { ...options, isDangerous: true }, note && h("p", { className: "note" }, note), ...fields);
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

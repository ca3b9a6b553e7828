// Keeps the keys of an input method (IME) away from the page. While text is being composed, Enter, Escape and the arrow
// keys choose among its candidates, and must not send, cancel or navigate.

const PROCESS_KEY_CODE = 229; // Safari ends the composition before it reports the last key, which has only this mark

export function ignoreInputMethodKeys() {
  addEventListener("keydown", onKeyDown, { capture: true });
}

function onKeyDown(event) {
  if (!event.isComposing && event.keyCode !== PROCESS_KEY_CODE) return;
  event.stopImmediatePropagation();

  // The browser itself would submit a form, clear a search field or close a dialog.
  const submits = event.key === "Enter" && event.target.tagName === "INPUT";
  if (submits || event.key === "Escape") event.preventDefault();
}

// DOM helpers. Strings always become text nodes, never markup.

export function h(tag, properties, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name in element && !name.startsWith("aria")) element[name] = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/**
 * Set an element's children. Existing ones are left untouched, so they keep focus and selection and screen readers
 * do not announce them again. If the focused child is replaced, its replacement gets the focus.
 */
export function setChildren(element, children) {
  const focused = element.contains(document.activeElement) ? document.activeElement : null;
  const wanted = new Set(children);
  for (const child of [...element.childNodes]) if (!wanted.has(child)) child.remove();
  let next = element.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else element.insertBefore(child, next);
  }
  if (focused && focused !== document.activeElement) refocus(focused);
}

function refocus(lost) {
  if (lost.isConnected) return lost.focus({ preventScroll: true }); // it has only moved
  const old = lost.closest("[id]");
  const successor = old && document.getElementById(old.id);
  if (!successor) return;
  successor.focus({ preventScroll: true }); // first, because a message's buttons are visible only while it has focus
  const controls = [...successor.querySelectorAll("button, a")];
  controls.find((one) => one.value === lost.value && one.href === lost.href)?.focus({ preventScroll: true });
}

/** Return the element cached in ``elements`` for ``shown``, unless ``fresh`` looks different. */
export function reuseIfEqual(elements, shown, fresh) {
  const known = elements.get(shown);
  if (known?.isEqualNode(fresh)) return known;
  elements.set(shown, fresh);
  return fresh;
}

const LINK = /\bhttps?:\/\/[^\s<>"']+[^\s<>"'.,;:!?)\]]/g;

/** Split a text into text and link nodes. */
export function withLinks(text) {
  const nodes = [];
  let end = 0;
  for (const match of text.matchAll(LINK)) {
    nodes.push(text.slice(end, match.index));
    nodes.push(h("a", { href: match[0], target: "_blank", rel: "noopener noreferrer" }, match[0]));
    end = match.index + match[0].length;
  }
  return [...nodes, text.slice(end)];
}

const TIME = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit" });
const SECOND = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat(undefined, { weekday: "long", day: "numeric", month: "long" });
const DAY_AND_YEAR = new Intl.DateTimeFormat(undefined, { day: "numeric", month: "long", year: "numeric" });

export const formatTime = (date) => TIME.format(date);
export const formatSeconds = (date) => SECOND.format(date);

export function formatDay(date) {
  const days = Math.round((new Date().setHours(0, 0, 0, 0) - new Date(date).setHours(0, 0, 0, 0)) / 86_400_000);
  if (days === 0) return "Today";
  if (days === 1) return "Yesterday";
  return (days < 180 ? DAY : DAY_AND_YEAR).format(date);
}

/** Open a modal dialog that removes itself when it is closed, and return it. */
export function showModal(properties, ...children) {
  const dialog = h("dialog", properties, ...children);
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Prompt for one line in a dialog; null if canceled. */
export function promptText(title, { label, value = "", action = "OK", maxLength = 200, note = "" }) {
  return new Promise((resolve) => {
    const input = h("input", { value, maxLength, required: true, autocomplete: "off", "aria-label": label });
    const dialog = showModal(
      { "aria-label": title, onclose: () => resolve(dialog.returnValue === "yes" ? input.value.trim() : null) },
      h(
        "form",
        { method: "dialog" },
        h("h2", null, title),
        h("label", null, label, input),
        note && h("p", { className: "note" }, note),
        h(
          "div",
          { className: "actions" },
          h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Cancel"),
          h("button", { value: "yes" }, action),
        ),
      ),
    );
    input.select();
  });
}

/** Show a notice for some seconds. */
export function showToast(text) {
  const line = h("p", { className: "toast", role: "status" }, text);
  document.querySelector(".toast:not(.offer)")?.remove();
  document.body.append(line);
  setTimeout(() => line.remove(), 6000);
}

/** Show a notice with a button, until one of its buttons is pressed. */
export function showActionToast(text, label, action) {
  const close = () => line.remove();
  const line = h(
    "div",
    { className: "toast offer", role: "status" },
    h("p", null, text),
    h("button", { onclick: () => (close(), action()) }, label),
    h("button", { className: "plain", onclick: close }, "Later"),
  );
  document.querySelector(".offer")?.remove();
  document.body.append(line);
}

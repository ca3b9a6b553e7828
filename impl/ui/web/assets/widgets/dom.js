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

/** Set an element's text only if it differs, because screen readers announce every assignment. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function refocus(lost) {
  lost.focus({ preventScroll: true });
  if (document.activeElement === lost) return; // it has only moved
  const old = lost.closest("[id]");
  const successor = old && document.getElementById(old.id);
  if (!successor) return;
  successor.focus({ preventScroll: true }); // first, because a message's buttons are visible only while it has focus
  const controls = [...successor.querySelectorAll("button, a, select")];
  controls.find((one) => one.value === lost.value && one.href === lost.href)?.focus({ preventScroll: true });
}

/** Return the element cached in ``elements`` for ``shown``, unless ``fresh`` looks different. */
export function reuseIfEqual(elements, shown, fresh) {
  const known = elements.get(shown);
  if (known?.isEqualNode(fresh)) return known;
  elements.set(shown, fresh);
  return fresh;
}

const DIRECTION_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;
const RIGHT_TO_LEFT = /[\u0590-\u08ff\u200f\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;

/**
 * Make a name safe inside a sentence: it can reorder neither its own letters nor the text around it. This is ``<bdi>``
 * for strings, so it also works in labels and notifications. Left-to-right names need no isolation.
 */
export function isolate(name) {
  const plain = name.replace(DIRECTION_CONTROLS, "");
  return RIGHT_TO_LEFT.test(plain) ? `\u2068${plain}\u2069` : plain;
}

const TIME = new Intl.DateTimeFormat(undefined, { hour: "numeric", minute: "2-digit" });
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

const SIZE_UNITS = ["KiB", "MiB", "GiB", "TiB"];

export const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

export function formatSize(bytes) {
  const at = SIZE_UNITS.findLastIndex((_, index) => bytes >= 1024 ** (index + 1));
  if (at < 0) return plural(bytes, "byte");
  const count = bytes / 1024 ** (at + 1);
  return `${Number(count.toFixed(count < 100 ? 1 : 0))} ${SIZE_UNITS[at]}`;
}

/** Open a modal dialog that removes itself when it is closed, and return it. */
export function showModal(properties, ...children) {
  const dialog = h("dialog", properties, ...children);
  const opener = document.activeElement;
  dialog.addEventListener("close", () => {
    dialog.remove();
    // The browser cannot return the focus to a message's button, which is now hidden or replaced.
    if (document.activeElement === document.body && opener.closest("article")) refocus(opener);
  });
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Show a notice for some seconds. */
export function showToast(text) {
  const line = h("p", { className: "toast", role: "status", popover: "manual" }, text);
  document.querySelector(".toast:not(.offer)")?.remove();
  document.body.append(line);
  line.showPopover?.(); // above any open dialog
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

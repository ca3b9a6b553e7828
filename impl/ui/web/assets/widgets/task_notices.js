// Shows the state of tasks that have no form on the page. An outcome stays until it is dismissed, or another task begins.

import { h } from "./dom.js";

const list = h("div", { className: "task-notices", role: "status", popover: "manual" });
const finished = new Set();

export function frontDialog() {
  return [...document.querySelectorAll("dialog[open]")].at(-1);
}

/** Keep the list in the dialog that is in front, since nothing outside it can be pressed or is announced. */
function placeList() {
  const front = frontDialog() ?? document.body;
  if (!list.children.length) return list.remove();
  if (list.parentNode === front) return;
  front.append(list);
  list.showPopover?.();
}

export function clearFinishedNotices() {
  for (const notice of finished) notice.remove();
}

export class TaskNotice {
  constructor(title) {
    this.title = title;
    this.element = h("div");
  }

  get isShown() {
    return Boolean(this.element.parentNode);
  }

  /** Without ``cancel``, the notice can be dismissed. It returns with the outcome. */
  showPending(text, cancel) {
    if (cancel) this.show(text, "Cancel", cancel);
    else this.show(text, "Dismiss", () => this.remove());
  }

  showFinished(text) {
    finished.add(this);
    this.show(text, "Dismiss", () => this.remove());
  }

  show(text, label, onclick) {
    this.element.replaceChildren(h("p", null, h("strong", null, this.title), text), h("button", { className: "plain", onclick }, label));
    if (!this.isShown) list.append(this.element);
    placeList();
  }

  remove() {
    if (!this.isShown) return;
    finished.delete(this);
    this.element.remove();
    placeList();
  }
}

document.addEventListener("close", placeList, { capture: true });

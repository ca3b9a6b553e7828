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

  /** ``cancel`` adds a button. */
  showPending(text, cancel) {
    this.show(text, cancel && h("button", { className: "plain", onclick: cancel }, "Cancel"));
  }

  showFinished(text) {
    finished.add(this);
    this.show(text, h("button", { className: "plain", onclick: () => this.remove() }, "Dismiss"));
  }

  show(text, button) {
    this.element.replaceChildren(h("p", null, h("strong", null, this.title), text), button ?? "");
    if (!this.element.parentNode) list.append(this.element);
    placeList();
  }

  remove() {
    if (!this.element.parentNode) return;
    finished.delete(this);
    this.element.remove();
    placeList();
  }
}

document.addEventListener("close", placeList, { capture: true });

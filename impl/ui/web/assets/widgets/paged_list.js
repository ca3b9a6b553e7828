// A list that loads the pages of a paginated response on demand.
//
// A page may be short or empty although more follow, so the list is empty only once ``next`` is null.

import { NoResponse } from "../cluster/cluster.js";
import { h, setChildren } from "./dom.js";

const MIN_ROWS = 20; // loading continues until this many rows were added
const MAX_PAGES = 40; // or this many pages were read; the user can then ask for more
const RETRY_MS = 5000; // after no node has responded
const PAUSE_MS = 200; // in typing, before a filter is applied

export class PagedList {
  /** ``read(cursor, signal)`` returns ``{rows, next}``. The cursor is null at first, and then the previous ``next``. */
  constructor(read, { empty, loading = "Loading …" }) {
    this.read = read;
    this.texts = { empty, loading };
    this.rows = []; // those read since the last ``reload``
    this.list = h("ul", { className: "rows" });
    this.status = h("p", { className: "empty", role: "status", tabIndex: -1 });
    this.more = h("button", { type: "button", className: "plain", hidden: true, onclick: () => this.load() });
    this.element = h("div", { className: "paged" }, this.list, this.status, this.more);
  }

  /** Start over. The old rows stay until the first page arrives. */
  reload(minShown = 0) {
    this.rows = [];
    this.cursor = null;
    return this.load(minShown);
  }

  /** Like ``reload``, but the old rows stay until there are as many new ones. */
  refresh() {
    return this.reload(this.list.children.length);
  }

  /** The rows that are shown, or about to be. */
  get allRows() {
    return [...new Set([...this.list.children, ...this.rows])];
  }

  remove(row) {
    this.rows = this.rows.filter((other) => other !== row);
    row.remove();
    if (!this.allRows.length && !this.status.textContent && this.more.hidden) this.show(this.texts.empty);
  }

  stop() {
    this.cancelLoad();
  }

  cancelLoad() {
    this.loading?.abort();
    clearTimeout(this.retry);
  }

  async load(minShown = 0, { isRetry = false } = {}) {
    this.cancelLoad();
    const { signal } = (this.loading = new AbortController());
    const wanted = Math.max(this.rows.length + MIN_ROWS, minShown);
    if (!minShown && !isRetry) this.show(this.texts.loading);
    try {
      for (let pages = 0; pages < MAX_PAGES && this.rows.length < wanted; pages++) {
        const { rows, next } = await this.read(this.cursor, signal);
        if (signal.aborted) return;
        this.rows.push(...rows);
        this.cursor = next;
        if (!next || this.rows.length >= minShown) setChildren(this.list, this.rows);
        if (!next) return this.show(this.rows.length ? "" : this.texts.empty);
      }
      this.show(this.rows.length ? "" : "Nothing so far.", "Show more");
    } catch (error) {
      if (signal.aborted) return;
      setChildren(this.list, this.rows);
      this.show(error.message, error.status === 422 ? "" : "Try again"); // invalid input would fail again
      if (error instanceof NoResponse) this.retry = setTimeout(() => this.element.isConnected && this.load(0, { isRetry: true }), RETRY_MS);
      if (error.kind === "unauthenticated") throw error; // leads to the login form
    }
  }

  show(status, button = "") {
    this.status.textContent = status;
    this.more.textContent = button;
    if (!button && document.activeElement === this.more) this.status.focus({ preventScroll: true }); // a hidden button loses the focus
    this.more.hidden = !button;
  }
}

/** Return a list's row: a title, a second line if ``detail`` is given, and controls. */
export function listRow(title, detail, ...controls) {
  return h("li", null, h("span", { className: "summary" }, h("span", null, title), detail && h("small", null, detail)), ...controls);
}

/** Return a field that reloads ``list`` when the user pauses in typing. */
export function filterField(label, list) {
  let timer;
  const oninput = () => (clearTimeout(timer), (timer = setTimeout(() => list.reload(), PAUSE_MS)));
  return h("input", { type: "search", value: "", placeholder: label, "aria-label": label, autocomplete: "off", autocapitalize: "none", dir: "auto", oninput });
}

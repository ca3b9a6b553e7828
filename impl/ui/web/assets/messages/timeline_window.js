// A bounded, gap-free part of a chat's timeline, kept current while the chat is open.
//
// A node applies edits, deletions, reactions and quotes; an event only tells which items to read again. One loop makes
// all requests, one at a time, so no response overtakes another. Work stays pending until its request has succeeded.
// An unchanged item keeps its identity, which tells the view that its row is current.

import { NoResponse, RequestRejected, retryDelayMs, sleep } from "../cluster/cluster.js";
import { isChange, isText } from "./message_kinds.js";

const MAX_ITEMS = 180; // not counting the joins near the screen that are merged into the row of another
const PAGE = 60; // items per request
const SHORT_PAGE = 16; // about a phone's screen
const MAX_SEQS = 250; // per request
const MAX_EVENTS = 1000; // in the queue; beyond that, the window is read again

/** Whether an event has all that its item shows. */
const isComplete = (event) => !isChange(event) && event.kind !== "reply";
const itemOf = (event) => ({ ...event, deleted: isText(event) && !event.text, reactions: [] });
const contentOf = (item) => JSON.stringify([item.text, Boolean(item.edited), item.deleted, item.quote, item.reactions, Boolean(item.more_reactions)]);

/** Return an item without the text that an edit or a deletion has replaced. */
function afterChange(item, { about, text }) {
  const change = text ? { text, edited: true } : { text: "", edited: false, deleted: true, files: [], quote: null, reactions: [] };
  const isTarget = (message) => message?.seq === about && !message.deleted;
  if (isTarget(item)) return { ...item, ...change };
  return isTarget(item.quote) ? { ...item, quote: { ...item.quote, ...change } } : item;
}

export class TimelineWindow {
  /** ``read(query)`` returns a page of the timeline. ``view`` is the ``MessageList`` that shows the window. */
  constructor(read, view) {
    this.read = read;
    this.view = view;
    this.items = []; // oldest first
    this.asOf = 0; // the last entry of the log that the window has taken in
    this.hasOlder = false;
    this.hasNewer = false;
    this.isOpen = false;
    this.isBusy = false;
    this.problem = null; // the error of the last request, if it failed

    // Pending work.
    this.jump = null; // {seq, arrived}
    this.isStale = false;
    this.events = [];
  }

  /** Replace the window with the items around ``seq``, or the newest ones if it is null. Then call ``arrived``. */
  openAt(seq, arrived) {
    this.isOpen = true;
    this.jump = { seq, arrived };
    this.sync();
  }

  /** Stop updating. The items stay, to be shown until the next ``openAt`` has succeeded. */
  close() {
    this.isOpen = false;
    this.events = [];
  }

  /** Whether ``seq`` is in the window, and no jump is about to replace it. */
  covers(seq) {
    if (!this.isOpen || this.jump) return false;
    return this.items[0]?.seq <= seq && seq <= this.items.at(-1).seq;
  }

  /** Take the next entry of the chat's log. If any were skipped, call ``invalidate`` first. */
  receive(event) {
    if (!this.isOpen) return;
    this.events.push(event);
    if (this.events.length > MAX_EVENTS) this.invalidate();
    else this.sync();
  }

  /** Read the window again, because it may have changed without an event. */
  invalidate() {
    this.isStale = true;
    this.events = [];
    this.sync();
  }

  /** Do the pending work, and load what the view is about to reach. */
  async sync() {
    if (this.isBusy || !this.nextStep()) return;
    this.isBusy = true;
    this.view.drawStatus();
    try {
      await sleep(0); // events that arrive together share a step
      let failures = 0;
      for (let step = this.nextStep(); step; step = this.nextStep()) {
        await this.attempt(step);
        failures = this.problem ? failures + 1 : 0;
        if (failures) await sleep(retryDelayMs(failures - 1));
      }
    } finally {
      this.isBusy = false;
      this.problem = null;
      this.view.drawStatus();
    }
  }

  async attempt(step) {
    try {
      await step();
      this.problem = null;
    } catch (error) {
      const isFailedRequest = error instanceof NoResponse || error instanceof RequestRejected;
      if (!isFailedRequest || error.status === 401) throw error; // 401 leads to the login form
      this.problem = error;
      this.hideReplacedTexts();
    }
    this.view.drawStatus();
  }

  /** While no node responds, the waiting events must do: an edited or deleted text may not stay on screen. */
  hideReplacedTexts() {
    const changes = this.events.filter(({ kind }) => kind === "edit" || kind === "delete");
    if (changes.length) this.show(this.items.map((item) => changes.reduce(afterChange, item)));
  }

  nextStep() {
    if (!this.isOpen) return null;
    if (this.jump) return () => this.loadJump();
    if (this.hasNewer && this.view.isAtEnd) return () => this.loadEnd();
    if (this.isStale) return () => this.reload();

    // Scrolling comes before events, which may never pause.
    const { start, end, merged } = this.view.nearbyRange();
    const hasRoom = end - start - merged < MAX_ITEMS - 2; // otherwise each load would evict rows that are needed too
    if (hasRoom && this.hasOlder && start === 0) return () => this.loadOlder();
    if (hasRoom && this.hasNewer && end === this.items.length) return () => this.loadNewer();
    return this.events.length ? () => this.applyEvents() : null;
  }

  // --- Steps ---

  async loadJump() {
    const { jump } = this;
    this.isStale = false;
    const limit = this.jumpSize(jump.seq);
    const page = await this.read(jump.seq === null ? `limit=${limit}` : `around=${jump.seq}&limit=${limit}`);
    if (this.jump !== jump || !this.isOpen) return;
    this.jump = null;
    this.showPage(page);
    jump.arrived();
  }

  /** On a slow link, the end of a chat is shown before the rest. Elsewhere, scrolling to ``seq`` needs the rows below it. */
  jumpSize(seq) {
    const { length, chats } = this.view.chat;
    const isNearEnd = seq === null || length - seq < SHORT_PAGE / 2;
    return isNearEnd && chats.cluster.isLinkSlow ? SHORT_PAGE : PAGE;
  }

  async loadEnd() {
    const page = await this.read(`limit=${PAGE}`);
    if (this.view.isAtEnd) this.showPage(page);
  }

  async reload() {
    const count = Math.max(this.items.length, this.hasNewer ? 0 : this.capacity());
    const first = this.items[0]?.seq ?? 1;
    this.isStale = false; // before the request, which may miss the cause of another ``invalidate``
    try {
      this.showPage(await this.readFrom(first, count));
    } catch (error) {
      this.isStale = true;
      throw error;
    }
  }

  /** Return ``count`` items as one page. */
  async readFrom(first, count) {
    const page = await this.read(`after=${first - 1}&limit=${Math.min(count, MAX_SEQS)}`);
    if (count <= MAX_SEQS || page.next === null) return page;
    const rest = await this.readFrom(page.items.at(-1).seq + 1, count - page.items.length);
    return { items: [...page.items, ...rest.items], as_of: page.as_of, previous: page.previous, next: rest.next };
  }

  async loadOlder() {
    const { items } = this;
    const page = await this.read(`before=${items[0].seq}&limit=${PAGE}`);
    this.show([...page.items, ...items], { hasOlder: page.previous !== null });
  }

  async loadNewer() {
    const { items } = this;
    const page = await this.read(`after=${items.at(-1).seq}&limit=${PAGE}`);
    this.show([...items, ...page.items], { hasNewer: page.next !== null });
  }

  async applyEvents() {
    const queue = this.events; // ``invalidate`` may replace it meanwhile
    const events = [...queue];
    const last = this.items.at(-1)?.seq ?? 0;
    const added = this.hasNewer ? [] : events.filter((event) => !isChange(event) && event.seq > last);
    const changes = events.filter(isChange);
    const rewritten = new Set(changes.filter(({ kind }) => kind !== "react").map(({ about }) => about));
    const quoting = this.items.filter(({ quote }) => rewritten.has(quote?.seq));

    const current = await this.readItems([...added.filter((event) => !isComplete(event)), ...changes, ...quoting]);
    queue.splice(0, events.length);
    this.asOf = Math.max(this.asOf, events.at(-1).seq);
    this.show([...this.items, ...added.map(itemOf)].map((item) => current.get(item.seq) ?? item));
  }

  /** Return the items that these entries are or change, by sequence number. */
  async readItems(entries) {
    const items = new Map();
    for (let start = 0; start < entries.length; start += MAX_SEQS) {
      const seqs = entries.slice(start, start + MAX_SEQS).map(({ seq }) => seq);
      const page = await this.read(`seqs=${seqs.join(",")}`);
      for (const item of page.items) items.set(item.seq, item);
    }
    return items;
  }

  // --- Results ---

  showPage({ items, as_of, previous, next }) {
    this.asOf = as_of;
    const isEmpty = !items.length; // the cluster was restored, which the event stream is about to report
    this.show(items, { hasOlder: !isEmpty && previous !== null, hasNewer: !isEmpty && next !== null });
  }

  capacity() {
    return MAX_ITEMS + this.view.nearbyRange().merged;
  }

  /** Keep those of ``items`` that are nearest to the screen, and draw them. */
  show(items, { hasOlder = this.hasOlder, hasNewer = this.hasNewer } = {}) {
    if (!this.isOpen) return;
    const capacity = this.capacity();
    const start = this.firstToKeep(items, capacity);
    const known = new Map(this.items.map((item) => [item.seq, item]));
    this.items = items.slice(start, start + capacity).map((item) => {
      const old = known.get(item.seq) ?? item;
      return old === item || contentOf(old) === contentOf(item) ? old : item;
    });
    this.hasOlder = hasOlder || start > 0;
    this.hasNewer = hasNewer || start + capacity < items.length;
    this.view.draw();
  }

  firstToKeep(items, capacity) {
    const { start, end } = this.view.nearbyRange();
    const excess = Math.max(items.length - capacity, 0);
    if (!excess || this.view.isAtEnd) return excess;
    const middle = this.items[Math.floor((start + end - 1) / 2)];
    const centered = items.findIndex(({ seq }) => seq === middle?.seq) - Math.floor(capacity / 2);
    return Math.min(Math.max(centered, 0), excess);
  }
}

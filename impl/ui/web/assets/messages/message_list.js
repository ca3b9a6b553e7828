// The scrolling list of a chat's messages: its rows, its position, and what of it is on screen.
//
// The position is either the end, which follows new messages, or an anchor: a message and its distance from the top.
// Only the user's scrolling and jumps change it. Every change of the rows or of the list's size restores it.

import { h, setChildren, showToast } from "../widgets/dom.js";
import { mergeJoins } from "./join_runs.js";
import { MessageFiles } from "../files/message_files.js";
import { addKeyboardNavigation, setCodeTabStops } from "./message_keys.js";
import { continuesGroup, inputsOf, rowOf, unsentInputsOf, unsentRowOf } from "./message_row.js";
import { Pending } from "./pending.js";
import { describeFailedLoad } from "../cluster/problems.js";
import { TimelineWindow } from "./timeline_window.js";
import { UnreadButtons } from "./unread_buttons.js";

const NEARBY_PX = 400; // more is loaded when the first or last row is this close to the screen
const TOLERANCE_PX = 8; // less than half a line
const HEADROOM_PX = 80; // above the first unread message, for its date and the "New messages" line
const SCROLL_STEP_PX = 120; // of a mouse wheel

const isCurrent = (row, inputs) => Boolean(row) && inputs.every((input, at) => input === row.inputs[at]);
const holds = (row, seq) => row.items.some((item) => item.seq === seq);
const boxOf = (row) => row.element.lastChild.getBoundingClientRect(); // without the date above it

export class MessageList {
  constructor(chat) {
    this.chat = chat;
    this.timeline = new TimelineWindow((query) => chat.readTimeline(query), this);
    this.pending = new Pending(chat, this.timeline);
    this.rows = []; // {items, message, inputs, element, wasTopSeen, wasBottomSeen}; ``message`` is the first of ``items``
    this.unsent = new WeakMap(); // {inputs, element} by outbox message
    this.files = new MessageFiles(chat);
    this.anchor = null; // {seq, offset_px}; null at the end
    this.scrollTop = 0; // as last seen or set; any other value means that the user has scrolled
    this.firstNew = 0; // the message below the "New messages" line
    this.target = 0; // the message that was jumped to, which is highlighted
    this.isFrameRequested = false;

    this.element = h("div", { className: "messages", role: "log", "aria-label": "Messages", tabIndex: 0, onscroll: () => this.viewChanged() });
    this.waiting = h("div", { className: "waiting" });
    this.newLine = h("p", { className: "day new" }, "New messages");
    this.status = h("p", { className: "load-status", role: "status" });
    this.buttons = new UnreadButtons(chat, this);
    addKeyboardNavigation(this);
    new ResizeObserver(() => this.restorePosition()).observe(this.element);
  }

  get isAtEnd() {
    return this.anchor === null;
  }

  /** Whether the user is looking at the list. A window without the focus may be behind others, or unattended. */
  get isVisible() {
    const isCovered = Boolean(document.querySelector("dialog[open], #suggestions:not([hidden])"));
    return this.chat.chats.open === this.chat && document.visibilityState === "visible" && document.hasFocus() && !isCovered;
  }

  // --- Navigation ---

  /** Show message ``seq`` if it is given, or else the first unread one. */
  open(seq) {
    const { read, unread } = this.chat.marker;
    this.firstNew = 0;
    this.target = 0;
    this.scrollTop = this.element.scrollTop; // it was reset when the element left the document
    if (seq) this.showMessage(seq);
    else if (read && unread) this.showUnread(); // a user who has just joined starts at the end
    else this.timeline.openAt(null, () => this.moveTo(null));
    this.draw();
  }

  /** Free the rows of a closed chat. */
  discard() {
    this.timeline.items = [];
    this.rows = [];
    this.files.retain([]);
    this.anchor = null;
    this.element.replaceChildren();
  }

  showEnd() {
    this.highlight(0);
    if (this.timeline.jump) this.timeline.openAt(null, () => this.moveTo(null));
    this.moveTo(null);
  }

  showMessage(seq) {
    const { text } = this.chat.composer;
    const typed = text.value;
    this.whenLoaded(seq, () => {
      const row = this.rows.find((one) => holds(one, seq));
      this.highlight(seq);
      if (!row) return this.showChangedBy(seq);
      this.reveal(row, (spare_px) => spare_px / 2);
      if (text.value === typed) row.element.lastChild.focus({ preventScroll: true }); // a slow load must not interrupt typing
    });
  }

  /** Handle a number that is not in the timeline: that of an edit or a reaction, or of nothing. */
  async showChangedBy(seq) {
    const { items } = await this.chat.request("GET", `/timeline?seqs=${seq}`);
    if (this.target !== seq || !this.timeline.isOpen || !this.element.isConnected) return;
    if (items.length) return this.showMessage(items[0].seq);
    showToast("This chat has no such message.");
    this.showEnd();
  }

  highlight(seq) {
    this.target = seq;
    for (const row of this.rows) row.element.classList.toggle("is-target", holds(row, seq));
  }

  showUnread() {
    const { marker } = this.chat;
    this.whenLoaded(marker.reach + 1, () => {
      const { items } = this.timeline;
      const unseen = items.find((item) => marker.isUnseen(item));
      this.firstNew = unseen?.seq ?? 0;
      this.draw();
      const row = this.rows.find((one) => holds(one, unseen?.seq)) ?? this.rows.at(-1);
      if (row) this.reveal(row, (spare_px) => Math.min(spare_px, HEADROOM_PX));
    });
  }

  /** Scroll to a row. ``headroom`` is given the visible height that the row leaves, and returns how much goes above it. */
  reveal(row, headroom) {
    const { top, bottom } = this.visiblePart();
    const spare_px = Math.max(bottom - top - boxOf(row).height, 0);
    const hidden_px = top - this.element.getBoundingClientRect().top;
    this.moveTo({ seq: row.message.seq, offset_px: hidden_px + headroom(spare_px) });
  }

  whenLoaded(seq, arrived) {
    if (this.timeline.covers(seq)) arrived();
    else this.timeline.openAt(seq, arrived);
  }

  // --- Position ---

  moveTo(anchor) {
    this.keepingPosition(() => (this.anchor = anchor));
  }

  /** Run ``change``, and scroll back to the position. */
  keepingPosition(change) {
    if (!this.element.isConnected) return;
    this.followScrolling();
    change();
    this.scrollToPosition();
    this.viewChanged();
  }

  /** Called when the list's size may have changed. */
  restorePosition() {
    this.keepingPosition(() => {});
  }

  scrollToPosition() {
    const { element } = this;
    const row = this.anchor && this.rows.find((one) => holds(one, this.anchor.seq));
    const shift_px = row ? this.offsetOf(row) - this.anchor.offset_px : this.distanceToBottom();
    if (Math.abs(shift_px) >= 1) element.scrollTop += shift_px; // any assignment would interrupt smooth scrolling
    this.scrollTop = element.scrollTop;
    if (!row || this.showsNewest()) this.anchor = null;
  }

  /** Take the position to which the user has scrolled. The scroll event comes only with the next frame. */
  followScrolling() {
    const { scrollTop, isConnected } = this.element;
    if (!isConnected || scrollTop === this.scrollTop) return;
    this.scrollTop = scrollTop;
    const staysAtEnd = this.isAtEnd && this.distanceToBottom() <= TOLERANCE_PX; // the list has only grown taller
    this.anchor = staysAtEnd || this.showsNewest() ? null : this.anchorOnScreen();
  }

  anchorOnScreen() {
    const rows = this.rowsOnScreen();
    // The window's first row loses its heading when older ones arrive.
    const stable = rows.filter((row) => row !== this.rows[0] && this.offsetOf(row) >= 0);
    const row = stable.find(({ element }) => element.contains(document.activeElement)) ?? stable[0] ?? rows[0] ?? this.rows.at(-1);
    return row ? { seq: row.message.seq, offset_px: this.offsetOf(row) } : null;
  }

  offsetOf(row) {
    return boxOf(row).top - this.element.getBoundingClientRect().top;
  }

  /** Return the edges of the list, without what zooming or an on-screen keyboard hides. */
  visiblePart() {
    const { top, bottom } = this.element.getBoundingClientRect();
    const { offsetTop, height } = visualViewport;
    return { top: Math.max(top, offsetTop), bottom: Math.min(bottom, offsetTop + height) };
  }

  distanceToBottom() {
    const { scrollHeight, scrollTop, clientHeight } = this.element;
    return scrollHeight - scrollTop - clientHeight;
  }

  showsNewest() {
    return !this.timeline.hasNewer && this.distanceToBottom() <= TOLERANCE_PX;
  }

  /** Return the indexes of the rows that are within ``margin_px`` of the screen; ``end`` is exclusive. */
  rangeWithin(margin_px) {
    const { top, bottom } = this.element.getBoundingClientRect();
    const start = bisect(this.rows, (row) => boxOf(row).bottom > top - margin_px);
    const end = bisect(this.rows, (row) => boxOf(row).top >= bottom + margin_px);
    return { start, end };
  }

  /** Return the indexes of the window's items that are near the screen, and how many of them add no row. */
  nearbyRange() {
    this.followScrolling();
    const rows = this.rangeWithin(NEARBY_PX);
    const itemsBefore = (at) => this.rows.slice(0, at).reduce((count, row) => count + row.items.length, 0);
    const start = itemsBefore(rows.start);
    const end = itemsBefore(rows.end);
    return { start, end, merged: end - start - (rows.end - rows.start) };
  }

  rowsOnScreen() {
    const { start, end } = this.rangeWithin(0);
    return this.rows.slice(start, end);
  }

  // --- Reading ---

  /** Called when other messages may have come into view. They count as seen only if a frame shows them. */
  viewChanged() {
    this.followScrolling();
    this.timeline.sync();
    if (this.isFrameRequested) return;
    this.isFrameRequested = true;
    requestAnimationFrame(() => {
      this.isFrameRequested = false;
      this.onFrame();
    });
  }

  onFrame() {
    const { timeline } = this;
    const isLeaving = Boolean(timeline.jump) || (this.isAtEnd && timeline.hasNewer);
    if (!timeline.isOpen || isLeaving || !this.rows.length) return;
    this.followScrolling();
    this.scrollToPosition(); // a resize is reported only later in the frame

    const visible = this.visiblePart();
    const rows = this.rowsOnScreen().filter((row) => boxOf(row).bottom > visible.top);
    if (this.isVisible) this.markSeen(rows, visible);

    const firstAhead = rows.find((row) => row.wasTopSeen || boxOf(row).top >= visible.top);
    const last = rows.at(-1) ?? this.rows.at(-1);
    this.buttons.draw(firstAhead?.message.seq ?? last.items.at(-1).seq + 1);
    this.showFiles();
    setCodeTabStops(this.element);
  }

  showFiles() {
    if (!this.files.cards.size) return;
    const { start, end } = this.rangeWithin(NEARBY_PX);
    const { top, bottom } = this.element.getBoundingClientRect();
    this.files.show(this.rows.slice(start, end).map(({ message }) => message), top, bottom, NEARBY_PX);
  }

  /** Tell the marker of the rows whose top and bottom have both been on screen, not necessarily at once. */
  markSeen(rows, visible) {
    // In a very low list, one step of scrolling can carry an edge from below the screen to above it.
    const slack_px = Math.max(SCROLL_STEP_PX - (visible.bottom - visible.top), 0);
    const isOnScreen = (y) => visible.top - slack_px <= y && y <= visible.bottom + slack_px;
    for (const row of rows) {
      const { top, bottom } = boxOf(row);
      if (Math.min(bottom, visible.bottom) - Math.max(top, visible.top) < TOLERANCE_PX) continue;
      row.wasTopSeen ||= isOnScreen(top + TOLERANCE_PX);
      row.wasBottomSeen ||= isOnScreen(bottom - TOLERANCE_PX);
    }

    const { chat, timeline } = this;
    const seen = rows.filter((row) => row.wasTopSeen && row.wasBottomSeen);
    chat.marker.see(new Set(seen.map(({ message }) => message.seq)), timeline);
    if (!timeline.hasNewer && this.rows.at(-1).wasBottomSeen) chat.marker.seeEnd(timeline.items);
  }

  // --- Rendering ---

  /** Bring the rows up to date. Only those that show something new are built. */
  draw() {
    this.keepingPosition(() => {
      const { element, timeline } = this;
      const { changes, others } = this.pending.arrange();
      const known = new Map(this.rows.map((row) => [row.message.seq, row]));
      const isAppending = this.isAtEnd && known.has(timeline.items[0]?.seq);
      this.rows = mergeJoins(timeline.items).map((items, at, all) => {
        const [{ seq }] = items;
        return this.currentRow(known.get(seq), items, all[at - 1]?.at(-1), changes.get(seq) ?? []);
      });
      this.highlight(this.target);
      this.files.retain(timeline.items);

      const hadFocus = element.contains(document.activeElement);
      const elements = this.rows.flatMap((row) => (row.message.seq === this.firstNew ? [this.newLine, row.element] : [row.element]));
      element.setAttribute("aria-live", isAppending ? "polite" : "off"); // screen readers must not read out whole pages
      element.setAttribute("data-has-older", timeline.hasOlder);
      element.setAttribute("data-has-newer", timeline.hasNewer);
      setChildren(element, [...elements, this.waiting]);
      this.drawUnsent(others);
      if (hadFocus && !element.contains(document.activeElement)) element.focus({ preventScroll: true }); // its row is gone
    });
  }

  currentRow(old, items, before, changes) {
    const inputs = inputsOf(this.chat, items, before, changes);
    if (isCurrent(old, inputs)) return old;
    return { ...old, items, message: items[0], inputs, element: rowOf(this.chat, items, before, changes) };
  }

  drawUnsent(shown) {
    const { chat } = this;
    const next = { author: chat.chats.me.user_id, sent_at: Date.now() };
    for (const one of shown) {
      const follows = one !== shown[0] || continuesGroup(this.timeline.items.at(-1), next);
      const inputs = unsentInputsOf(chat, one, follows);
      if (!isCurrent(this.unsent.get(one), inputs)) this.unsent.set(one, { inputs, element: unsentRowOf(chat, one, follows) });
    }
    setChildren(this.waiting, shown.map((one) => this.unsent.get(one).element));
  }

  drawStatus() {
    const status = this.describeStatus();
    this.element.setAttribute("aria-busy", this.timeline.isBusy);
    if (this.status.textContent === status) return; // screen readers announce every assignment
    this.followScrolling();
    this.status.textContent = status;
    this.restorePosition();
  }

  describeStatus() {
    const { problem, isBusy, items } = this.timeline;
    if (problem) return describeFailedLoad(problem);
    if (this.chat.chats.isDisconnected) return "Not connected. New messages will appear once the connection is back.";
    return isBusy && !items.length ? "Loading …" : "";
  }
}

/** Return the index of the first value that ``matches``, or the length. All values after it must match too. */
function bisect(values, matches) {
  let low = 0;
  let high = values.length;
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (matches(values[middle])) high = middle;
    else low = middle + 1;
  }
  return low;
}

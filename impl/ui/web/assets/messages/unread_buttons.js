// The buttons below a chat's messages that tell of unread ones above and below the screen, and lead there.

import { formatCount } from "../chat/chat_header.js";
import { h, setChildren } from "../widgets/dom.js";

export class UnreadButtons {
  constructor(chat, list) {
    this.marker = chat.marker;
    this.list = list;
    this.toUnread = h("button", { className: "to-unread", title: "Go to the first unread message", onclick: () => list.showUnread() });
    this.markRead = h("button", { className: "mark-read plain", onclick: () => this.markAllRead() }, "Mark all read");
    this.toEnd = h("button", { className: "to-end", title: "Go to the newest message", onclick: () => list.showEnd() });
    this.element = h("div", { className: "unread-buttons" });
  }

  markAllRead() {
    this.marker.markAllRead();
    this.list.viewChanged();
  }

  /** Unseen messages before the sequence number ``boundary`` are above the screen, and the others below. */
  draw(boundary) {
    const { marker, list } = this;
    const hasAbove = marker.unread > 0 && this.mayHaveUnseenBefore(boundary);
    const below = hasAbove || !list.timeline.hasNewer ? this.countUnseenFrom(boundary) : marker;
    const isLowerBound = hasAbove && list.timeline.hasNewer;
    const count = isLowerBound ? formatCount(below.unread).replace(/\d$/, "$&+") : formatCount(below.unread);
    const mentionsBelow = below.mentions ? `, ${formatCount(below.mentions)} @` : "";
    setLabel(this.toUnread, marker.mentions > below.mentions ? "↑ Unread @" : "↑ Unread");
    setLabel(this.toEnd, below.unread ? `↓ ${count} new${mentionsBelow}` : "↓ Newest");
    this.toEnd.classList.toggle("plain", !below.unread);

    const hadFocus = this.element.contains(document.activeElement);
    setChildren(this.element, [hasAbove && this.toUnread, hasAbove && this.markRead, !list.isAtEnd && this.toEnd].filter(Boolean));
    if (hadFocus && !this.element.contains(document.activeElement)) list.element.focus({ preventScroll: true });
  }

  mayHaveUnseenBefore(boundary) {
    const { items, hasOlder } = this.list.timeline;
    if (hasOlder && this.marker.reach < items[0].seq - 1) return true;
    return items.some((item) => item.seq < boundary && this.marker.isUnseen(item));
  }

  /** Count the unseen messages that this tab knows: those in the window, and those that arrived beyond it. */
  countUnseenFrom(boundary) {
    const { marker } = this;
    const { items } = this.list.timeline;
    const loaded = items.filter((item) => item.seq >= boundary && marker.isUnseen(item));
    const arrived = marker.arrivals.filter(({ seq }) => seq > items.at(-1).seq && !marker.isCleared(seq));
    const unseen = [...loaded, ...arrived];
    return { unread: unseen.length, mentions: unseen.filter((message) => marker.isMention(message)).length };
  }
}

function setLabel(button, label) {
  if (button.textContent !== label) button.textContent = label;
}

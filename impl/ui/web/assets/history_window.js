// A window of older messages that the user has jumped to.
//
// A chat's ``MessageLog`` holds only its end. This window is loaded in separate pages, with edits already applied,
// and grows in both directions until it meets the ``MessageLog``. Reactions may be anywhere after their message, so they
// are complete only once the entries in between have been read.

import { MessageLog } from "./message_log.js";

const PAGE = 60; // messages per request; even, so that pages are contiguous
const MAX_GAP = 5000; // entries between the window and the end that are read for their reactions

export class HistoryWindow extends MessageLog {
  /** ``read(seq, limit)`` must return the messages around ``seq``. */
  constructor(read, page = PAGE) {
    super();
    this.read = read;
    this.page = page;
    this.hasAllReactions = false;
  }

  async begin(seq) {
    this.add(await this.read(seq, this.page));
  }

  async loadOlder() {
    this.add(await this.read(Math.max(this.first - this.page / 2, 1), this.page));
  }

  async loadNewer() {
    this.add(await this.read(this.last + 1 + this.page / 2, this.page));
  }

  isNear(end) {
    return end.first - this.last <= MAX_GAP;
  }

  /** Record the changes in all later entries once, if ``end`` is near. Return whether this call did so. */
  async loadReactions(end, pagesBetween) {
    if (this.hasAllReactions || this.isLoadingReactions || !this.isNear(end)) return false;
    this.isLoadingReactions = true;
    try {
      const gap = [];
      for await (const items of pagesBetween(this.last + 1, end.first - 1)) gap.push(...items);
      for (const item of [...gap, ...end.entries.values()]) this.recordChange(item); // in one step, so that no outdated edit is drawn
      this.hasAllReactions = true;
      return true;
    } finally {
      this.isLoadingReactions = false;
    }
  }

  /** Merge the messages into ``end`` if there is no gap between them. Return whether they are now in it. */
  mergeInto(end) {
    if (this.last + 1 < end.first) return false;
    end.add([...this.entries.values()]);
    return true;
  }
}

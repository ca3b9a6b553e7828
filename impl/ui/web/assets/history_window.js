// A window of older messages that the user has jumped to.
//
// A chat's ``MessageLog`` holds only its end. This window is loaded in separate pages, with edits already applied,
// and grows in both directions until it meets the ``MessageLog``.

import { MessageLog } from "./message_log.js";

const PAGE = 60; // messages per request; even, so that pages are contiguous

export class HistoryWindow extends MessageLog {
  /** ``read(seq, limit)`` must return the messages around ``seq``. */
  constructor(read, page = PAGE) {
    super();
    this.read = read;
    this.page = page;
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

  /** Merge the messages into ``end`` if there is no gap between them. Return whether they are now in it. */
  mergeInto(end) {
    if (this.last + 1 < end.first) return false;
    end.add([...this.entries.values()]);
    return true;
  }
}

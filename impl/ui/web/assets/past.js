// Messages from far back in a chat, to which the user has jumped.
//
// The ``Log`` of a chat holds its end. These messages are read in pages of their own, which have each text as last edited,
// and grow at both ends until nothing is missing between them and the end of the chat.

import { Log } from "./log.js";

const PAGE = 60; // messages that are asked for at once; even, so that one page begins where another has ended

export class Past extends Log {
  /** ``read(seq, limit)`` returns messages around one. */
  constructor(read, page = PAGE) {
    super();
    this.read = read;
    this.page = page;
  }

  async begin(seq) {
    this.add(await this.read(seq, this.page));
  }

  async readBack() {
    this.add(await this.read(Math.max(this.first - this.page / 2, 1), this.page));
  }

  async readOn() {
    this.add(await this.read(this.last + 1 + this.page / 2, this.page));
  }

  /** Add the messages to the end of the chat, if none are missing between. Returns whether they are there now. */
  joins(end) {
    if (this.last + 1 < end.first) return false;
    end.add([...this.entries.values()]);
    return true;
  }
}

// Drops the copies of messages that the user may no longer see. The open chat keeps its own messages current.
//
// A *holder*, such as a list of search results, has a method ``copies`` that returns its copies, or a promise of them.
// A copy is ``{chatId, seq, isCurrent(item), drop(item)}``. ``item`` is the message as it is now; a lost chat has none.
//
// An event drops a copy at once, so that needs no majority. A *check* asks a node about what no event has reported: a gap
// in the events, a deleted chat, or an author's erased texts. A check that fails is left to the next periodic one.

import { isChatLost } from "../cluster/cluster.js";
import { departingUserOf } from "../messages/message_kinds.js";

const CHECK_MS = 300_000; // of all copies; those on screen are checked as often as the open chat
const MAX_SEQS = 250; // per request

export class MessageCopies {
  constructor(chats, signal) {
    this.chats = chats;
    this.signal = signal;
    this.holders = new Set();
    this.changes = 0; // a response may be outdated if this count grew while it was on its way

    const timer = setInterval(() => this.check(), CHECK_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** Take an entry from the event stream. */
  receive(event) {
    const { chat_id: chatId, kind, about, text } = event;
    if (departingUserOf(event) === this.chats.me.user_id) this.dropChat(chatId);
    else if (kind === "leave") this.checkChat(chatId); // an account may have been closed, and its texts erased
    else if (kind === "delete") this.dropOutdated(chatId, [{ seq: about, deleted: true }]);
    else if (kind === "edit") this.dropOutdated(chatId, [{ seq: about, text, edited: true }]);
    if (kind === "delete" || kind === "edit") this.changes += 1;
  }

  async dropChat(chatId) {
    this.changes += 1;
    for (const copy of await this.inChat(chatId)) copy.drop();
  }

  async dropOutdated(chatId, items) {
    const bySeq = new Map(items.map((item) => [item.seq, item]));
    for (const copy of await this.inChat(chatId)) {
      const item = bySeq.get(copy.seq);
      if (item && (item.deleted || !copy.isCurrent(item))) copy.drop(item);
    }
  }

  /** Check a chat that may have changed without an event. */
  async checkChat(chatId) {
    this.changes += 1;
    await this.compareWithNode(chatId, await this.inChat(chatId));
  }

  /** Check all copies of these holders, one chat at a time, because all tabs share the user's rate limit. */
  async check(holders = this.holders) {
    const copies = await copiesOf(holders);
    for (const chatId of new Set(copies.map((copy) => copy.chatId))) {
      await this.compareWithNode(chatId, copies.filter((copy) => copy.chatId === chatId));
    }
  }

  async compareWithNode(chatId, copies) {
    const seqs = [...new Set(copies.map(({ seq }) => seq))];
    try {
      for (let start = 0; start < seqs.length; start += MAX_SEQS) {
        const path = `/v1/chats/${chatId}/timeline?seqs=${seqs.slice(start, start + MAX_SEQS).join(",")}`;
        const { items } = await this.chats.cluster.request("GET", path, { signal: this.signal });
        await this.dropOutdated(chatId, items);
      }
    } catch (error) {
      if (!isChatLost(error)) return;
      this.dropChat(chatId);
      this.chats.stream.refresh();
    }
  }

  async inChat(chatId) {
    return (await copiesOf(this.holders)).filter((copy) => copy.chatId === chatId);
  }
}

async function copiesOf(holders) {
  return (await Promise.all([...holders].map((holder) => holder.copies()))).flat();
}

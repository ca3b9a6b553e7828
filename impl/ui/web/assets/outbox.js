// Messages that no node has acknowledged yet. They survive a reload of the page. They are sent in their order, each under
// a transaction id that never changes: however often a message is sent, it is in the chat once.
//
// Each has an item of its own in the storage of the browser, which all tabs share: so no tab overwrites what another one
// has stored.

import { Refused, newTransaction } from "./group.js";

export class Outbox {
  constructor(group, userId, changed) {
    this.group = group;
    this.key = `telegraft.outbox.${userId}`;
    this.changed = changed; // called with the id of the chat, and the refusal if there was one
    this.waiting = this.stored();
    this.isSending = false;
    this.ended = new AbortController();
    this.send();
  }

  /** Stop sending. What waits stays in the storage, for the next time when the user is logged in. */
  stop() {
    this.ended.abort();
  }

  /** All stored messages, in the order in which they were written. */
  stored() {
    const together = JSON.parse(localStorage.getItem(this.key) ?? "[]"); // earlier releases have one item for all messages
    together.forEach((one, at) => this.store({ ...one, at }));
    localStorage.removeItem(this.key);
    const keys = Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number));
    const own = keys.filter((key) => key.startsWith(`${this.key}.`));
    return own.map((key) => JSON.parse(localStorage.getItem(key))).sort((one, other) => one.at - other.at);
  }

  store(one) {
    localStorage.setItem(`${this.key}.${one.transaction}`, JSON.stringify(one));
  }

  /** ``message``: {text}, or {text, kind, about}. */
  add(chatId, message) {
    const at = Math.max(Date.now(), (this.waiting.at(-1)?.at ?? 0) + 1); // its place in the order, also if the clock is set back
    const one = { chatId, transaction: newTransaction(), message, refusal: null, at };
    this.waiting.push(one);
    this.store(one);
    this.changed(chatId, null);
    this.send();
  }

  of(chatId) {
    return this.waiting.filter((one) => one.chatId === chatId);
  }

  drop(one) {
    this.waiting = this.waiting.filter((other) => other !== one);
    localStorage.removeItem(`${this.key}.${one.transaction}`);
    this.changed(one.chatId, null);
  }

  async send() {
    if (this.isSending) return;
    this.isSending = true;
    try {
      for (let one; (one = this.waiting.find((other) => !other.refusal)); ) await this.deliver(one);
    } catch (error) {
      if (!this.ended.signal.aborted) throw error;
    } finally {
      this.isSending = false;
    }
  }

  async deliver(one) {
    const { chatId, transaction, message } = one;
    const isDeletion = message.kind === "delete";
    const place = isDeletion ? message.about : transaction;
    try {
      await this.group.ask(isDeletion ? "DELETE" : "PUT", `/v1/chats/${chatId}/messages/${place}`, {
        body: isDeletion ? undefined : message,
        transaction,
        patience_ms: Infinity,
        signal: this.ended.signal,
      });
      this.drop(one);
    } catch (error) {
      if (!(error instanceof Refused) || error.status === 401) throw error; // 401: the session has ended, and the message waits for the next one
      one.refusal = error.message;
      this.store(one);
      this.changed(chatId, error);
    }
  }
}

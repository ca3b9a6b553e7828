// Unacknowledged messages, which survive a page reload. They are sent in order, each under a fixed
// transaction id, so retries never create duplicates.
//
// Each is a separate item in localStorage, which all tabs share, so that tabs do not overwrite each
// other's messages.

import { RequestRejected, newTransactionId } from "./cluster.js";

export class Outbox {
  constructor(cluster, userId, changed, stream) {
    this.cluster = cluster;
    this.stream = stream;
    this.key = `telegraft.outbox.${userId}`;
    this.changed = changed; // called with the chat id, and the rejection if any
    this.waiting = this.stored();
    this.isSending = false;
    this.ended = new AbortController();
    this.send();
  }

  /** Stop sending. Pending messages stay in storage until the next login. */
  stop() {
    this.ended.abort();
  }

  /** Return all stored messages in the order they were written. */
  stored() {
    const together = JSON.parse(localStorage.getItem(this.key) ?? "[]"); // earlier releases used one item for all messages
    together.forEach((one, at) => this.store({ ...one, at }));
    localStorage.removeItem(this.key);
    const keys = Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number));
    const own = keys.filter((key) => key.startsWith(`${this.key}.`));
    return own.map((key) => JSON.parse(localStorage.getItem(key))).sort((one, other) => one.at - other.at);
  }

  store(one) {
    localStorage.setItem(`${this.key}.${one.transaction}`, JSON.stringify(one));
  }

  /** Queue a message: {text} or {text, kind, about}. */
  add(chatId, message) {
    const at = Math.max(Date.now(), (this.waiting.at(-1)?.at ?? 0) + 1); // monotonic even if the clock goes back
    const one = { chatId, transaction: newTransactionId(), message, refusal: null, at, epoch: this.stream.epoch };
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
    const { chatId, transaction, message, epoch = "0" } = one;
    const isDeletion = message.kind === "delete";
    const place = isDeletion ? message.about : transaction;
    const request = (...all) => (message.about ? this.stream.requestInEpoch(epoch, ...all) : this.cluster.request(...all));
    try {
      await request(isDeletion ? "DELETE" : "PUT", `/v1/chats/${chatId}/messages/${place}`, {
        body: isDeletion ? undefined : message,
        transaction,
        timeout_ms: Infinity,
        signal: this.ended.signal,
      });
      this.drop(one);
    } catch (error) {
      if (!(error instanceof RequestRejected) || error.status === 401) throw error; // 401: keep the message for the next session
      one.refusal = error.message;
      this.store(one);
      this.changed(chatId, error);
    }
  }
}

// Unacknowledged messages, which survive a page reload. They are sent in order, each under a fixed
// transaction id, so retries never create duplicates.
//
// Each is a separate item in localStorage, which all tabs share, so that tabs do not overwrite each
// other's messages.
//
// A message with files waits until they are uploaded. Only later messages of its chat wait with it.

import { RequestRejected, newTransactionId } from "../cluster/cluster.js";
import { allDraftFiles } from "./drafts.js";
import { sweepFiles } from "../files/file_store.js";
import { isChange } from "../messages/message_kinds.js";
import { Upload, fileKeysOf, isUploadGone } from "../files/upload.js";

const FILE_FAILED = "A file could not be uploaded, so its message was not sent.";

const keyOf = (userId) => `telegraft.outbox.${userId}`;

export const uploadsOf = (one) => one.message.files ?? [];
export const isUploading = (one) => uploadsOf(one).some((upload) => !upload.isComplete);

// Up to version 0.10.0, the key of a photo that may still have its location was stored as ``hiddenKey``.
const withKey = (_, value) => (value?.hiddenKey ? { ...value, key: value.hiddenKey, hiddenKey: undefined } : value);

function storedUnder(prefix) {
  const keys = Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number));
  return keys.filter((key) => key.startsWith(`${prefix}.`)).map((key) => JSON.parse(localStorage.getItem(key), withKey));
}

/** Delete from the browser a user's files of at least this age, unless they are in a draft or the outbox. */
export function sweepDraftFiles(userId, age_ms) {
  const kept = [...allDraftFiles(userId), ...storedUnder(keyOf(userId)).flatMap(uploadsOf)].flatMap(fileKeysOf);
  return sweepFiles(userId, kept, age_ms);
}

function bodyOf(message) {
  if (!message.files) return message;
  return { ...message, text: message.text || undefined, files: message.files.map(({ state }) => state.fileId) };
}

export class Outbox {
  constructor(cluster, userId, changed, stream) {
    this.cluster = cluster;
    this.stream = stream;
    this.key = keyOf(userId);
    this.changed = changed; // called with the chat id, and the rejection if any
    this.waiting = this.stored();
    this.unstored = new Set();
    this.isSending = false;
    this.ended = new AbortController();
    for (const one of this.waiting) {
      one.message.files &&= one.message.files.map((state) => new Upload(cluster, one.chatId, state, this.ended.signal));
      this.adoptUploads(one);
    }
    this.send();
  }

  /** Stop sending. Pending messages stay in storage until the next login. */
  stop() {
    this.ended.abort();
  }

  /** Return all stored messages in the order they were written. */
  stored() {
    const together = JSON.parse(localStorage.getItem(this.key) ?? "[]"); // earlier releases used one item for all messages
    together.forEach((one, at) => this.write({ ...one, at }));
    localStorage.removeItem(this.key);
    return storedUnder(this.key).sort((one, other) => one.at - other.at);
  }

  store(one) {
    try {
      this.write(one);
      this.unstored.delete(one);
    } catch {
      this.unstored.add(one); // the storage is full, which must not keep it from being sent
    }
  }

  write(one) {
    localStorage.setItem(`${this.key}.${one.transaction}`, JSON.stringify(one));
  }

  /** Whether another tab has sent or discarded a message with files. Repeating its uploads would revive it. */
  isSettledElsewhere(one) {
    return Boolean(one.message.files) && !this.unstored.has(one) && !localStorage.getItem(`${this.key}.${one.transaction}`);
  }

  /** Queue a message: {text} or {text, kind, about}, and optionally ``files``, a list of uploads. */
  add(chatId, message) {
    const at = Math.max(Date.now(), (this.waiting.at(-1)?.at ?? 0) + 1); // monotonic even if the clock goes back
    const one = { chatId, transaction: newTransactionId(), message, refusal: null, at, epoch: this.stream.epoch };
    this.waiting.push(one);
    this.adoptUploads(one);
    this.store(one);
    this.changed(chatId, null);
    this.send();
  }

  of(chatId) {
    return this.waiting.filter((one) => one.chatId === chatId);
  }

  /** Count the unsent messages, also those that another tab has queued since this one was loaded. */
  countInAllTabs() {
    return new Set([...storedUnder(this.key), ...this.unstored].map((one) => one.transaction)).size;
  }

  adoptUploads(one) {
    for (const upload of uploadsOf(one)) upload.changed = () => this.uploadChanged(one, upload);
  }

  uploadChanged(one, upload) {
    if (this.isSettledElsewhere(one)) return this.drop(one);
    if (upload.state.problem && !one.refusal) this.refuse(one, new Error(FILE_FAILED));
    else this.store(one);
    if (upload.isComplete) this.changed(one.chatId, null);
    this.send();
  }

  refuse(one, error) {
    one.refusal = error.message;
    this.store(one);
    this.changed(one.chatId, error);
  }

  retry(one) {
    if (this.isSettledElsewhere(one)) return this.drop(one);
    one.refusal = null;
    for (const upload of uploadsOf(one)) upload.retry();
    this.store(one);
    this.changed(one.chatId, null);
    this.send();
  }

  discard(one) {
    this.drop(one);
    for (const upload of uploadsOf(one)) upload.cancel();
  }

  drop(one) {
    this.withdraw(one);
    for (const upload of uploadsOf(one)) upload.release();
  }

  /** Remove a message, and leave its uploads to the caller. */
  withdraw(one) {
    this.waiting = this.waiting.filter((other) => other !== one);
    this.unstored.delete(one);
    localStorage.removeItem(`${this.key}.${one.transaction}`);
    this.changed(one.chatId, null);
    this.send();
  }

  /** Return the first message that can be sent now. */
  next() {
    const held = new Set(); // chat ids
    for (const one of this.waiting) {
      if (one.refusal) continue;
      if (isUploading(one)) held.add(one.chatId);
      else if (!held.has(one.chatId) || isChange(one.message)) return one;
    }
    return null;
  }

  async send() {
    if (this.isSending) return;
    this.isSending = true;
    try {
      for (let one = this.next(); one; one = this.next()) await this.deliver(one);
    } catch (error) {
      if (!this.ended.signal.aborted) throw error;
    } finally {
      this.isSending = false;
    }
  }

  async deliver(one) {
    const { chatId, message, epoch = "0", rejections } = one;
    const transaction = rejections ? `${one.transaction}-${rejections}` : one.transaction; // a rejection is final for its id
    const isDeletion = message.kind === "delete";
    const place = isDeletion ? `messages-by-seq/${message.about}` : `messages/${transaction}`;
    const request = (...all) => (message.about ? this.stream.requestInEpoch(epoch, ...all) : this.cluster.request(...all));
    try {
      await request(isDeletion ? "DELETE" : "PUT", `/v1/chats/${chatId}/${place}`, {
        body: isDeletion ? undefined : bodyOf(message),
        transaction,
        timeout_ms: Infinity,
        signal: this.ended.signal,
      });
      this.drop(one);
    } catch (error) {
      if (!(error instanceof RequestRejected) || error.status === 401) throw error; // 401: keep the message for the next session
      this.handleRejection(one, error);
    }
  }

  handleRejection(one, error) {
    if (this.isSettledElsewhere(one)) return this.drop(one);
    one.rejections = (one.rejections ?? 0) + 1;
    if (!isUploadGone(error)) return this.refuse(one, error);
    for (const upload of uploadsOf(one)) upload.repeat(error);
    this.changed(one.chatId, null);
  }
}

// The unacknowledged messages of all tabs, as one queue that survives a reload.
//
// Any tab may send, and needs no lock, which a frozen tab could hold forever and plain HTTP does not offer. A tab sends
// only the oldest message, under its stored transaction id. So tabs that send at once repeat the same request, which has
// one effect, and no message overtakes another. To save requests, a tab first leaves another's messages to that tab.
//
// A message with files waits until they are uploaded. Only later messages of its chat wait with it.
//
// A message is *stuck* once the nodes have answered it with several internal errors. It is still retried, but can be discarded.

import { RequestRejected, newTransactionId } from "../cluster/cluster.js";
import { isChange } from "../messages/message_kinds.js";
import { kindOf } from "../cluster/problems.js";
import { OutboxStore, uploadsOf } from "./outbox_store.js";
import { Upload, isUploadGone } from "../files/upload.js";

const TAKEOVER_MS = 2000; // without progress in the other tabs, which may be closed or frozen
const UPLOAD_TAKEOVER_MS = 20_000; // longer than a run of chunks takes
const STUCK_AFTER_ERRORS = 3; // another node may succeed where one has failed
const FILE_FAILED = "A file could not be uploaded, so its message was not sent.";

export const isUploading = (one) => uploadsOf(one).some((upload) => !upload.isComplete);

/** Return the transaction id under which a message is sent now. A rejection is final for its id. */
export const txnIdOf = ({ transaction, rejections }) => (rejections ? `${transaction}-${rejections}` : transaction);

function bodyOf(message) {
  if (!message.files) return message;
  return { ...message, text: message.text || undefined, files: message.files.map(({ state }) => state.fileId) };
}

export class Outbox {
  /** ``changed`` is called with a chat's id, and the rejection if any. ``posted`` is called with a message and its number. */
  constructor(cluster, userId, { changed, posted }, stream) {
    this.cluster = cluster;
    this.stream = stream;
    this.changed = changed;
    this.posted = posted;
    this.storage = new OutboxStore(userId);
    this.unstored = new Set();
    this.isSending = false;
    this.delivery = null; // the last request: {txnId, canceled, internalErrors}
    this.takeoverTimer = null;
    this.ended = new AbortController();
    this.waiting = this.storage.read().map((stored) => this.revive(stored));
    this.storage.watch({ changed: () => this.followOtherTabs(), posted: (receipt) => this.acknowledge(receipt) }, this.ended.signal);
  }

  /** Stop sending. Pending messages stay in storage until the next login. */
  stop() {
    this.ended.abort();
    clearTimeout(this.takeoverTimer);
  }

  of(chatId) {
    return this.waiting.filter((one) => one.chatId === chatId);
  }

  /** Return the unsent messages, also those that this tab has not been told of yet. */
  inAllTabs() {
    return this.storage.read([...this.unstored]);
  }

  isStuck(one) {
    return this.delivery?.txnId === txnIdOf(one) && this.delivery.internalErrors >= STUCK_AFTER_ERRORS;
  }

  // --- Other tabs ---

  followOtherTabs() {
    this.sync();
    clearTimeout(this.takeoverTimer);
    this.takeoverTimer = setTimeout(() => this.takeOver(), this.waiting.some(isUploading) ? UPLOAD_TAKEOVER_MS : TAKEOVER_MS);
  }

  /** Continue what an earlier page or another tab has left. */
  takeOver() {
    for (const upload of this.waiting.flatMap(uploadsOf)) upload.takeOver();
    this.send();
  }

  /** Bring this tab's copy of the queue up to date. */
  sync() {
    const before = new Map(this.waiting.map((one) => [one.transaction, one]));
    const looks = new Map(this.waiting.map((one) => [one, JSON.stringify(one)]));
    this.waiting = this.inAllTabs().map((stored) => {
      const known = before.get(stored.transaction);
      return known ? this.update(known, stored) : this.revive(stored);
    });

    const gone = [...before.values()].filter((one) => !this.waiting.includes(one));
    for (const upload of gone.flatMap(uploadsOf)) upload.stop(); // its bytes may belong to a draft now
    if (!this.waiting.some((one) => txnIdOf(one) === this.delivery?.txnId)) this.delivery?.canceled.abort();

    const altered = this.waiting.filter((one) => JSON.stringify(one) !== looks.get(one));
    for (const chatId of new Set([...gone, ...altered].map((one) => one.chatId))) this.changed(chatId, null);
  }

  revive(one) {
    one.message.files &&= one.message.files.map((state) => new Upload(this.cluster, one.chatId, state, this.ended.signal, { isMirror: true }));
    this.adoptUploads(one);
    return one;
  }

  /** Take over a message's stored state, unless this tab is uploading for it and will store its own. */
  update(one, stored) {
    if (this.unstored.has(one) || uploadsOf(one).some((upload) => upload.isRunning)) return one;
    one.refusal = stored.refusal;
    one.rejections = stored.rejections;
    uploadsOf(one).forEach((upload, at) => upload.mirror(stored.message.files[at]));
    return one;
  }

  /** Store a message's new state, unless another tab has sent or discarded it, and this would revive it. */
  save(one) {
    if (!this.unstored.has(one) && !this.storage.has(one)) return;
    try {
      this.storage.write(one);
      this.unstored.delete(one);
    } catch {
      this.unstored.add(one); // the storage is full, which must not keep it from being sent
    }
  }

  // --- Changes ---

  /**
   * Queue a message: {text} or {text, kind, about}, and optionally ``files``, a list of uploads. ``display`` tells how to
   * show a pending change (see pending.js).
   */
  add(chatId, message, display) {
    this.sync();
    const at = Math.max(Date.now(), (this.waiting.at(-1)?.at ?? 0) + 1); // monotonic even if the clock goes back
    const one = { chatId, transaction: newTransactionId(), message, display, refusal: null, at, epoch: this.stream.epoch };
    this.waiting.push(one);
    this.unstored.add(one);
    this.adoptUploads(one);
    this.save(one);
    this.changed(chatId, null);
    this.send();
  }

  adoptUploads(one) {
    for (const upload of uploadsOf(one)) upload.changed = () => this.uploadChanged(one, upload);
  }

  uploadChanged(one, upload) {
    if (upload.state.problem && !one.refusal) this.refuse(one, new Error(FILE_FAILED));
    else this.save(one);
    if (upload.isComplete) this.changed(one.chatId, null);
    this.send();
  }

  refuse(one, error) {
    one.refusal = error.message;
    this.save(one);
    this.changed(one.chatId, error);
  }

  retry(one) {
    one.refusal = null;
    this.save(one);
    for (const upload of uploadsOf(one)) upload.retry();
    this.changed(one.chatId, null);
    this.takeOver();
  }

  /** Take the news that a transaction was posted, from its response, its event or another tab. */
  acknowledge({ txn_id, seq }) {
    const one = this.waiting.find((other) => txnIdOf(other) === txn_id);
    if (!one) return;
    if (this.storage.has(one)) this.storage.announce({ txn_id, seq });
    this.posted(one, seq);
    this.drop(one);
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
    this.storage.remove(one);
    this.changed(one.chatId, null);
    this.send();
  }

  // --- Sending ---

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
    this.sync();
    if (this.isSending) return;
    this.isSending = true;
    try {
      for (let one = this.next(); one && !this.ended.signal.aborted; one = this.next()) {
        await this.deliver(one);
        this.sync();
      }
    } finally {
      this.isSending = false;
    }
  }

  async deliver(one) {
    const { chatId, message, epoch = "0" } = one;
    const txnId = txnIdOf(one);
    this.delivery = { txnId, canceled: new AbortController(), internalErrors: 0 };
    const signal = AbortSignal.any([this.ended.signal, this.delivery.canceled.signal]);
    const isDeletion = message.kind === "delete";
    const place = isDeletion ? `messages-by-seq/${message.about}` : `messages/${txnId}`;
    const request = (...all) => (message.about ? this.stream.requestInEpoch(epoch, ...all) : this.cluster.request(...all));
    try {
      const { seq } = await request(isDeletion ? "DELETE" : "PUT", `/v1/chats/${chatId}/${place}`, {
        body: isDeletion ? undefined : bodyOf(message),
        transaction: txnId,
        timeout_ms: Infinity,
        signal,
        onRetry: (problem) => this.noteProblem(one, problem),
        onFailure: () => this.sync(),
      });
      this.acknowledge({ txn_id: txnId, seq });
    } catch (error) {
      this.sync();
      if (signal.aborted) return; // the session has ended, or the outcome is known already
      if (!(error instanceof RequestRejected) || error.status === 401) throw error; // 401: keep the message for the next session
      this.handleRejection(one, error);
    }
  }

  noteProblem(one, problem) {
    if (kindOf(problem) !== "internal-error") return;
    this.delivery.internalErrors += 1;
    if (this.delivery.internalErrors === STUCK_AFTER_ERRORS) this.changed(one.chatId, null);
  }

  handleRejection(one, error) {
    one.rejections = (one.rejections ?? 0) + 1;
    if (!isUploadGone(error)) return this.refuse(one, error);
    for (const upload of uploadsOf(one)) upload.repeat(error);
    this.changed(one.chatId, null);
  }
}

// A file on its way to the cluster, from the moment it is attached until its message is acknowledged.
//
// Its owner, a draft or the outbox, stores it as JSON after each change, so it continues after a reload. Every request can
// be repeated, on any node and by any tab.
//
// A browser has few connections, so a request carries a run of consecutive chunks, which the node commits concurrently. Each
// run gets the size that the link has just carried in RUN_MS. After a failure, the upload goes on from a single chunk.
//
// No byte of a file leaves while it ``isUnchecked``. A photo is then replaced by a smaller copy, and remains its ``alternative``.

import { RequestRejected, newTransactionId } from "../cluster/cluster.js";
import { formatSize } from "../widgets/dom.js";
import { deleteFile, holdFile, loadFile, newFileKey, ownerOf, saveFile } from "./file_store.js";
import { CannotShrink, shrinkPhoto } from "./photo.js";
import { UploadCard } from "./upload_card.js";

const CHUNK_TIMEOUT_MS = 15_000; // per attempt; the link may be slow, and the leader paces chunks
const RUN_MS = 2000; // many round trips, but little to repeat
const MAX_RUN_MS = 8000;
const RUN_LATENCIES = 4; // far away, one chunk may take most of RUN_MS, and runs would never grow
const MAX_RUN_BYTES = 2 * 2 ** 20;
const MAX_GROWTH = 8; // from one run to the next; a short one may have fit into a burst
const MAX_EARLY_COPY_BYTES = 32 * 2 ** 20; // a larger file is copied only once the cluster has accepted its size
const SHORT_RUNS = 8; // after a first failure, which may have been an outage; ever more after further ones
const MAX_REPEATS = 3;
const NOT_BEGUN = { fileId: null, chunkBytes: 0, sentBytes: 0, problem: null };

const UNREADABLE = "This file cannot be read, or has just changed. Remove it and attach it again.";
const LOST = "The browser did not keep this file. Remove it and attach it again.";
const NOT_SHRUNK = "This browser cannot shrink this photo or remove its location. Send the original, or attach it as a JPEG.";
const LARGE_ORIGINAL = "The original is too large. Clear the checkbox to send the smaller copy.";
const ALREADY_SENT = "This file was already sent. Try again only if you want to send it twice.";
const FILES_OFF = "Files are turned off on this server. Send a link, or ask an administrator to turn them on.";

/** The upload cannot continue. The message is meant for the user. */
class UploadFailed extends Error {}

/** A run was not stored, but a shorter one may be. */
class RunFailed extends Error {}

/** Whether the cluster has dropped an upload, or a part of it: it expired, was removed, or is missing from a backup. */
export function isUploadGone(error) {
  return error.kind === "no-such-file" || error.kind === "incomplete-file";
}

/** Return the state of a new upload. ``isTyped`` marks a text from the input field. */
export function newUploadState(userId, file, isTyped) {
  const key = newFileKey(userId);
  holdFile(key, file);
  return { id: key, key, name: file.name || "file", size: file.size, isTyped, isUnchecked: !isTyped, round: 0, ...NOT_BEGUN };
}

/** Return the state of a new upload of a photo's other version: the original, or the smaller copy. */
export function alternativeStateOf({ key, name, size, isUnchecked, isOriginal, alternative, round }) {
  return { id: newTransactionId(), ...alternative, alternative: { key, name, size, isUnchecked }, isOriginal: !isOriginal, round: round + 1, ...NOT_BEGUN };
}

export const fileKeysOf = ({ key, alternative }) => (alternative ? [key, alternative.key] : [key]);

export class Upload {
  /** ``signal`` stops the upload, but keeps it for the next view. A mirror only shows what another tab is uploading. */
  constructor(cluster, chatId, state, signal, { isMirror = false } = {}) {
    this.cluster = cluster;
    this.path = `/v1/chats/${chatId}/files`;
    this.state = { id: state.key, ...state }; // version 0.6.0 stored no id
    this.isMirror = isMirror;
    this.changed = null; // set by the owner
    this.ended = new AbortController();
    this.signal = AbortSignal.any([signal, this.ended.signal]);
    this.blob = null;
    this.repeats = 0;
    this.runBytes = 0; // a run has at least one chunk
    this.maxRunBytes = MAX_RUN_BYTES;
    this.shortestRunMs = Infinity;
    this.failedRuns = 0;
    this.shortRunsLeft = Infinity;
    this.isStalled = false;
    this.card = new UploadCard(this);
    if (!state.problem && !isMirror) this.run();
  }

  toJSON() {
    return this.state;
  }

  get isComplete() {
    const { fileId, sentBytes, size, problem } = this.state;
    return Boolean(fileId) && sentBytes === size && !problem;
  }

  get isRunning() {
    return !this.isMirror && !this.isComplete && !this.state.problem;
  }

  /** Show another tab's progress. */
  mirror(state) {
    this.isMirror = true;
    if (state.key !== this.state.key) this.blob = null;
    this.state = { id: state.key, ...state };
    this.card.draw();
    if (this.isComplete) this.read(); // for its thumbnail
  }

  /** Continue in this tab. */
  takeOver() {
    if (!this.isMirror) return;
    this.isMirror = false;
    if (!this.state.problem) this.run();
  }

  /** Continue after a problem. */
  retry() {
    if (!this.state.problem) return;
    this.isMirror = false;
    this.repeats = 0;
    this.update({ problem: null, round: this.state.round + 1 }); // the same transaction id would get the same rejection
    this.run();
  }

  /** Start over, because of an error for which ``isUploadGone`` holds. */
  async repeat(error) {
    const canceled = this.cancel(); // of a message's files, only one may be gone
    this.isMirror = false;
    this.repeats += 1;
    this.update({ round: this.state.round + 1, fileId: null, sentBytes: 0 });

    // The acknowledgment may have been lost so long ago that the cluster has forgotten the transaction.
    const refusal = await canceled;
    if (refusal?.kind === "not-allowed") this.update({ problem: ALREADY_SENT });
    else if (this.repeats > MAX_REPEATS) this.update({ problem: error.message });
    else await this.run();
  }

  /** End this upload, and leave its bytes to another. */
  stop() {
    this.ended.abort();
  }

  /** Free what the browser holds. */
  release() {
    this.stop();
    for (const key of fileKeysOf(this.state)) deleteFile(key);
  }

  /** Free the space in the cluster. If that fails, return the error; the upload then expires. */
  async cancel() {
    const { cluster, path } = this;
    const { fileId } = this.state;
    if (!fileId) return null;
    return cluster.transfers.run("up", () => cluster.request("DELETE", `${path}/${fileId}`)).then(() => null, (error) => error);
  }

  /** Return the bytes, or null if they are lost. */
  async read() {
    if (this.blob) return this.blob;
    this.blob = await saveFile(this.state.key).catch(() => Promise.reject(new UploadFailed(UNREADABLE)));
    if (this.blob && !this.state.isUnchecked) this.card.showThumbnail(this.blob);
    return this.blob;
  }

  async checkForPhoto() {
    const { key, name, size } = this.state;
    const file = this.blob ?? (await loadFile(key));
    if (!file) throw new UploadFailed(LOST);

    const alternative = { key, name, size };
    const copy = await shrinkPhoto(file, name).catch((error) => {
      if (!(error instanceof CannotShrink)) throw error;
      this.update({ alternative });
      throw new UploadFailed(NOT_SHRUNK);
    });
    if (!copy) {
      if (this.blob) this.card.showThumbnail(this.blob);
      return this.update({ isUnchecked: false });
    }

    await this.read(); // stores a large original too
    if (this.signal.aborted) return;
    const copyKey = newFileKey(ownerOf(key)); // another tab's copy may have other bytes
    holdFile(copyKey, copy.blob);
    this.blob = null;
    this.update({ key: copyKey, name: copy.name, size: copy.blob.size, isUnchecked: false, alternative });
    await this.read();
  }

  // --- Transfer ---

  async run() {
    const { state, isComplete } = this;
    try {
      if (state.size <= MAX_EARLY_COPY_BYTES) await this.read();
      if (isComplete) return; // it was read only for its thumbnail
      if (state.isUnchecked) await this.checkForPhoto();
      if (this.signal.aborted) return;
      if (!state.fileId) await this.begin();
      while (state.sentBytes < state.size) await this.sendChunks();
    } catch (error) {
      if (this.signal.aborted) return;
      if (error.status === 401) throw error; // leads to the login form, and continues after it
      if (error.kind === "file-too-large" && !this.blob && !state.isTyped) deleteFile(state.key); // never copied, and not worth a warning before a reload
      if (isUploadGone(error)) this.repeat(error);
      else this.update({ problem: await this.describe(error) });
    }
  }

  async begin() {
    const { key, name, size, round } = this.state;
    const transaction = `${key.split(".").at(-1)}-${round}`;
    const begun = await this.request("POST", "", { body: { name, size }, transaction });
    this.update({ fileId: begun.file_id, chunkBytes: begun.chunk_bytes });
  }

  async sendChunks() {
    const { fileId, chunkBytes, sentBytes, size } = this.state;
    const blob = await this.read();
    if (!blob) throw new UploadFailed(LOST);

    const chunks = Math.max(Math.floor(this.runBytes / chunkBytes), 1);
    const end = Math.min(sentBytes + chunks * chunkBytes, size);
    // Given a blob, fetch would report a failed read as a network error, which is retried without end.
    const bytes = await blob.slice(sentBytes, end).arrayBuffer();
    const isRun = end - sentBytes > chunkBytes;
    const began = performance.now();
    try {
      await this.request("PUT", `/${fileId}/chunks/${sentBytes / chunkBytes}`, { bytes, isRun, attempt_ms: CHUNK_TIMEOUT_MS });
    } catch (error) {
      const isTooLarge = isRun && error.status === 413;
      if (!isTooLarge && !(error instanceof RunFailed)) throw error;
      this.maxRunBytes = (end - sentBytes) / 2; // a proxy may have any limit
      this.failedRuns += 1;
      this.shortRunsLeft = SHORT_RUNS ** this.failedRuns;
      this.runBytes = 0;
      return;
    }

    this.shortRunsLeft -= 1;
    if (!this.shortRunsLeft) this.maxRunBytes = MAX_RUN_BYTES;

    const takenMs = performance.now() - began;
    this.shortestRunMs = Math.min(this.shortestRunMs, takenMs);
    const targetMs = Math.min(Math.max(RUN_LATENCIES * this.shortestRunMs, RUN_MS), MAX_RUN_MS);
    const growth = Math.min(targetMs / takenMs, MAX_GROWTH);
    this.runBytes = Math.min(growth * (end - sentBytes), this.maxRunBytes);
    this.update({ sentBytes: end });
  }

  /** Make a request, for however long the cluster is unavailable. */
  request(method, path, { isRun = false, ...options }) {
    const { cluster, signal } = this;
    const onFailure = (_reason, attempt) => {
      if (isRun) throw new RunFailed();
      this.isStalled = attempt > cluster.urls.length;
      this.card.draw();
    };
    const send = (interrupted) =>
      cluster.request(method, this.path + path, { ...options, timeout_ms: Infinity, signal: AbortSignal.any([signal, interrupted]), onFailure });
    return cluster.transfers.run("up", send);
  }

  async describe(error) {
    if (error.kind === "file-too-large" && this.state.isOriginal && !this.state.alternative.isUnchecked) return LARGE_ORIGINAL;
    if (error instanceof UploadFailed) return error.message;
    if (!(error instanceof RequestRejected)) return UNREADABLE;
    if (error.kind !== "file-too-large" && error.kind !== "file-quota-full") return error.message;

    const usage = await this.cluster.request("GET", "/v1/files/usage", { signal: this.signal }).catch(() => null);
    if (usage?.quota_bytes === 0) return FILES_OFF;
    if (usage && error.kind === "file-too-large") return `${error.message} The limit is ${formatSize(usage.max_file_bytes)}.`;
    return error.message;
  }

  update(changes) {
    Object.assign(this.state, changes);
    this.isStalled = false;
    this.card.draw();
    if (!this.signal.aborted) this.changed();
  }
}

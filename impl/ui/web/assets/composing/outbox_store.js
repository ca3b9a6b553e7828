// The stored form of the outbox. Each message is a separate item in localStorage, so tabs do not overwrite each other's.

import { allDraftFiles } from "./drafts.js";
import { sweepFiles } from "../files/file_store.js";
import { fileKeysOf } from "../files/upload.js";

export const uploadsOf = (one) => one.message.files ?? [];

// Up to version 0.10.0, the key of a photo that may still have its location was stored as ``hiddenKey``.
const withKey = (_, value) => (value?.hiddenKey ? { ...value, key: value.hiddenKey, hiddenKey: undefined } : value);
const byAge = (one, other) => one.at - other.at || one.transaction.localeCompare(other.transaction);

/** Delete from the browser a user's files of at least this age, unless they are in a draft or the outbox. */
export function sweepDraftFiles(userId, age_ms) {
  const kept = [...allDraftFiles(userId), ...new OutboxStore(userId).read().flatMap(uploadsOf)].flatMap(fileKeysOf);
  return sweepFiles(userId, kept, age_ms);
}

export class OutboxStore {
  constructor(userId) {
    this.prefix = `telegraft.outbox.${userId}.`;
    this.receiptKey = `telegraft.posted.${userId}`;
    this.split(`telegraft.outbox.${userId}`);
  }

  /** Earlier releases used one item for all messages. */
  split(key) {
    JSON.parse(localStorage.getItem(key) ?? "[]").forEach((one, at) => this.write({ ...one, at }));
    localStorage.removeItem(key);
  }

  /** Return the stored messages together with ``others``, in the order they were written. */
  read(others = []) {
    const keys = Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number));
    const stored = keys.filter((key) => key?.startsWith(this.prefix)).map((key) => JSON.parse(localStorage.getItem(key), withKey));
    const byTransaction = new Map([...stored.filter(Boolean), ...others].map((one) => [one.transaction, one]));
    return [...byTransaction.values()].sort(byAge);
  }

  has(one) {
    return localStorage.getItem(this.prefix + one.transaction) !== null;
  }

  /** Throws if the storage is full. */
  write(one) {
    localStorage.setItem(this.prefix + one.transaction, JSON.stringify(one));
  }

  remove(one) {
    localStorage.removeItem(this.prefix + one.transaction);
  }

  clear() {
    for (const one of this.read()) this.remove(one);
  }

  /** Tell the other tabs that a message was posted, {txn_id, seq}. Its removal alone could mean that it was discarded. */
  announce(receipt) {
    try {
      localStorage.setItem(this.receiptKey, JSON.stringify(receipt)); // only for its event
      localStorage.removeItem(this.receiptKey);
    } catch {
      // The storage is full. The other tabs still get the message from a node.
    }
  }

  /** Call ``changed`` when another tab may have written, and ``posted`` with what it announces. */
  watch({ changed, posted }, signal) {
    const onStorage = ({ key, newValue }) => {
      if (key === this.receiptKey && newValue) posted(JSON.parse(newValue));
      else if (key?.startsWith(this.prefix)) changed();
    };
    addEventListener("storage", onStorage, { signal });

    // A suspended tab misses events.
    addEventListener("pageshow", changed, { signal });
    addEventListener("focus", changed, { signal });
    document.addEventListener("resume", changed, { signal });
  }
}

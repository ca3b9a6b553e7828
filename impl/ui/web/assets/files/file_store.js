// The bytes of unsent files, kept in IndexedDB so that they survive a reload. If the browser refuses to store them,
// they last as long as the page.

import { newTransactionId } from "../cluster/cluster.js";

const DATABASE = "telegraft.files";
const STORE = "files";

const unsaved = new Map(); // blobs by key

export const newFileKey = (userId) => `${userId}.${Date.now()}.${newTransactionId()}`;
export const ownerOf = (key) => key.split(".")[0];
export const hasUnsavedFiles = () => unsaved.size > 0;

/** Return the result of the request that ``action`` makes, once it has committed; null if the storage fails. */
function transact(mode, action) {
  const opened = new Promise((resolve, reject) => {
    const request = indexedDB.open(DATABASE);
    request.onupgradeneeded = () => request.result.createObjectStore(STORE);
    request.onsuccess = () => resolve(request.result);
    request.onerror = reject;
  });
  const commit = (database) =>
    new Promise((resolve, reject) => {
      const transaction = database.transaction(STORE, mode);
      const request = action(transaction.objectStore(STORE));
      transaction.oncomplete = () => resolve(request.result);
      transaction.onabort = reject;
      database.close(); // after the transaction
    });
  return opened.then(commit).catch(() => null);
}

/** Keep a file until the page closes. */
export function holdFile(key, blob) {
  unsaved.set(key, blob);
}

/** Store a held file, and return a copy that is unaffected by changes on disk. Throws if the file cannot be read. */
export async function saveFile(key) {
  if (!unsaved.has(key)) return loadFile(key);
  const copy = await new Response(unsaved.get(key).stream()).blob();
  if (!unsaved.has(key)) return copy; // deleted meanwhile
  unsaved.set(key, copy);
  transact("readwrite", (store) => store.put(copy, key)).then((isStored) => isStored && unsaved.delete(key));
  return copy;
}

export async function loadFile(key) {
  return unsaved.get(key) ?? transact("readonly", (store) => store.get(key));
}

export function deleteFile(key) {
  unsaved.delete(key);
  return transact("readwrite", (store) => store.delete(key));
}

/** Delete a user's files of at least this age, except for the keys in ``kept``. */
export async function sweepFiles(userId, kept, age_ms) {
  const stored = await transact("readonly", (store) => store.getAllKeys());
  const isLeftOver = (key) => {
    const [owner, added_ms] = key.split(".");
    return owner === userId && !kept.includes(key) && Date.now() - added_ms >= age_ms;
  };
  await Promise.all([...unsaved.keys(), ...(stored ?? [])].filter(isLeftOver).map(deleteFile));
}

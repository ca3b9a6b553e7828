// Fetches and saves exports and files. A download that was cut off is retried on the next node, and never saved in part.

import { NoResponse, RequestRejected, sleep } from "../cluster/cluster.js";

const IDLE_TIMEOUT_MS = 15_000;
const RETRY_DELAY_MS = 1000;
const MAX_ATTEMPTS = 10;
const LAST_LINE_MAX_BYTES = 1024;
const KEEP_URL_MS = 60_000; // the browser needs it until it has begun to save
const INERT_TYPE = "application/octet-stream"; // a blob URL has this page's origin, and must never open as a page

/** Hand a blob to the browser's downloads. ``signal`` revokes its URL early. */
export function saveBlob(blob, filename, signal) {
  const url = URL.createObjectURL(blob.slice(0, blob.size, INERT_TYPE));
  Object.assign(document.createElement("a"), { href: url, download: filename }).click();
  const revoke = () => URL.revokeObjectURL(url);
  setTimeout(revoke, KEEP_URL_MS);
  signal.addEventListener("abort", revoke);
}

export async function downloadExport(cluster, path, filename) {
  const { signal } = cluster.session;
  const attempt = async (stopped) => {
    const pieces = [];
    for await (const piece of piecesOf(cluster, path, 0, stopped)) pieces.push(piece);
    const file = new Blob(pieces);
    return (await isComplete(file)) && file;
  };
  saveBlob(await withFailover(cluster, "export", attempt, { signal, isUrgent: true }), filename, signal);
}

/** Return a file of ``size`` bytes, or a part of that size if ``start`` is given. After a failure, only the rest is fetched. */
export function fetchFile(cluster, path, size, { start, signal, onProgress, isUrgent }) {
  const last = start === undefined ? "" : start + size - 1;
  const pieces = [];
  let received = 0;
  const attempt = async (stopped) => {
    for await (const piece of piecesOf(cluster, path, (start ?? 0) + received, stopped, last)) {
      pieces.push(new Blob([piece])); // which the browser can move to disk
      received += piece.length;
      onProgress?.(received);
      if (received > size) break;
    }
    return received >= size && new Blob(pieces).slice(0, size);
  };
  return withFailover(cluster, "download", attempt, { signal, isUrgent, keptBytes: () => received });
}

/** Call ``attempt(signal)``, as a transfer, until it returns a blob. One that raises ``keptBytes()`` renews the attempts. */
async function withFailover(cluster, noun, attempt, { signal, isUrgent, keptBytes = () => 0 }) {
  for (let count = 0; count < MAX_ATTEMPTS; count++) {
    const { url } = cluster;
    const before = keptBytes();
    try {
      const blob = await cluster.transfers.run("down", (interrupted) => attempt(AbortSignal.any([signal, interrupted])), { isUrgent });
      if (blob) return blob;
    } catch (error) {
      const mayBeOldNode = error.kind === "not-found" && count < cluster.urls.length - 1;
      if ((error instanceof RequestRejected && !mayBeOldNode) || signal.aborted) throw error;
    }
    if (keptBytes() > before) count = 0;
    if (cluster.url === url) cluster.next();
    await sleep(RETRY_DELAY_MS);
  }
  throw new NoResponse(`The ${noun} was interrupted, and nothing was saved. Try again later.`);
}

/** Yield a response's body from byte ``offset`` on. It may go on beyond byte ``last``. */
async function* piecesOf(cluster, path, offset, signal, last = "") {
  const ended = new AbortController();
  let timer = setTimeout(() => ended.abort(), IDLE_TIMEOUT_MS);
  try {
    const isPart = offset > 0 || last !== "";
    const headers = cluster.headers(isPart && { Range: `bytes=${offset}-${last}` });
    const response = await fetch(cluster.url + path, { headers, credentials: "omit", signal: AbortSignal.any([signal, ended.signal]) });
    if (response.status >= 400 && response.status < 500 && response.status !== 429) throw new RequestRejected(response.status, await response.json());
    if (!response.ok) throw new NoResponse();

    let position = response.status === 206 ? offset : 0; // a proxy may ignore the range
    for (const reader = response.body.getReader(); ; ) {
      const { value, done } = await reader.read();
      if (done) return;
      yield value.subarray(Math.max(offset - position, 0));
      position += value.length;
      clearTimeout(timer);
      timer = setTimeout(() => ended.abort(), IDLE_TIMEOUT_MS);
    }
  } finally {
    clearTimeout(timer);
    ended.abort(); // frees the connection if the rest is not wanted
  }
}

/** Whether the last line is the end marker. Throws if that line is incomplete. */
async function isComplete(file) {
  const tail = await file.slice(-LAST_LINE_MAX_BYTES).text();
  return JSON.parse(tail.trimEnd().split("\n").at(-1)).type === "end";
}

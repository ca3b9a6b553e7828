// Saves an export as a file. An export that was cut off is fetched again from the next node, and never saved.

import { NoResponse, RequestRejected, sleep } from "./cluster.js";

const IDLE_TIMEOUT_MS = 15_000;
const RETRY_DELAY_MS = 1000;
const MAX_ATTEMPTS = 10;
const LAST_LINE_MAX_BYTES = 1024;
const KEEP_URL_MS = 60_000; // the browser needs it until it has begun to save

export async function downloadExport(cluster, path, filename) {
  const url = URL.createObjectURL(await fetchExport(cluster, path));
  Object.assign(document.createElement("a"), { href: url, download: filename }).click();
  setTimeout(() => URL.revokeObjectURL(url), KEEP_URL_MS);
}

async function fetchExport(cluster, path) {
  const { signal } = cluster.session;
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    try {
      const file = await fetchOnce(cluster, path, signal);
      if (await isComplete(file)) return file;
    } catch (error) {
      if (error instanceof RequestRejected || signal.aborted) throw error;
    }
    cluster.next();
    await sleep(RETRY_DELAY_MS);
  }
  throw new NoResponse("The export was interrupted, and nothing was saved. Try again later.");
}

async function fetchOnce(cluster, path, signal) {
  const silence = new AbortController();
  let timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
  try {
    const response = await fetch(cluster.url + path, { headers: cluster.headers(), credentials: "omit", signal: AbortSignal.any([signal, silence.signal]) });
    if (response.status >= 400 && response.status < 500 && response.status !== 429) throw new RequestRejected(response.status, await response.json());
    const chunks = [];
    for (const reader = response.body.getReader(); ; ) {
      const { value, done } = await reader.read();
      if (done) return new Blob(chunks, { type: "application/x-ndjson" });
      chunks.push(value);
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
    }
  } finally {
    clearTimeout(timer);
  }
}

/** Whether the last line is the end marker. Throws if that line is incomplete. */
async function isComplete(file) {
  const tail = await file.slice(-LAST_LINE_MAX_BYTES).text();
  return JSON.parse(tail.trimEnd().split("\n").at(-1)).type === "end";
}

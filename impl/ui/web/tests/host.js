// Stubs for the browser APIs other than the DOM. The clock is virtual (see ``engine.py``), and the Python
// callback ``respond`` answers each request.

const timers = new Map(); // callback and due time, by timer id
let now_ms = 0;
let lastTimerId = 0;

Date.now = () => now_ms;

globalThis.setTimeout = (call, ms) => {
  timers.set(++lastTimerId, { at_ms: now_ms + ms, call });
  return lastTimerId;
};
globalThis.clearTimeout = (number) => timers.delete(number);

globalThis.setInterval = (call, ms) => {
  const number = ++lastTimerId;
  const wait = () => timers.set(number, { at_ms: now_ms + ms, call: () => (wait(), call()) });
  wait();
  return number;
};
globalThis.clearInterval = globalThis.clearTimeout;
globalThis.performance = { now: () => now_ms, getEntriesByType: () => [] };

/** Run the next timer if it is due by ``until_ms``. Return whether one ran. */
globalThis.advance = (until_ms) => {
  const [number, next] = [...timers].reduce((one, other) => (other[1].at_ms < one[1].at_ms ? other : one), [0, { at_ms: Infinity }]);
  if (next.at_ms > until_ms) {
    now_ms = Math.max(now_ms, until_ms);
    return false;
  }
  timers.delete(number);
  now_ms = Math.max(now_ms, next.at_ms);
  next.call();
  return true;
};

globalThis.AbortSignal = class AbortSignal {
  aborted = false;
  listeners = [];
  static timeout(ms) {
    const signal = new AbortSignal();
    setTimeout(() => signal.abort(), ms);
    return signal;
  }
  static any(signals) {
    const either = new AbortSignal();
    for (const one of signals) one.aborted ? either.abort() : one.addEventListener("abort", () => either.abort());
    return either;
  }
  addEventListener(_, listener) {
    this.listeners.push(listener);
  }
  throwIfAborted() {
    if (this.aborted) throw new Error("aborted");
  }
  abort() {
    if (this.aborted) return;
    this.aborted = true;
    this.listeners.forEach((listener) => listener());
  }
};
globalThis.AbortController = class {
  signal = new AbortSignal();
  abort() {
    this.signal.abort();
  }
};

/** Return a promise that is rejected when ``signal`` aborts. */
function until(signal, begin) {
  return new Promise((resolve, reject) => {
    const stop = () => reject(new Error("aborted"));
    if (signal?.aborted) return stop();
    signal?.addEventListener("abort", stop);
    begin(resolve, reject);
  });
}

/** ``respond`` gives {status, content}; {status, pieces, ends} for a stream; {isCut} for a lost connection; else silence.
 * ``delay_ms`` precedes the headers and each piece. */
globalThis.fetch = (url, { method = "GET", headers = {}, body = null, signal }) =>
  until(signal, (resolve, reject) => {
    const { status, content, pieces = [JSON.stringify(content ?? null)], ends = content !== undefined, isCut, delay_ms } = JSON.parse(respond(JSON.stringify({ method, url, headers, body })));
    if (isCut) reject(new TypeError("the connection is lost"));
    const next = () => (Array.isArray(pieces[0]) ? new Uint8Array(pieces.shift()) : pieces.shift());
    const later = (call) => (delay_ms ? setTimeout(call, delay_ms) : call());
    const read = () => until(signal, (take) => (pieces.length ? later(() => take({ value: next() })) : ends && take({ done: true })));
    const stream = { pipeThrough: () => stream, getReader: () => ({ read }) };
    if (status) later(() => resolve({ status, ok: status < 300, json: async () => content, body: stream }));
  });
globalThis.TextDecoderStream = class {};

/** ``respond`` gives {frames, ends} for the method UPGRADE; anything else refuses it. Messages wait for credits. */
globalThis.WebSocket = class {
  credits = 0;
  constructor(url) {
    Object.assign(this, JSON.parse(respond(JSON.stringify({ method: "UPGRADE", url, headers: {}, body: null }))));
    setTimeout(() => (this.frames ? this.onopen() : this.onclose()), 0);
  }
  send(text) {
    this.credits += JSON.parse(text).credits;
    while (this.frames.length && this.credits > 0) {
      const frame = this.frames.shift();
      this.credits -= frame.items?.length ?? 0;
      this.onmessage({ data: JSON.stringify(frame) });
    }
    if (this.ends && !this.frames.length) this.onclose();
  }
  close() {}
};

// There is no IndexedDB, as in a browser that refuses to store files.
globalThis.Blob = class Blob {
  constructor(parts, { type = "" } = {}) {
    this.bytes = parts.flatMap((part) => [...(part.bytes ?? part)]);
    this.size = this.bytes.length;
    this.type = type;
  }
  slice(start, end, type) {
    return new Blob([this.bytes.slice(start, end)], { type });
  }
  stream() {
    return this;
  }
  async arrayBuffer() {
    return new Uint8Array(this.bytes).buffer;
  }
};
globalThis.Response = class {
  constructor(stream) {
    this.blob = async () => stream;
  }
};
ArrayBuffer.prototype.toJSON = function () {
  return [...new Uint8Array(this)];
};

globalThis.localStorage = {
  get length() {
    return JSON.parse(storageKeys()).length;
  },
  key: (number) => JSON.parse(storageKeys())[number] ?? null,
  getItem: (key) => storageGet(key) ?? null,
  setItem: (key, value) => void storageSet(key, value),
  removeItem: (key) => void storageRemove(key),
};
const tabItems = new Map();
globalThis.sessionStorage = {
  getItem: (key) => tabItems.get(key) ?? null,
  setItem: (key, value) => void tabItems.set(key, value),
  removeItem: (key) => void tabItems.delete(key),
  clear: () => tabItems.clear(),
};
globalThis.crypto = { getRandomValues: (values) => values.map(() => Math.floor(random() * 2 ** 32)) };

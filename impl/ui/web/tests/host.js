// What a browser gives to the modules of the page, without the document. Time passes only when the
// test lets it (``engine.py``), and the test answers each request: ``answerOf`` is a function in Python.

globalThis.modules = {}; // those of the page that are loaded, by name
const timers = new Map(); // what is to be called, and when, by number
let now_ms = 0;
let made = 0;

Date.now = () => now_ms;

globalThis.setTimeout = (call, ms) => {
  timers.set(++made, { at_ms: now_ms + ms, call });
  return made;
};
globalThis.clearTimeout = (number) => timers.delete(number);

globalThis.setInterval = (call, ms) => {
  const number = ++made;
  const wait = () => timers.set(number, { at_ms: now_ms + ms, call: () => (wait(), call()) });
  wait();
  return number;
};
globalThis.clearInterval = globalThis.clearTimeout;
globalThis.performance = { now: () => now_ms };

/** Go to the next timer, unless it is later than a time. */
globalThis.advance = (until_ms) => {
  const [number, next] = [...timers].reduce((one, other) => (other[1].at_ms < one[1].at_ms ? other : one), [0, { at_ms: Infinity }]);
  if (next.at_ms > until_ms) return false;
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

/** A promise that an abortion rejects. */
function until(signal, begin) {
  return new Promise((resolve, reject) => {
    const stop = () => reject(new Error("aborted"));
    if (signal?.aborted) return stop();
    signal?.addEventListener("abort", stop);
    begin(resolve, reject);
  });
}

/** ``answerOf`` gives {status, content}; {status, pieces, ends} for a stream; {isCut} for a lost connection; else silence. */
globalThis.fetch = (url, { method = "GET", headers = {}, body = null, signal }) =>
  until(signal, (resolve, reject) => {
    const { status, content, pieces, ends, isCut } = JSON.parse(answerOf(JSON.stringify({ method, url, headers, body })));
    if (isCut) reject(new TypeError("the connection is lost"));
    const read = () => until(signal, (take) => (pieces.length ? take({ value: pieces.shift() }) : ends && take({ done: true })));
    const stream = { pipeThrough: () => stream, getReader: () => ({ read }) };
    if (status) resolve({ status, ok: status < 300, json: async () => content, body: stream });
  });
globalThis.TextDecoderStream = class {};

globalThis.localStorage = {
  get length() {
    return JSON.parse(keptKeys()).length;
  },
  key: (number) => JSON.parse(keptKeys())[number] ?? null,
  getItem: (key) => keptAt(key) ?? null,
  setItem: (key, value) => void keep(key, value),
  removeItem: (key) => void forget(key),
};
globalThis.crypto = { getRandomValues: (values) => values.map(() => Math.floor(random() * 2 ** 32)) };

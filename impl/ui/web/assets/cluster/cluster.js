// The cluster client. Any node can serve any request, so it fails over to the next node.
//
// It does so only if the page was loaded from a member's URL. Any other origin may be a reverse proxy, and the members'
// URLs then are internal addresses, which must not receive passwords or tokens.

import { describeOutage, describeProblem, kindOf } from "./problems.js";
import { Transfers } from "./transfers.js";

const REQUEST_TIMEOUT_MS = 6000; // longer than a node takes to report an unknown outcome
const MAX_SILENCE_MS = 120_000; // up to which timeouts grow on a slow link
const SLOW_LINK_MS = 250; // a link is slow if even its fastest request took longer
const RETRY_DELAY_MS = [100, 300, 700, 1500, 3000];

/** The service rejected a request; retrying will not help. The message is meant for the user. */
export class RequestRejected extends Error {
  constructor(status, problem) {
    super(describeProblem(problem));
    this.status = status;
    this.kind = kindOf(problem);
  }
}

/** Whether a request was refused because the chat was deleted, or the user is not a member. */
export function isChatLost(error) {
  return error?.kind === "unknown-chat" || error?.kind === "not-a-member";
}

/** No node responded in time. */
export class NoResponse extends Error {}

export function retryDelayMs(attempt) {
  return RETRY_DELAY_MS[Math.min(attempt, RETRY_DELAY_MS.length - 1)];
}

/** Wait for a time, or until ``signal`` aborts. */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    setTimeout(resolve, ms);
    signal?.addEventListener("abort", resolve);
  });
}

/**
 * Return a function that runs ``task`` one call at a time, so that results arrive in order. Calls during a run share the
 * next one, which begins after them.
 */
export function coalesced(task) {
  let [running, waiting] = [Promise.resolve(), null];
  const start = () => ((waiting = null), task());
  return () => (waiting ??= running = running.then(start, start));
}

export function newTransactionId() {
  return crypto.getRandomValues(new Uint32Array(4)).reduce((id, part) => id + part.toString(36), "w");
}

/** One connection, which is aborted by ``signal``, by silence, or by ``close``. */
export class Watchdog {
  constructor(signal, timeout_ms) {
    this.closed = new AbortController();
    this.signal = AbortSignal.any([signal, this.closed.signal]);
    this.restart(timeout_ms);
  }

  restart(timeout_ms) {
    this.stop();
    this.timer = setTimeout(() => this.close(), timeout_ms);
  }

  stop() {
    clearTimeout(this.timer);
  }

  close() {
    this.stop();
    this.closed.abort();
  }
}

/** Read a response for as long as it keeps arriving. */
async function readJson(response, watchdog, silence_ms) {
  const began = performance.now();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ""; ; ) {
    // A long transfer fills the link's queue, through which a lost packet has to pass again.
    const queueing_ms = Math.min(2 * (performance.now() - began), MAX_SILENCE_MS);
    watchdog.restart(Math.max(silence_ms, queueing_ms));
    const { value, done } = await reader.read();
    if (done) return JSON.parse(text);
    text += value;
  }
}

/** Normalize a node's URL for comparison, as nodes do when they check a request's origin. */
function originOf(url) {
  return url.toLowerCase().replace(/^(http:.*):80$|^(https:.*):443$/, "$1$2").replace(/\/\/localhost(?=:|$)/, "//127.0.0.1");
}

export class Cluster {
  constructor(url) {
    this.origin = url; // of the node or proxy that served this page
    this.isDirect = false; // whether the origin is known to be a member's URL
    this.urls = [url]; // of all nodes
    this.ids = new Map(); // of the nodes, by URL
    this.configuration = -1; // log index of the latest known configuration
    this.blocked = new Set(); // URLs that the content security policy blocks until a reload
    this.at = 0; // index of the current node
    this.token = null;
    this.session = new AbortController(); // cancels the requests that were made with the token
    this.timeouts = new Map(); // what this link needs, by the usual timeout
    this.fastest_ms = null; // of all requests
    this.lateSince_ms = Infinity; // when the first of the late responses since the last prompt one arrived
    this.transfers = new Transfers();
  }

  /** Forget the token. Its pending requests must not finish, or be rejected, in front of the next user. */
  endSession() {
    this.token = null;
    this.session.abort();
    this.session = new AbortController();
  }

  get url() {
    return this.urls[this.at];
  }

  /** Update the member list from a node's status. ``url`` is the one it was reached at; it may have several. */
  updateMembers(status, url = this.url) {
    this.ids.set(url, String(status.node_id));
    const { peers, configuration_index: configuration = 0 } = status;
    this.isDirect ||= Object.values(peers).some((one) => originOf(one) === originOf(this.origin));
    if (!this.isDirect) return;
    if (configuration < this.configuration) return; // this node's configuration is stale
    const urls = configuration > this.configuration ? this.urls.filter((one) => this.isMemberUrl(peers, one)) : [...this.urls];
    const known = new Set(urls.map((one) => this.ids.get(one)));
    for (const [id, other] of Object.entries(peers)) {
      if (!other || known.has(id) || urls.includes(other)) continue;
      this.ids.set(other, id);
      urls.push(other);
    }
    if (!urls.length) return; // the node has not joined a cluster yet
    const asked = this.url;
    this.configuration = configuration;
    this.urls = urls;
    this.at = Math.max(urls.indexOf(asked), 0);
  }

  /** Whether a member has this URL. The page's origin may differ from the URL that the peers know. */
  isMemberUrl(peers, url) {
    const known = peers[this.ids.get(url)];
    return known === url || (Boolean(known) && url === this.origin);
  }

  next() {
    this.at = (this.at + 1) % this.urls.length;
  }

  get isLinkSlow() {
    return this.fastest_ms > SLOW_LINK_MS;
  }

  timeoutFor(usual_ms) {
    return Math.max(usual_ms, this.timeouts.get(usual_ms) ?? 0, this.timeouts.get(REQUEST_TIMEOUT_MS) ?? 0);
  }

  /**
   * Keep the timeout that a response has needed for later requests. On a link that has been fast, a late response more likely
   * comes from a node that had stalled. So it counts only if its request began after another late one, or had a large body.
   */
  learnTimeout(usual_ms, needed_ms, { began_ms, isLarge }) {
    const isLate = needed_ms > usual_ms;
    if (!isLate || isLarge || this.isLinkSlow || began_ms >= this.lateSince_ms) this.timeouts.set(usual_ms, needed_ms);
    this.lateSince_ms = isLate ? Math.min(this.lateSince_ms, performance.now()) : Infinity;
  }

  headers(others, token = this.token) {
    return { ...(token && { Authorization: `Bearer ${token}` }), ...others };
  }

  /**
   * Return the response to a request. A write is retried under the same transaction id until a node reports its outcome,
   * so it takes effect only once. ``onRetry`` receives each problem that leads to a retry. ``onFailure`` is called after
   * every failed attempt, even without a response, and may throw to give up. ``bytes`` is a body that is not JSON.
   *
   * ``task`` can cancel a write, and learns whether it has or may have taken effect. ``token`` replaces that of the current
   * session, whose end then does not cancel the request.
   *
   * An attempt ends after ``attempt_ms`` of silence. If more than a minority of the nodes seem silent, the link is the
   * likelier cause, so that time doubles. Later requests may keep it until one gets a prompt response.
   */
  async request(method, path, { body, bytes, transaction, timeout_ms = 20_000, attempt_ms = REQUEST_TIMEOUT_MS, signal, task, token, onRetry, onFailure } = {}) {
    const writes = method !== "GET";
    const cancels = [token === undefined && this.session.signal, signal, task?.signal].filter(Boolean);
    const headers = this.headers({
      ...(body && { "Content-Type": "application/json" }),
      ...(bytes && { "Content-Type": "application/octet-stream" }),
      ...(writes && { "Idempotency-Key": transaction ?? newTransactionId() }),
    }, token);
    const began_ms = performance.now();
    const deadline = Date.now() + timeout_ms;
    let reason = null; // of the last problem that led to a retry
    let silence_ms = this.timeoutFor(attempt_ms);
    let silences = 0;
    for (let attempt = 0; ; attempt++) {
      cancels.forEach((one) => one.throwIfAborted());
      task?.noteAttempt(this.session.signal);
      const sent_ms = performance.now();
      const watchdog = new Watchdog(AbortSignal.any(cancels), silence_ms);
      const { url } = this;
      try {
        const response = await fetch(url + path, {
          method,
          headers,
          body: body ? JSON.stringify(body) : bytes,
          credentials: "omit",
          signal: watchdog.signal,
        });
        const content = await readJson(response, watchdog, silence_ms);
        const took_ms = performance.now() - sent_ms;
        this.fastest_ms = Math.min(this.fastest_ms ?? took_ms, took_ms);
        this.learnTimeout(attempt_ms, Math.min(silence_ms, 2 * took_ms), { began_ms, isLarge: Boolean(bytes) });
        task?.noteResponse(response.status);
        if (response.ok) return content;
        const isTemporary = response.status >= 500 || response.status === 429 || (bytes && response.status === 408);
        if (!isTemporary) throw new RequestRejected(response.status, content);
        if (response.status === 429 && timeout_ms < 60_000) throw new RequestRejected(response.status, content);
        reason = content.reason;
        onRetry?.(content);
      } catch (error) {
        if (error instanceof RequestRejected || cancels.some((one) => one.aborted)) throw error;
      } finally {
        watchdog.stop();
      }
      if (watchdog.signal.aborted) {
        silences += 1;
        if (silences > this.urls.length / 2) silence_ms = Math.min(2 * silence_ms, MAX_SILENCE_MS);
      }
      if (this.url === url) this.next(); // requests that fail together must not rotate back to the same node
      onFailure?.(reason, attempt);
      if (Date.now() > deadline) throw new NoResponse(describeOutage(reason));
      await sleep(retryDelayMs(attempt), AbortSignal.any(cancels));
    }
  }
}

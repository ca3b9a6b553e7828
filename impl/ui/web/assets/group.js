// The cluster client. Any node can serve any request, so it fails over to the next node.

const ANSWER_MS = 6000; // longer than a node takes to report an unknown outcome
const PAUSE_MS = [100, 300, 700, 1500, 3000];

/** The service rejected a request; retrying will not help. */
export class Refused extends Error {
  constructor(status, problem) {
    super(problem.detail ?? problem.title ?? `status ${status}`);
    this.status = status;
    this.kind = (problem.type ?? "").split(":").at(-1);
  }
}

/** Whether a request was refused because the chat was deleted, or the user is not a member. */
export function isGone(error) {
  return error?.kind === "unknown-chat" || error?.kind === "not-a-member";
}

/** No node responded in time. */
export class Unanswered extends Error {}

export function pause(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

export function newTransaction() {
  return crypto.getRandomValues(new Uint32Array(4)).reduce((id, part) => id + part.toString(36), "w");
}

export class Group {
  constructor(url) {
    this.origin = url; // of the node that served this page
    this.urls = [url]; // of all nodes
    this.ids = new Map(); // of the nodes, by URL
    this.configuration = -1; // log index of the latest known configuration
    this.blocked = new Set(); // URLs that the content security policy blocks until a reload
    this.at = 0; // index of the current node
    this.token = null;
  }

  get url() {
    return this.urls[this.at];
  }

  /** Update the member list from a node's status. ``url`` is the one it was reached at; it may have several. */
  learn(status, url = this.url) {
    this.ids.set(url, String(status.node_id));
    const { peers, configuration_index: configuration = 0 } = status;
    if (configuration < this.configuration) return; // this node's configuration is stale
    const urls = configuration > this.configuration ? this.urls.filter((one) => this.isIn(peers, one)) : [...this.urls];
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
  isIn(peers, url) {
    const known = peers[this.ids.get(url)];
    return known === url || (Boolean(known) && url === this.origin);
  }

  next() {
    this.at = (this.at + 1) % this.urls.length;
  }

  headers(others) {
    return { ...(this.token && { Authorization: `Bearer ${this.token}` }), ...others };
  }

  /**
   * Return the response to a request. A write is retried under the same transaction id until a node reports its outcome,
   * so it takes effect only once.
   */
  async ask(method, path, { body, transaction, patience_ms = 20_000, signal } = {}) {
    const writes = method !== "GET";
    const headers = this.headers({
      ...(body && { "Content-Type": "application/json" }),
      ...(writes && { "Idempotency-Key": transaction ?? newTransaction() }),
    });
    const giveUp = Date.now() + patience_ms;
    for (let attempt = 0; ; attempt++) {
      const limits = [AbortSignal.timeout(ANSWER_MS), ...(signal ? [signal] : [])];
      try {
        const answer = await fetch(this.url + path, {
          method,
          headers,
          body: body && JSON.stringify(body),
          credentials: "omit",
          signal: AbortSignal.any(limits),
        });
        const content = await answer.json();
        if (answer.ok) return content;
        if (answer.status < 500 && answer.status !== 429) throw new Refused(answer.status, content);
        if (answer.status === 429 && patience_ms < 60_000) throw new Refused(answer.status, content);
        this.next(); // this node may be partitioned
      } catch (error) {
        if (error instanceof Refused || signal?.aborted) throw error;
        this.next();
      }
      if (Date.now() > giveUp) throw new Unanswered("No node of the group answers.");
      await pause(PAUSE_MS[Math.min(attempt, PAUSE_MS.length - 1)]);
    }
  }
}

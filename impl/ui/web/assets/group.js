// The group of nodes. Any of them answers any request; if one does not answer, the next is asked.

const ANSWER_MS = 6000; // longer than a node takes to say that the outcome is unknown
const PAUSE_MS = [100, 300, 700, 1500, 3000];

/** The service refused a request: repeating it is pointless. */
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

/** No node has answered in time. */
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
    this.configuration = -1; // the number of the log entry that made the group as it is known here
    this.blocked = new Set(); // URLs that the browser lets the page ask only after it is loaded again
    this.at = 0; // the place of the one that is asked
    this.token = null;
  }

  get url() {
    return this.urls[this.at];
  }

  /** Learn from the status of a node which nodes the group has. ``url``: that of this node; it may have several. */
  learn(status, url = this.url) {
    this.ids.set(url, String(status.node_id));
    const { peers, configuration_index: configuration = 0 } = status;
    if (configuration < this.configuration) return; // this node does not know yet how the group has changed
    const urls = configuration > this.configuration ? this.urls.filter((one) => this.isIn(peers, one)) : [...this.urls];
    const known = new Set(urls.map((one) => this.ids.get(one)));
    for (const [id, other] of Object.entries(peers)) {
      if (!other || known.has(id) || urls.includes(other)) continue;
      this.ids.set(other, id);
      urls.push(other);
    }
    if (!urls.length) return; // the node is in no group yet
    const asked = this.url;
    this.configuration = configuration;
    this.urls = urls;
    this.at = Math.max(urls.indexOf(asked), 0);
  }

  /** Whether a member has this URL. That of the node that served the page may differ from the one that its peers know. */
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
   * Returns the answer to a request. A write is repeated under the same transaction id until a node reports its outcome,
   * so it takes effect once, however often it is sent.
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
        this.next(); // this node may be cut off from the others
      } catch (error) {
        if (error instanceof Refused || signal?.aborted) throw error;
        this.next();
      }
      if (Date.now() > giveUp) throw new Unanswered("No node of the group answers.");
      await pause(PAUSE_MS[Math.min(attempt, PAUSE_MS.length - 1)]);
    }
  }
}

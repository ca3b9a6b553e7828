// Subscribes to new messages with server-sent events, from any available node.
//
// The position is the id of the last message seen. It is valid on every node, so failover neither loses nor duplicates
// messages. EventSource is not used, because it cannot send a token.
//
// A restore from a backup gives the sequence numbers of lost messages to new ones. The stream then calls ``restored`` and
// ends: a node has rejected its position, or reports another epoch.

import { RequestRejected, coalesced, sleep } from "./cluster.js";

const IDLE_TIMEOUT_MS = 15_000; // longer than a node's keep-alive interval
const RETRY_DELAY_MS = 300;
const PAGE = 250;

export class EventStream {
  constructor(cluster, { chats, message, people, invitations, connected, restored }) {
    this.cluster = cluster;
    this.callbacks = { chats, message, people, invitations, connected, restored };
    this.position = null;
    this.epoch = null; // changes whenever the cluster is restored
    this.ended = new AbortController();
    this.refresh = coalesced(() => this.readChats());
    this.disconnect();
  }

  async start() {
    while (!this.ended.signal.aborted) {
      try {
        await this.listen();
      } catch (error) {
        if (error instanceof RequestRejected) throw error;
      }
      this.disconnect();
      this.callbacks.connected(false);
      this.cluster.next();
      await sleep(RETRY_DELAY_MS);
    }
  }

  stop() {
    this.ended.abort();
  }

  /** Abort the requests of ``requestInEpoch``, and make them wait for the next connection. */
  disconnect() {
    if (this.link && !this.link.isUp) return;
    this.link?.lost.abort();
    const link = (this.link = { isUp: false, lost: new AbortController() });
    link.up = new Promise((resolve) => (link.connect = () => ((link.isUp = true), resolve())));
  }

  /** Make a request that names a message of ``epoch`` by its sequence number: only while connected in that epoch. */
  async requestInEpoch(epoch, method, path, options) {
    for (;;) {
      const { up, lost } = this.link;
      await up;
      if (epoch !== this.epoch) throw new RequestRejected(410, { type: "cluster-restored" });
      try {
        return await this.cluster.request(method, path, { ...options, signal: AbortSignal.any([this.ended.signal, lost.signal]) });
      } catch (error) {
        if (error instanceof RequestRejected || this.ended.signal.aborted || !lost.signal.aborted) throw error;
      }
    }
  }

  onRestored() {
    this.stop();
    this.callbacks.restored();
  }

  async listen() {
    const silence = new AbortController();
    const headers = this.cluster.headers(this.position && { "Last-Event-ID": this.position });
    let timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
    try {
      const signal = AbortSignal.any([this.ended.signal, silence.signal]);
      const open = (query) => fetch(`${this.cluster.url}/v1/events?${query}`, { headers, credentials: "omit", signal });
      let response = await open("people=true&invitations=true");
      if (response.status === 400) response = await open("people=true"); // a node of an earlier release
      if (response.status === 401) throw new RequestRejected(401, await response.json());
      if (response.status === 410) return this.onRestored();
      if (!response.ok) return;
      let buffer = "";
      for (const reader = response.body.pipeThrough(new TextDecoderStream()).getReader(); ; ) {
        const { value, done } = await reader.read();
        if (done) return;
        clearTimeout(timer);
        timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
        const events = (buffer + value).split("\n\n");
        buffer = events.pop();
        for (const event of events) await this.handle(parseFields(event));
      }
    } finally {
      clearTimeout(timer);
    }
  }

  async handle({ event = "message", id, data }) {
    if (data === undefined || this.ended.signal.aborted) return;
    const isFirst = this.position === null;
    if (id) this.position = id;
    if (event === "message") this.callbacks.message(JSON.parse(data));
    else if (event === "people") this.callbacks.people(JSON.parse(data));
    else if (event === "invitations") this.callbacks.invitations();
    else if (event === "position") {
      const { epoch = "0" } = JSON.parse(data);
      if (epoch !== (this.epoch ??= epoch)) return this.onRestored();
      this.link.connect();
      this.callbacks.connected(true);
      if (isFirst) await this.refresh();
    } else if (event === "gap") await this.refresh();
  }

  async readChats() {
    this.callbacks.chats(await this.readAll("/v1/users/me/chats"));
  }

  /** Return the items of all pages of a list, however long the cluster is unavailable or this user is rate limited. */
  async readAll(path) {
    const items = [];
    for (let after = "0"; after !== null; ) {
      const page = await this.cluster.request("GET", `${path}?after=${after}&limit=${PAGE}`, { timeout_ms: Infinity, signal: this.ended.signal });
      items.push(...page.items);
      after = page.next;
    }
    return items;
  }
}

function parseFields(event) {
  const lines = event.split("\n").filter((line) => !line.startsWith(":"));
  return Object.fromEntries(lines.map((line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1).trim()]));
}

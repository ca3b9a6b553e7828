// Subscribes to new messages, from any available node.
//
// The position is the id of the last message seen. It is valid on every node, so failover neither loses nor duplicates
// messages.
//
// Each tab has a WebSocket, which does not count toward a browser's six connections to a node. Server-sent events do. So
// where a proxy refuses the socket, only the tab that was focused last keeps a stream open, and the
// others poll. No tab depends on another.
//
// A restore from a backup gives the sequence numbers of lost messages to new ones. The stream then calls ``restored`` and
// ends: a node has rejected its position, or reports another epoch.

import { RequestRejected, coalesced, isChatLost, newTransactionId, sleep } from "./cluster.js";
import { checkSubscription, serverSentEvents, socketEvents } from "./event_transports.js";

const RETRY_DELAY_MS = 300;
const SOCKET_RETRY_MS = 60_000; // after a refusal
const POSITION_POLL_MS = 3000;
const STREAMING_TAB = "telegraft.streaming";
const PAGE = 250;
const MAX_SINGLE_READS = 4; // for more chats, the whole list is read

export class EventStream {
  constructor(cluster, { chats, summaries, message, people, invitations, connected, polled, restored }) {
    this.cluster = cluster;
    this.callbacks = { chats, summaries, message, people, invitations, connected, polled, restored };
    this.position = null;
    this.epoch = null; // changes whenever the cluster is restored
    this.ended = new AbortController();
    this.tab = newTransactionId();
    this.socketDue_ms = new Map(); // by the URL that has refused one
    this.hasTriedSocket = false;
    this.handover = null; // ends this tab's server-sent events
    this.isListWanted = false;
    this.wantedChats = new Set(); // ids
    this.readWanted = coalesced(() => this.readSummaries());
    this.disconnect();
  }

  async start() {
    this.followFocus();
    while (!this.ended.signal.aborted) {
      const { url } = this.cluster;
      try {
        const isNodeUp = await this.listen({ cluster: this.cluster, url, position: this.position });
        if (isNodeUp) continue;
      } catch (error) {
        if (error.kind === "cluster-restored") return this.onRestored();
        if (error instanceof RequestRejected) throw error;
      }
      this.disconnect();
      this.callbacks.connected(false);
      if (this.cluster.url === url) this.cluster.next();
      await sleep(RETRY_DELAY_MS);
    }
  }

  followFocus() {
    const { signal } = this.ended;
    const claim = () => localStorage.setItem(STREAMING_TAB, this.tab);
    if (document.hasFocus()) claim();
    addEventListener("focus", claim, { signal });
    addEventListener("storage", ({ key }) => key === STREAMING_TAB && !this.mayStream && this.handover?.abort(), { signal });
    document.addEventListener("freeze", () => this.handover?.abort(), { signal }); // it would miss another tab's claim
  }

  get mayStream() {
    return localStorage.getItem(STREAMING_TAB) === this.tab;
  }

  stop() {
    if (this.mayStream) localStorage.removeItem(STREAMING_TAB);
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
  async requestInEpoch(epoch, method, path, { signal = this.ended.signal, ...options } = {}) {
    for (;;) {
      const { up, lost } = this.link;
      await up;
      if (epoch !== this.epoch) throw new RequestRejected(410, { type: "cluster-restored" });
      try {
        return await this.cluster.request(method, path, { ...options, signal: AbortSignal.any([signal, lost.signal]) });
      } catch (error) {
        if (error instanceof RequestRejected || signal.aborted || !lost.signal.aborted) throw error;
      }
    }
  }

  onRestored() {
    this.stop();
    this.callbacks.restored();
  }

  /** Handle the events of one connection. Return whether to stay with its node, as do the next three methods. */
  listen(subscription) {
    if (performance.now() >= (this.socketDue_ms.get(subscription.url) ?? 0)) return this.listenToSocket(subscription);
    return this.mayStream ? this.listenToStream(subscription) : this.poll(subscription);
  }

  async listenToSocket(subscription) {
    const checked = checkSubscription(subscription, this.ended.signal);
    checked.catch(() => {}); // it does not matter once the socket is open
    if (this.hasTriedSocket) await checked; // the first socket does not wait, because its node has just served the page
    this.hasTriedSocket = true;

    let isRefused = true;
    for await (const event of socketEvents(subscription, this.ended.signal)) {
      isRefused = false;
      await this.handle(event);
    }
    if (!isRefused) return false;

    await checked;
    this.socketDue_ms.set(subscription.url, performance.now() + SOCKET_RETRY_MS);
    return true;
  }

  async listenToStream(subscription) {
    this.handover = new AbortController();
    const { signal } = this.handover;
    try {
      for await (const event of serverSentEvents(subscription, AbortSignal.any([this.ended.signal, signal]))) await this.handle(event);
      return false;
    } catch (error) {
      if (!signal.aborted || error instanceof RequestRejected) throw error;
      await sleep(RETRY_DELAY_MS); // a tab that is being frozen stops here
      return true;
    }
  }

  /** Take only the newest position from a stream, and treat what came before it as a gap. */
  async poll(subscription) {
    const events = serverSentEvents({ ...subscription, position: null }, this.ended.signal);
    const { value: newest } = await events.next();
    await events.return();
    if (!newest) return false;

    const hasNews = newest.id !== this.position;
    await this.handle(newest);
    this.callbacks.polled();
    if (hasNews) await Promise.all([this.handle({ event: "gap" }), this.handle({ event: "invitations" })]);
    await sleep(POSITION_POLL_MS);
    return true;
  }

  async handle({ event, id, data }) {
    if (this.ended.signal.aborted) return;
    const isFirst = this.position === null;
    if (id) this.position = id;
    if (event === "message") this.callbacks.message(data);
    else if (event === "people") this.callbacks.people(data);
    else if (event === "invitations") this.callbacks.invitations();
    else if (event === "position") {
      const { epoch = "0" } = data;
      if (epoch !== (this.epoch ??= epoch)) return this.onRestored();
      this.link.connect();
      this.callbacks.connected(true);
      if (isFirst) await this.refresh();
    } else if (event === "gap") await this.refresh();
  }

  // --- Summaries. One loop reads them, so that no response overtakes another. ---

  /** Read the list of the user's chats. */
  refresh() {
    this.isListWanted = true;
    return this.readWanted();
  }

  /** Read the summaries of the chats with these ids. */
  refreshChats(ids) {
    for (const id of ids) this.wantedChats.add(id);
    return this.readWanted();
  }

  async readSummaries() {
    const ids = [...this.wantedChats];
    const needsList = this.isListWanted || ids.length > MAX_SINGLE_READS;
    this.wantedChats.clear();
    this.isListWanted = false;
    if (needsList) return this.readList();
    if (!ids.length) return;

    try {
      const options = { timeout_ms: Infinity, signal: this.ended.signal };
      this.callbacks.summaries(await Promise.all(ids.map((id) => this.cluster.request("GET", `/v1/chats/${id}`, options))));
    } catch (error) {
      if (!isChatLost(error)) throw error;
      await this.readList();
    }
  }

  async readList() {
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

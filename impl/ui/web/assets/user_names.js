// The names by which users are shown, looked up in batches. No event announces a new name, so they expire.

import { coalesced, sleep } from "./cluster.js";
import { isolate } from "./dom.js";

const BATCH_DELAY_MS = 20; // collects the ids of one redraw
const MAX_BATCH_IDS = 250;
const MAX_KEPT = 2000; // beyond this many names, expired ones are dropped
const MAX_AGE_MS = 5 * 60_000;

export const CLOSED_ACCOUNT = "a closed account";

export class UserNames {
  /** ``changed`` is called when new or different names have arrived. */
  constructor(cluster, signal, changed) {
    this.cluster = cluster;
    this.signal = signal;
    this.changed = coalesced(changed);
    this.known = new Map(); // {name, expires_ms} by user id
    this.pending = new Set(); // user ids
    this.lookUp = coalesced(() => this.readPending());
  }

  /** Return a name at once. If it is missing or has expired, it is also looked up. */
  get(id) {
    if (!this.isFresh(id) && !this.pending.has(id)) this.load([id]);
    return this.known.get(id)?.name ?? "…";
  }

  /** Wait until ``get`` has current names for these users. */
  load(ids) {
    return this.reload(ids.filter((id) => !this.isFresh(id)));
  }

  /** Look up these users, even if their names have not expired. */
  async reload(ids) {
    for (const id of ids) this.pending.add(id);
    if (ids.length) await this.lookUp();
  }

  /** Store a user as the API describes it, and return its name. */
  remember({ user_id: id, name, username }) {
    this.set(id, name ? `${isolate(name)} (${username})` : username);
    return this.get(id);
  }

  set(id, name) {
    if (name !== this.known.get(id)?.name) this.changed();
    this.known.set(id, { name, expires_ms: Date.now() + MAX_AGE_MS });
  }

  delete(id) {
    this.known.delete(id);
  }

  isFresh(id) {
    return this.known.get(id)?.expires_ms > Date.now();
  }

  async readPending() {
    await sleep(BATCH_DELAY_MS);
    while (this.pending.size) {
      const ids = [...this.pending].slice(0, MAX_BATCH_IDS);
      const { items } = await this.cluster.request("GET", `/v1/users?ids=${ids.join(",")}`, { timeout_ms: Infinity, signal: this.signal });
      for (const id of ids) if (!items.some((user) => user.user_id === id)) this.set(id, CLOSED_ACCOUNT);
      for (const user of items) this.remember(user);
      for (const id of ids) this.pending.delete(id);
    }

    if (this.known.size <= MAX_KEPT) return;
    for (const id of this.known.keys()) if (!this.isFresh(id)) this.known.delete(id);
  }
}

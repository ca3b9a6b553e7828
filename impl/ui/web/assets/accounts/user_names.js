// The names by which users are shown, looked up in batches. No event announces a new name, so they expire.
//
// A display name is shown alone only if it cannot be taken for another user's. That takes the directory of all users.

import { RequestRejected, coalesced, sleep } from "../cluster/cluster.js";
import { isolate } from "../widgets/dom.js";

const BATCH_DELAY_MS = 20; // collects the ids of one redraw
const PAGE = 250; // users per request
const MAX_DIRECTORY = 2000; // with more users, every display name is shown with its username
const MAX_KEPT = 2 * MAX_DIRECTORY; // beyond this many names, expired ones are dropped
const MAX_AGE_MS = 5 * 60_000;
const ONE_PAGE_AGE_MS = 10_000; // a team's directory is cheap enough to follow closely

const BLANKS = /[\s\u115f\u1160\u2800\u3164\uffa0]+/g;
const INVISIBLE = /[\s\p{Cc}\p{Cf}\p{Default_Ignorable_Code_Point}]/gu;
const ACCENTS_AND_PUNCTUATION = /[\u0300-\u036f\p{P}]/gu;
const LIKE_LATIN = /[\p{Script=Cyrillic}\p{Script=Greek}]/u;
const BOT_SUFFIX = /\p{Ps}bot\p{Pe}/iu; // a notification's title has no other mark for a bot

export const CLOSED_ACCOUNT = "a closed account";

/** Return a name without padding, or "" if nothing of it can be seen. */
export function visiblePartOf(name) {
  const spaced = name.replace(BLANKS, " ").trim();
  return spaced.replace(INVISIBLE, "") ? spaced : "";
}

/** Return what names that read alike have in common. */
function keyOf(name) {
  return name.normalize("NFKD").toLowerCase().toUpperCase().replace(INVISIBLE, "").replace(ACCENTS_AND_PUNCTUATION, "");
}

const mixesAlphabets = (name) => /[a-z]/i.test(name) && LIKE_LATIN.test(name);

export class UserNames {
  /** ``changed`` is called when new or different names have arrived. */
  constructor(cluster, signal, changed) {
    this.cluster = cluster;
    this.signal = signal;
    this.changed = coalesced(changed);
    this.known = new Map(); // {name, username, key, expires_ms} by user id; a closed account has no username
    this.bearers = null; // see ``countBearers``; null after a change
    this.knowsEveryone = false;
    this.directoryExpires_ms = 0;
    this.pending = new Set(); // user ids
    this.newcomers = new Set(); // ids of users who have joined a chat, and not written since
    this.lookUp = coalesced(() => this.readPending());
  }

  /** Return a name at once. If it is missing or has expired, it is also looked up. */
  get(id) {
    if (!this.isFresh(id) && !this.pending.has(id)) this.load([id]);
    const user = this.known.get(id);
    if (!user) return "…";
    if (!user.name) return user.username || CLOSED_ACCOUNT;
    return this.isAmbiguous(user) ? `${isolate(user.name)} (${user.username})` : isolate(user.name);
  }

  /** Return the display name or else the username, with nothing added; "" if the account is closed or not loaded. */
  plainNameOf(id) {
    return this.known.get(id)?.name || this.usernameOf(id);
  }

  usernameOf(id) {
    return this.known.get(id)?.username ?? "";
  }

  isAmbiguous({ name, key }) {
    this.bearers ??= this.countBearers();
    return !this.knowsEveryone || !key || this.bearers.get(key) > 1 || mixesAlphabets(name) || BOT_SUFFIX.test(name.normalize("NFKD").replace(INVISIBLE, ""));
  }

  /** Return the number of users that each key may refer to: by display name, by username, or by both together. */
  countBearers() {
    const counts = new Map([[keyOf(CLOSED_ACCOUNT), 1]]);
    for (const user of this.known.values()) {
      const usernameKey = keyOf(user.username);
      for (const key of new Set([user.key, usernameKey, user.key + usernameKey])) counts.set(key, (counts.get(key) ?? 0) + 1);
    }
    return counts;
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

  /** Note a new message. A user who registers by link joins before having a name, so their first message renews it. */
  receive({ kind, author }) {
    if (kind === "join") {
      if (this.newcomers.size < MAX_KEPT) this.newcomers.add(author);
    } else if (this.newcomers.has(author)) {
      this.newcomers.delete(author);
      if (this.known.has(author)) this.reload([author]);
    }
  }

  /** Store users as the API describes them. */
  remember(users) {
    for (const { user_id: id, name: written, username = "" } of users) {
      const name = visiblePartOf(written ?? "");
      const old = this.known.get(id);
      this.known.set(id, { name, username, key: keyOf(name), expires_ms: Date.now() + MAX_AGE_MS });
      if (name === old?.name && username === old.username) continue;
      this.bearers = null;
      this.changed();
    }
  }

  delete(id) {
    this.known.delete(id);
  }

  isFresh(id) {
    return this.known.get(id)?.expires_ms > Date.now();
  }

  async readPending() {
    await sleep(BATCH_DELAY_MS);
    if (this.directoryExpires_ms <= Date.now()) await this.readDirectory();
    while (this.pending.size) {
      const ids = [...this.pending].slice(0, PAGE);
      const { items } = await this.read(`/v1/users?ids=${ids.join(",")}`);
      this.remember(ids.map((id) => items.find((user) => user.user_id === id) ?? { user_id: id }));
      for (const id of ids) this.pending.delete(id);
    }

    if (this.known.size <= MAX_KEPT) return;
    for (const id of this.known.keys()) if (!this.isFresh(id)) this.known.delete(id);
  }

  async readDirectory() {
    const { users, isComplete } = await this.listUsers();
    const age_ms = users.length < PAGE ? ONE_PAGE_AGE_MS : MAX_AGE_MS;
    const isTooLarge = !isComplete && users.length >= MAX_DIRECTORY;
    this.directoryExpires_ms = isTooLarge ? Infinity : Date.now() + age_ms;

    if (isComplete !== this.knowsEveryone) this.changed();
    this.knowsEveryone = isComplete;
    this.remember(users);

    // An unlisted user may have closed the account, which frees its name.
    if (isComplete) for (const [id, { username }] of this.known) if (username) this.pending.add(id);
    for (const user of users) this.pending.delete(user.user_id);
  }

  async listUsers() {
    const users = [];
    try {
      for (let after = ""; users.length < MAX_DIRECTORY; ) {
        const { items, next } = await this.read(`/v1/directory/users?limit=${PAGE}${after}`);
        users.push(...items);
        if (!next) return { users, isComplete: true };
        after = `&after=${next}`;
      }
    } catch (error) {
      if (!(error instanceof RequestRejected)) throw error; // names can be shown without the directory
    }
    return { users, isComplete: false };
  }

  read(path) {
    return this.cluster.request("GET", path, { timeout_ms: Infinity, signal: this.signal });
  }
}

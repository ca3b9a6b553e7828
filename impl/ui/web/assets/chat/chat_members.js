// The names of a chat's members, for completing and highlighting mentions. They are loaded when first needed.

const PAGE = 250;
const MAX_PAGES = 8; // further members can be mentioned, but are not suggested

const folded = (text) => text.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase();

export class ChatMembers {
  constructor(chat, changed) {
    this.chat = chat;
    this.changed = changed;
    this.clear();
  }

  clear() {
    this.members = new Map(); // by username
    this.isStale = true;
  }

  has(username) {
    this.refresh();
    return this.members.has(username);
  }

  /** Like ``has``, but false while the list may be out of date. */
  surelyHas(username) {
    return !this.isStale && !this.isLoading && this.members.has(username);
  }

  /** Return the other members whose username, or a word of whose name, starts with ``typed``. Usernames come first. */
  matching(typed) {
    this.refresh();
    const start = folded(typed);
    const others = [...this.members.values()].filter((user) => user.user_id !== this.chat.chats.me.user_id);
    others.sort((a, b) => (a.username < b.username ? -1 : 1));
    const byName = others.filter((user) => ` ${folded(user.name ?? "")}`.includes(` ${start}`));
    return [...new Set([...others.filter((user) => user.username.startsWith(start)), ...byName])];
  }

  async refresh() {
    if (!this.isStale || this.isLoading) return;
    [this.isStale, this.isLoading] = [false, true];
    try {
      this.members = new Map((await this.load()).map((user) => [user.username, user]));
    } catch {
      this.isStale = true; // mentions work without suggestions, and the next use tries again
      return;
    } finally {
      this.isLoading = false;
    }
    this.changed();
  }

  async load() {
    const { cluster } = this.chat.chats;
    const users = new Map([...this.members.values()].map((user) => [user.user_id, user]));
    const ids = [];
    for (let page = 0, after = "0"; after && page < MAX_PAGES; page++) {
      const { items, next } = await this.chat.request("GET", `/members?limit=${PAGE}${page ? `&after=${after}` : ""}`);
      const unknown = items.filter((id) => !users.has(id));
      const found = unknown.length ? (await cluster.request("GET", `/v1/users?ids=${unknown.join(",")}`)).items : [];
      for (const user of found) users.set(user.user_id, user);
      ids.push(...items);
      after = next;
    }
    return ids.flatMap((id) => users.get(id) ?? []);
  }
}

// The user's chats: the list, and the one that is open.

import { Chat } from "./chat.js";
import { EventStream } from "./event_stream.js";
import { Outbox } from "./outbox.js";
import { formatDay, h, isolate, reuseIfEqual, setChildren, showToast } from "./dom.js";
import { field, formDialog } from "./forms.js";
import { isChatLost, NoResponse } from "./cluster.js";
import { showAccount } from "./account_dialog.js";

export class ChatList {
  constructor(cluster, session, { logOut, restored, drafts }) {
    this.drafts = drafts; // input that was typed before a restore, by chat id
    this.cluster = cluster;
    this.me = session;
    this.chats = new Map(); // by id
    this.presence = new Map(); // present and typing users, by chat id
    this.names = new Map([[session.user_id, session.username]]); // usernames by id
    this.pendingIds = new Set(); // user ids waiting to be looked up
    this.list = h("nav", { "aria-label": "Chats" });
    this.lines = new WeakMap(); // list elements by chat
    this.noChats = h("p", { className: "empty" }, "No chats yet. Press + to create one.");
    this.state = h("p", { className: "state", role: "status" });
    this.nothing = h("section", { className: "pane" }, h("p", { className: "empty" }, "Select a chat or create one."));
    this.pane = this.nothing;
    this.element = h(
      "main",
      { className: "chats" },
      h(
        "aside",
        null,
        h(
          "header",
          null,
          h("h1", null, "Chats"),
          h("button", { className: "plain", onclick: () => this.create(), title: "New chat", "aria-label": "New chat" }, "+"),
        ),
        this.state,
        h(
          "form",
          { role: "search", onsubmit: (event) => (event.preventDefault(), this.search()) },
          (this.words = h("input", { type: "search", placeholder: "Search", "aria-label": "Search messages", oninput: () => this.words.value || this.draw() })),
        ),
        this.list,
        h(
          "footer",
          null,
          h("button", { className: "plain me", title: "Your account", onclick: () => showAccount(this, logOut) }, session.username),
          h("a", { href: "#nodes" }, "Nodes"),
          h("button", { className: "plain", onclick: () => logOut() }, "Log out"),
        ),
      ),
      this.pane,
    );
    this.stream = new EventStream(cluster, {
      chats: (items) => this.updateList(items),
      message: (item) => this.onMessage(item),
      people: (presence) => {
        this.presence.set(presence.chat_id, presence);
        this.chats.get(presence.chat_id)?.drawPresence();
        if (!presence.here.length) this.stream.refresh(); // not even this user: the chat may be deleted
      },
      connected: (isConnected) => (this.state.textContent = isConnected ? "" : "Connecting …"),
      restored,
    });
    const changed = (chatId, refusal) => {
      this.chats.get(chatId)?.drawPending();
      if (isChatLost(refusal)) this.stream.refresh();
    };
    this.outbox = new Outbox(cluster, session.user_id, changed, this.stream);
    this.onKey = (event) => this.key(event);
    this.onVisibilityChange = () => this.open?.isShown && this.open.markRead();
    addEventListener("keydown", this.onKey);
    document.addEventListener("visibilitychange", this.onVisibilityChange);
    this.stream.start();
  }

  stop() {
    this.stream.stop();
    this.outbox.stop();
    removeEventListener("keydown", this.onKey);
    document.removeEventListener("visibilitychange", this.onVisibilityChange);
  }

  get open() {
    return this.chats.get(location.hash.slice(1));
  }

  /** Update the list of the user's chats. */
  updateList(items) {
    const ids = new Set(items.map((item) => item.chat_id));
    for (const item of items) {
      const chat = this.chats.get(item.chat_id);
      if (chat) chat.update(item);
      else this.chats.set(item.chat_id, new Chat(this, item, this.drafts?.get(item.chat_id)));
    }
    for (const chat of this.chats.values()) if (!ids.has(chat.id)) this.removeIfLost(chat);
    this.draw();
    this.route();
  }

  /** Handle a chat missing from the list: it was deleted, or the user is no longer a member. */
  async removeIfLost(chat) {
    const why = await this.cluster.request("GET", `/v1/chats/${chat.id}/roles`).then(() => null, (error) => error);
    if (!isChatLost(why) || !this.chats.delete(chat.id)) return; // or the list is stale
    this.outbox.of(chat.id).forEach((one) => this.outbox.drop(one));
    showToast(why.kind === "unknown-chat" ? `${chat.name} was deleted.` : `You are no longer a member of ${chat.name}.`);
    if (this.shown === chat.id) location.hash = "";
    this.draw();
  }

  /** Show search results in place of the chat list until the search field is empty. */
  async search() {
    const text = this.words.value.trim();
    if (!text) return this.draw();
    const isCurrent = () => this.words.value.trim() === text;
    const show = (note) => isCurrent() && this.list.replaceChildren(h("p", { className: "empty", role: "status" }, note));
    show("Searching …");
    let [items, next, progress] = [[], null, null];
    const onRetry = ({ reason, detail }) => reason === "indexing" && show((progress = detail));
    try {
      do { // a page that ran out of time may be empty
        const path = `/v1/search?text=${encodeURIComponent(text)}&limit=50${next ? `&before=${next}` : ""}`;
        ({ items, next } = await this.cluster.request("GET", path, { onRetry }));
      } while (next && !items.length && isCurrent());
    } catch (error) {
      if (progress && error instanceof NoResponse) return; // the progress stays on display
      show("The search failed.");
      throw error;
    }
    if (!isCurrent()) return;
    const found = items.filter((item) => this.chats.has(item.chat_id)).map((item) =>
      h(
        "a",
        { href: `#${item.chat_id}`, className: "found", onclick: () => this.chats.get(item.chat_id).find(item.seq) },
        h("small", null, `${this.chats.get(item.chat_id).name}, ${this.nameOf(item.author)}, ${formatDay(new Date(item.sent_at))}`),
        h("span", { className: "name" }, item.text),
      ),
    );
    this.list.replaceChildren(...(found.length ? found : [h("p", { className: "empty" }, "No results.")]));
  }

  onMessage(item) {
    const chat = this.chats.get(item.chat_id);
    chat?.receive([item]);
    // This may have changed the members or the name of a chat.
    if (!chat || !["text", "reply", "edit", "delete", "react"].includes(item.kind)) this.stream.refresh();
  }

  draw() {
    if (this.words.value) return;
    const chats = [...this.chats.values()].sort((a, b) => (b.newestId > a.newestId ? 1 : -1));
    setChildren(this.list, chats.length ? chats.map((chat) => reuseIfEqual(this.lines, chat, chat.entry())) : [this.noChats]);
    const unread = chats.filter((chat) => chat.unread).length;
    document.title = unread ? `(${unread}) Telegraft` : "Telegraft";
  }

  /** Show the chat named in the URL, joining it if needed. */
  async route() {
    const id = location.hash.slice(1);
    if (this.shown === id) return;
    const chat = this.open;
    this.element.classList.toggle("is-open", Boolean(chat));
    if (chat) {
      this.shown = id;
      this.pane.replaceWith((this.pane = chat.element));
      await chat.show();
    } else if (/^\d{5,19}$/.test(id)) {
      this.shown = id;
      await this.join(id);
    } else {
      this.shown = null;
      this.pane.replaceWith((this.pane = this.nothing));
    }
    this.draw();
  }

  async join(id) {
    try {
      await this.cluster.request("PUT", `/v1/chats/${id}/members/me`);
      this.shown = null;
      await this.stream.refresh();
    } catch (error) {
      showToast(error.kind === "unknown-chat" ? "This chat no longer exists." : error.message);
      location.hash = "";
    }
  }

  create() {
    const name = h("input", { required: true, autocomplete: "off", dir: "auto" });
    const submit = async () => {
      location.hash = (await this.cluster.request("POST", "/v1/chats", { body: { name: name.value.trim() } })).chat_id;
      await this.stream.refresh();
    };
    return formDialog("New chat", { action: "Create", submit }, field("Name", name, 200));
  }

  /** Return a user's name. Chats are redrawn when missing names arrive. */
  nameOf(id) {
    if (!this.names.has(id) && !this.pendingIds.has(id)) {
      if (!this.pendingIds.size) setTimeout(() => this.lookUp(), 20);
      this.pendingIds.add(id);
    }
    return this.names.get(id) ?? "…";
  }

  async lookUp() {
    const ids = [...this.pendingIds].slice(0, 250);
    const { items } = await this.cluster.request("GET", `/v1/users?ids=${ids.join(",")}`);
    for (const id of ids) this.names.set(id, "a closed account");
    for (const user of items) this.names.set(user.user_id, user.name ? `${isolate(user.name)} (${user.username})` : user.username);
    for (const id of ids) this.pendingIds.delete(id);
    if (this.pendingIds.size) setTimeout(() => this.lookUp(), 20);
    this.open?.redraw();
    this.draw();
  }

  /** Switch to the previous or next chat on Alt+arrow. */
  key(event) {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!event.altKey || !step) return;
    event.preventDefault();
    const links = [...this.list.querySelectorAll("a")];
    const at = links.findIndex((link) => link.getAttribute("aria-current"));
    links[(at + step + links.length) % links.length]?.click();
  }
}

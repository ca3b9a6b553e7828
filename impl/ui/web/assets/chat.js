// One chat: its messages and its input field.

import { NoResponse, RequestRejected, coalesced, isChatLost } from "./cluster.js";
import { MessageLog, isText } from "./message_log.js";
import { namesIn } from "./mentions.js";
import { HistoryWindow } from "./history_window.js";
import { ChatHeader, entryOf } from "./chat_header.js";
import { ChatMembers } from "./chat_members.js";
import { MarkdownCache } from "./markdown_cache.js";
import { MentionCompletion } from "./mention_completion.js";
import { directionOf, previewOf, textOf } from "./message_text.js";
import { draftOf, saveDraft } from "./drafts.js";
import { rowOf } from "./message_row.js";
import { limitLength } from "./text_limit.js";
import { checkForChanges } from "./unannounced_changes.js";
import { CLOSED_ACCOUNT } from "./user_names.js";
import { h, reuseIfEqual, setChildren } from "./dom.js";

const PAGE = 60; // messages per request
const MAX_PAGE = 250; // the largest that a node allows
const TYPING_MS = 3000; // interval between typing notifications
const MAX_CHARACTERS = 4000; // of a message
const ROLES = new Set(["owner", "moderator", "member", "leave", "remove"]); // kinds of messages that may change a role
const MEMBERSHIPS = new Set(["join", "leave", "remove"]);
const INVITATIONS_AND_BANS = new Set(["invite", "uninvite", "decline", "ban", "unban"]);

export class Chat {
  constructor(chats, item) {
    this.chats = chats;
    this.id = item.chat_id;
    this.log = new MessageLog(); // the end of the chat
    this.history = null; // older messages, while they are shown instead of the end
    this.jumpTarget = 0; // the message to jump to
    this.firstNew = 0; // the first unread message when the chat was opened
    this.rows = new Map(); // elements by sequence number
    this.unsent = new WeakMap(); // elements by outbox message
    this.membersDialog = null; // the last one opened
    this.subject = null; // the message being replied to or edited: {kind, message}
    this.newestId = BigInt(this.id);
    this.poll = coalesced(() => this.pollOnce());
    const redraw = () => this.element.isConnected && this.redraw(); // otherwise it is redrawn when it is opened
    this.markdown = new MarkdownCache(chats.cluster, redraw);
    this.members = new ChatMembers(this, () => (this.completion.update(), redraw()));
    this.update(item);
    this.build();
    this.text.value = draftOf(this);
  }

  update(item) {
    this.item = item;
    this.storedName = item.name;
    this.other = item.user_id; // the other user of a direct chat, which has no name
    this.topic = item.topic;
    const isRecent = item.as_of >= (this.length ?? 0); // otherwise the item is stale
    this.length = Math.max(item.as_of, this.length ?? 0);
    if (isRecent && item.read >= (this.read ?? 0)) { // otherwise the user has since read further
      this.read = item.read;
      this.unread = item.unread;
      this.mentions = item.mentions;
    }
    if (this.element) this.drawName();
    if (this.log.entries.size && this.length > this.log.last) this.loadNewer();
  }

  get name() {
    return this.other ? this.chats.nameOf(this.other) : this.storedName;
  }

  /** Whether this is a direct chat with a closed account. */
  get isReadOnly() {
    return Boolean(this.other) && this.name === CLOSED_ACCOUNT;
  }

  /** Whether the user sees new messages. */
  get isShown() {
    return this.chats.open === this && !this.history && document.visibilityState === "visible";
  }

  get shownLog() {
    return this.history ?? this.log;
  }

  get isAtEnd() {
    return this.messages.scrollHeight - this.messages.scrollTop - this.messages.clientHeight < 80;
  }

  /** Return the chat's entry in the list. */
  entry() {
    return entryOf(this);
  }

  build() {
    this.messages = h("div", { className: "messages", role: "log", "aria-label": "Messages", tabIndex: 0, onscroll: () => this.onScroll() });
    this.staysAtEnd = true; // keeps the scroll position when an on-screen keyboard opens
    new ResizeObserver(() => this.staysAtEnd && (this.messages.scrollTop = this.messages.scrollHeight)).observe(this.messages);
    this.waiting = h("div", { className: "waiting" });
    this.newLine = h("p", { className: "day new" }, "New messages");
    this.toEnd = h("button", { className: "to-end", onclick: () => this.showEnd() }, "Newest messages ↓");
    this.about = h("div", { className: "about", hidden: true });
    this.text = h("textarea", {
      rows: 1,
      "aria-label": "Message",
      oninput: () => (this.inputChanged(), this.reportTyping()),
      onkeydown: (event) => this.key(event),
    });
    this.counter = limitLength(this.text, MAX_CHARACTERS);
    this.completion = new MentionCompletion(this.text, this.members, () => this.inputChanged());
    this.header = new ChatHeader(this);
    this.element = h(
      "section",
      { className: "pane" },
      this.header.element,
      this.messages,
      (this.writing = h("p", { className: "writing", role: "status" })),
      h("form", { onsubmit: (event) => (event.preventDefault(), this.send()) }, this.completion.element, this.about, this.text, (this.sendButton = h("button", null, "Send")), this.counter),
    );
    this.drawName();
  }

  // --- Updates ---

  async show() {
    this.firstNew = this.read && this.unread ? this.read + 1 : 0; // a user who has just joined starts at the end
    this.inputChanged(); // for a draft
    if (this.log.entries.size) {
      this.redraw();
      this.poll();
    } else await this.load();
    if (this.jumpTarget) return this.goTo(this.jumpTarget);
    if (this.firstNew && this.firstNew < this.log.first) await this.goTo((this.jumpTarget = this.firstNew));
    else this.showEnd();
    if (this.newLine.isConnected) this.newLine.scrollIntoView({ block: "start" });
    if (matchMedia("(pointer: fine)").matches) this.text.focus({ preventScroll: true });
  }

  showEnd() {
    if (this.history) {
      this.history = null;
      this.redraw();
    }
    this.messages.scrollTop = this.messages.scrollHeight;
    this.markRead();
  }

  async load() {
    const [{ items, as_of }, roles] = await Promise.all([this.page(this.length + 1), this.request("GET", "/roles")]);
    this.roles = roles;
    this.log = new MessageLog();
    this.rows.clear();
    this.length = Math.max(as_of, this.length);
    this.log.add(items);
    this.redraw();
  }

  /** Make a request about this chat. If the chat is gone, reload the chat list, which notifies the user. */
  async request(method, path, options) {
    try {
      return await this.chats.cluster.request(method, `/v1/chats/${this.id}${path}`, options);
    } catch (error) {
      if (isChatLost(error)) this.chats.stream.refresh();
      throw error;
    }
  }

  page(before, limit = PAGE) {
    return this.request("GET", `/messages?before=${before}&limit=${limit}`);
  }

  async readAfter(seq, limit = MAX_PAGE) {
    return (await this.request("GET", `/messages?after=${seq}&limit=${limit}`)).items;
  }

  /** Yield pages that cover the entries from ``first`` to ``last``. */
  async *pagesBetween(first, last) {
    for (let seq = first; seq <= last; ) {
      const items = await this.readAfter(seq - 1, Math.min(last - seq + 1, MAX_PAGE));
      if (!items.length) return; // the chat is being deleted
      yield items;
      seq = items.at(-1).seq + 1;
    }
  }

  /** Look for changes that no event reports. After a failure, the next poll tries again. */
  async pollOnce() {
    try {
      await Promise.all([checkForChanges(this), this.loadReactions()]);
    } catch (error) {
      if (!(error instanceof RequestRejected || error instanceof NoResponse)) throw error;
    }
  }

  async loadReactions() {
    if (await this.history?.loadReactions(this.log, (first, last) => this.pagesBetween(first, last))) this.redraw();
  }

  /** Add newly posted messages. */
  receive(items) {
    const newest = items.at(-1);
    const fresh = items.filter((item) => item.seq > this.length && item.author !== this.chats.me.user_id);
    const texts = fresh.filter(isText).map((item) => item.text);
    this.unread += texts.length;
    this.mentions += texts.filter((text) => namesIn(text).includes(this.chats.me.username)).length;
    this.length = Math.max(newest.seq, this.length);
    this.newestId = BigInt(newest.message_id);
    if (items.some((item) => MEMBERSHIPS.has(item.kind))) this.members.isStale = true;
    if (items.some(({ kind }) => [MEMBERSHIPS, ROLES, INVITATIONS_AND_BANS].some((kinds) => kinds.has(kind)))) this.membersDialog?.reloadIfOpen();
    if (this.log.entries.size) {
      if (items[0].seq > this.log.last + 1) return this.loadNewer();
      if (items.some((item) => ROLES.has(item.kind))) this.loadRoles();
      if (this.element.isConnected && items.some(({ kind }) => kind === "leave")) this.poll(); // an account may have been closed
      for (const item of items) this.history?.recordChange(item);
      const changed = this.log.add(items);
      this.redraw(items.some(({ kind }) => kind === "edit" || kind === "delete") ? null : changed); // these also affect quotations and reactions
    }
    const presence = this.chats.presence.get(this.id);
    if (presence) {
      const gone = items.map(({ kind, author, text }) => (kind === "leave" ? author : kind === "remove" && text));
      presence.here = presence.here.filter((id) => !gone.includes(id));
      presence.typing = presence.typing.filter((id) => !gone.includes(id) && !items.some((item) => item.author === id));
    }
    this.drawPresence();
    if (this.isShown) this.markRead();
    this.chats.draw();
  }

  /** Return the other members who are ``here`` or ``typing``. */
  othersWho(what) {
    return (this.chats.presence.get(this.id)?.[what] ?? []).filter((id) => id !== this.chats.me.user_id);
  }

  /** Draw what depends on the chat's name, which in a direct chat is that of the other user. */
  drawName() {
    this.header.draw();
    this.element.setAttribute("aria-label", this.name);
    this.text.disabled = this.sendButton.disabled = this.isReadOnly;
    this.text.placeholder = this.isReadOnly ? "This account was closed" : "Write a message";
  }

  drawPresence() {
    this.drawName();
    const typing = this.othersWho("typing").map((id) => this.chats.nameOf(id));
    const who = typing.length > 2 ? typing.length : typing.join(" and ");
    const status = typing.length ? `${who} ${typing.length > 1 ? "are" : "is"} typing …` : "";
    if (this.writing.textContent !== status) this.writing.textContent = status; // screen readers announce every assignment
    if (this.other) this.chats.draw();
  }

  /** Load the roles, which determine the messages that the user can delete. */
  async loadRoles() {
    this.roles = await this.request("GET", "/roles");
    this.redraw();
  }

  /** Load the missing messages at the end. */
  async loadNewer() {
    if (this.isLoadingNewer) return;
    this.isLoadingNewer = true;
    try {
      while (this.log.last < this.length) this.receive(await this.readAfter(this.log.last));
    } finally {
      this.isLoadingNewer = false;
    }
  }

  /** Move the read marker, which all of the user's devices share. */
  markRead() {
    this.unread = this.mentions = 0;
    this.chats.draw();
    if (this.read >= this.length) return;
    this.read = this.length;
    clearTimeout(this.marking);
    const { stream } = this.chats;
    const mark = () => stream.requestInEpoch(stream.epoch, "PUT", `/v1/chats/${this.id}/marker`, { body: { read: this.read } });
    this.marking = setTimeout(() => mark().catch(() => {}), 500);
  }

  /** Load more messages when scrolled near either end, keeping the scroll position. */
  async onScroll() {
    const { history } = this;
    this.staysAtEnd = this.isAtEnd && !history;
    const needsOlder = this.messages.scrollTop <= 200 && this.shownLog.first > 1;
    if (this.isLoading || !(needsOlder || (history && this.isAtEnd))) return;
    this.isLoading = true;
    await this.loadMore(history, needsOlder).finally(() => (this.isLoading = false));
    if (this.history !== history) return;
    if (history?.mergeInto(this.log)) {
      this.history = null;
      this.markRead();
    }
    const { scrollTop, scrollHeight } = this.messages;
    this.redraw();
    this.messages.scrollTop = needsOlder ? this.messages.scrollHeight - scrollHeight + scrollTop : scrollTop;
    await this.loadReactions();
  }

  async loadMore(history, needsOlder) {
    if (!history) this.log.add((await this.page(this.log.first)).items);
    else if (needsOlder) await history.loadOlder();
    else await history.loadNewer();
  }

  /** Jump to a message of any age, now or once the chat is open. */
  async find(seq) {
    this.jumpTarget = seq;
    if (this.chats.open === this && this.log.entries.size) await this.goTo(seq);
  }

  async goTo(seq) {
    if (!document.getElementById(`m${seq}`)) {
      const history = new HistoryWindow(async (around, limit) => (await this.request("GET", `/messages?around=${around}&limit=${limit}`)).items);
      await history.begin(seq);
      if (this.jumpTarget !== seq) return; // superseded by another jump
      this.history = history.mergeInto(this.log) ? null : history;
      this.redraw();
    }
    this.jumpTarget = 0;
    const message = document.getElementById(`m${seq}`);
    message?.scrollIntoView({ block: "center" });
    message?.focus();
    if (this.isShown) this.markRead();
    this.loadReactions();
  }

  // --- Rendering ---

  /** Redraw the messages whose sequence numbers are in ``changed`` (default: all). */
  redraw(changed = null) {
    this.drawPresence();
    const restorePosition = this.savePosition();
    const rows = [];
    let before = null;
    for (const message of this.shownLog.shown()) {
      const old = this.rows.get(message.seq);
      const isSame = old && changed && !changed.has(message.seq);
      const row = isSame ? old : reuseIfEqual(this.rows, message.seq, rowOf(this, message, before));
      if (before?.seq < this.firstNew && message.seq >= this.firstNew) rows.push(this.newLine);
      rows.push(row);
      before = message;
    }
    setChildren(this.messages, [...rows, this.history ? this.toEnd : this.waiting]);
    this.drawPending();
    restorePosition();
  }

  /** Return a function that scrolls back to what the user sees now: the end, or else the first message in view. */
  savePosition() {
    const { messages } = this;
    if (this.isAtEnd && !this.history) return () => (messages.scrollTop = messages.scrollHeight);
    const articles = [...messages.querySelectorAll("article")].filter((one) => one.id);
    const inView = articles.filter((one) => one.offsetTop >= messages.scrollTop && one.offsetTop < messages.scrollTop + messages.clientHeight);
    const anchor = inView.find((one) => one === document.activeElement) ?? inView[0] ?? articles.findLast((one) => one.offsetTop < messages.scrollTop);
    const distance = anchor?.offsetTop - messages.scrollTop;
    return () => {
      const shift = document.getElementById(anchor?.id)?.offsetTop - messages.scrollTop - distance;
      if (Math.abs(shift) >= 1) messages.scrollTop += shift; // any assignment would interrupt smooth scrolling
    };
  }

  /** Draw the unacknowledged messages below the others. */
  drawPending() {
    const { isAtEnd } = this;
    const texts = this.chats.outbox.of(this.id).filter((one) => one.refusal || !["react", "delete"].includes(one.message.kind));
    setChildren(this.waiting, texts.map((one) => reuseIfEqual(this.unsent, one, this.unsentRow(one))));
    if (isAtEnd && !this.history) this.messages.scrollTop = this.messages.scrollHeight;
  }

  unsentRow(one) {
    return h(
      "article",
      { className: "message mine" },
      one.refusal ? h("p", { className: "text", dir: "auto" }, one.message.text ?? "a deletion") : textOf(this, one.message.text),
      one.refusal
        ? h("p", { className: "problem" }, one.refusal, " ", h("button", { className: "plain", onclick: () => this.chats.outbox.drop(one) }, "Discard"))
        : h("small", null, "sending …"),
    );
  }

  // --- Input ---

  sendAbout(message, kind, text) {
    this.chats.outbox.add(this.id, { text, kind, about: message.seq });
  }

  compose(kind, message) {
    this.cancelSubject();
    this.subject = { kind, message };
    this.about.replaceChildren(
      h("p", { className: "preview" }, kind === "edit" ? "Editing" : [h("b", null, "Replying to "), ...previewOf(this, message)]),
      h("button", { type: "button", className: "plain", onclick: () => this.cancelSubject() }, "Cancel"),
    );
    this.about.hidden = false;
    if (kind === "edit") this.text.value = message.text;
    this.inputChanged();
    this.text.focus();
  }

  cancelSubject() {
    if (this.subject?.kind === "edit") this.text.value = draftOf(this);
    this.subject = null;
    this.about.hidden = true;
    this.inputChanged();
  }

  /** Report that the user is typing. */
  reportTyping() {
    if (!this.text.value || Date.now() - (this.typedAt ?? 0) < TYPING_MS) return;
    this.typedAt = Date.now();
    this.request("PUT", "/typing", { timeout_ms: 0 }).catch(() => {});
  }

  send() {
    const text = this.text.value.replace(/^\s*\n/, "").trimEnd(); // pasted code keeps its indentation
    if (!text || !this.text.reportValidity()) return;
    const subject = this.subject;
    this.text.value = "";
    this.typedAt = 0;
    this.cancelSubject();
    this.completion.update();
    this.chats.outbox.add(this.id, subject ? { text, kind: subject.kind, about: subject.message.seq } : { text });
    this.showEnd();
  }

  key(event) {
    if (this.completion.key(event)) return;
    const addsLine = event.shiftKey || matchMedia("(pointer: coarse)").matches; // on-screen keyboards have no Shift+Enter
    if (event.key === "Enter" && !addsLine && !event.isComposing) {
      event.preventDefault();
      this.send();
    } else if (event.key === "Escape") this.cancelSubject();
    else if (event.key === "ArrowUp" && !this.text.value && !event.altKey && !this.chats.outbox.of(this.id).length) {
      const mine = this.log.shown().filter((one) => one.author === this.chats.me.user_id && isText(one) && !one.isDeleted);
      if (mine.length) this.compose("edit", mine.at(-1));
    }
  }

  inputChanged() {
    if (this.subject?.kind !== "edit") saveDraft(this, this.text.value);
    this.counter.update();
    this.text.dir = directionOf(this.text.value);
    this.text.style.height = "auto";
    const borders = this.text.offsetHeight - this.text.clientHeight; // height includes borders, scrollHeight does not
    this.text.style.height = `${this.text.scrollHeight + borders}px`; // the style sheet sets the maximum
  }
}

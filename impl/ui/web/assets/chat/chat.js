// One chat: connects its summary and its events to its header, its messages, its read marker and its input field.

import { ChatHeader } from "./chat_header.js";
import { ChatMembers } from "./chat_members.js";
import { coalesced, isChatLost, sleep } from "../cluster/cluster.js";
import { Composer } from "../composing/composer.js";
import { h, setText } from "../widgets/dom.js";
import { MarkdownCache } from "../messages/markdown_cache.js";
import { MessageList } from "../messages/message_list.js";
import { departingUserOf, isText } from "../messages/message_kinds.js";
import { Mentions } from "../messages/mentions.js";
import { OutsiderNotice } from "./outsider_notice.js";
import { ReadMarker } from "../messages/read_marker.js";
import { CLOSED_ACCOUNT } from "../accounts/user_names.js";

const FAILOVER_MS = 1000; // a load that takes other nodes longer than this is shown as failed
const BADGE_DELAY_MS = 200; // lets a message be read before it is counted in the list and the title
const ROLES = new Set(["owner", "moderator", "member", "leave", "remove", "ban"]); // kinds of messages that may change a role
const MEMBERSHIPS = new Set(["join", "leave", "remove"]);
const INVITATIONS_AND_BANS = new Set(["invite", "uninvite", "decline", "ban", "unban"]);

export class Chat {
  constructor(chats, item) {
    this.chats = chats;
    this.id = item.chat_id;
    this.other = item.user_id; // the other user of a direct chat, which has no name
    this.length = 0; // of the log, as far as the unread counts cover it
    this.roles = null; // until the chat is opened
    this.jumpTarget = 0; // the message at which to open
    this.membersDialog = null; // the last one opened
    this.loadRoles = coalesced(() => this.readRoles());
    this.drawBadgesSoon = coalesced(() => sleep(BADGE_DELAY_MS).then(() => chats.draw()));

    this.marker = new ReadMarker(this);
    this.markdown = new MarkdownCache(chats.cluster, () => this.redraw());
    this.mentions = new Mentions(this);
    this.members = new ChatMembers(this, () => {
      this.composer.completion.update();
      this.list.draw();
    });
    this.build();
    this.update(item);
  }

  build() {
    this.header = new ChatHeader(this);
    this.list = new MessageList(this);
    this.composer = new Composer(this);
    this.outsiders = new OutsiderNotice(this);
    this.messages = this.list.element;
    this.writing = h("p", { className: "writing", role: "status" });
    const activity = h("div", { className: "activity" }, this.writing, this.list.buttons.element);
    this.element = h("section", { className: "pane" }, this.header.element, this.messages, this.list.status, this.outsiders.element, activity, this.composer.element);
    for (const part of [this.composer.element, activity, this.list.waiting, this.outsiders.element]) this.composer.keepFocusOver(part);
    new ResizeObserver(() => this.list.viewChanged()).observe(this.composer.completion.element); // it covers messages
  }

  get name() {
    return this.other ? this.chats.nameOf(this.other) : this.item.name;
  }

  get topic() {
    return this.item.topic;
  }

  /** Whether this is a direct chat with a closed account. */
  get isReadOnly() {
    return Boolean(this.other) && this.name === CLOSED_ACCOUNT;
  }

  get isOpen() {
    return this.list.timeline.isOpen;
  }

  /** Whether the user sees new messages as they arrive. */
  get isShown() {
    return this.list.isVisible && this.list.isAtEnd;
  }

  // --- Navigation ---

  /** Called once the chat's element is in the document. */
  open() {
    this.composer.inputChanged(); // for a draft
    this.composer.subject.reload();
    this.drawPresence();
    this.list.open(this.jumpTarget);
    this.jumpTarget = 0;
    this.loadRoles();
    this.reloadNames();
    if (matchMedia("(pointer: fine)").matches) this.composer.text.focus({ preventScroll: true });
  }

  close() {
    this.list.timeline.close();
    this.list.pending.clear();
    this.list.files.unload();
  }

  /** Free what a closed chat has loaded. */
  discard() {
    this.list.discard();
    this.markdown.clear();
    this.mentions.clear();
    this.members.clear();
  }

  /** See ``MessageCopies``. A closed chat shows the messages that it kept while it opens again, also offline. */
  copies() {
    if (this.isOpen) return [];
    const copyOf = (seq, isCurrent) => ({ chatId: this.id, seq, isCurrent, drop: () => this.isOpen || this.discard() });
    const texts = this.list.timeline.items.filter((item) => isText(item) && !item.deleted);
    const quotes = texts.map(({ quote }) => quote).filter((quote) => quote && !quote.deleted);
    return [
      ...texts.map(({ seq, text }) => copyOf(seq, (now) => now.text === text)),
      ...quotes.map(({ seq, text }) => copyOf(seq, (now) => now.text.startsWith(text))),
    ];
  }

  /** Jump to a message of any age, now or once the chat is open. */
  find(seq) {
    if (this.isOpen) this.list.showMessage(seq);
    else this.jumpTarget = seq;
  }

  // --- Requests ---

  /** Make a request about this chat. If the chat is gone, reload the chat list, which notifies the user. */
  async request(method, path, options) {
    try {
      return await this.chats.cluster.request(method, `/v1/chats/${this.id}${path}`, options);
    } catch (error) {
      if (isChatLost(error)) this.chats.stream.refresh();
      throw error;
    }
  }

  async readTimeline(query) {
    const summary = this.item; // it must not be newer than the page
    const page = await this.request("GET", `/timeline?${query}`, { timeout_ms: FAILOVER_MS });
    this.marker.locateUnread(summary, page.items);
    return page;
  }

  /** Load the roles, which determine the messages that the user can delete. */
  async readRoles() {
    if (!this.isOpen) return;
    this.roles = await this.request("GET", "/roles", { timeout_ms: Infinity, signal: this.chats.stream.ended.signal });
    this.list.draw();
  }

  reloadNames() {
    const authors = this.list.timeline.items.map((item) => item.author);
    this.chats.names.reload([this.other, ...authors].filter(Boolean));
  }

  sendAbout(message, kind, text, display) {
    this.chats.outbox.add(this.id, { text, kind, about: message.seq }, display);
  }

  // --- Updates ---

  /** Look for the changes that no event reports: erased texts, new display names and closed accounts. */
  poll() {
    if (!this.isOpen) return;
    this.list.timeline.invalidate();
    this.composer.subject.reload();
    this.reloadNames();
  }

  /** Take the chat's summary from the list of the user's chats. */
  update(item) {
    this.item = item;
    if (item.as_of > this.length) this.skipTo(item.as_of);
    this.marker.update(item);
    this.drawPresence();
    if (this.isOpen) this.list.viewChanged();
  }

  /** Continue after entries whose events have not arrived, and may never. */
  skipTo(length) {
    this.length = length;
    this.marker.hasUncounted = true;
    this.members.isStale = true;
    this.list.timeline.invalidate();
    this.chats.messageCopies.checkChat(this.id);
    if (this.isOpen) this.loadRoles();
  }

  /** Take an entry from the event stream. */
  receive(event) {
    this.chats.outbox.acknowledge(event); // its response may be lost
    if (event.seq > this.length + 1) {
      this.skipTo(event.seq - 1);
      this.chats.refresher.reread(this);
    }
    if (event.seq > this.length) {
      this.length = event.seq;
      this.marker.receive(event);
      this.list.timeline.receive(event);
      if (this.isOpen && departingUserOf(event) === this.chats.me.user_id) this.startOver();
    }
    if (event.kind === "delete") this.list.files.drop(event.about);
    this.updateMembers(event);
    this.updatePresence(event);
    this.outsiders.receive(event);

    if (this.isShown) this.drawBadgesSoon();
    else this.chats.draw();
  }

  /** Show no message until a node confirms that the user may read it. */
  startOver() {
    this.discard();
    this.list.open(0);
  }

  updateMembers({ kind }) {
    if (MEMBERSHIPS.has(kind)) this.members.isStale = true;
    if ([MEMBERSHIPS, ROLES, INVITATIONS_AND_BANS].some((kinds) => kinds.has(kind))) this.membersDialog?.reloadIfOpen();
    if (ROLES.has(kind)) this.loadRoles();
    if (kind === "leave") this.poll(); // an account may have been closed
  }

  updatePresence(event) {
    const presence = this.chats.presence.get(this.id);
    if (!presence || event.bot) return;
    const departed = departingUserOf(event);
    presence.here = presence.here.filter((id) => id !== departed);
    presence.typing = presence.typing.filter((id) => id !== departed && id !== event.author);
    this.drawPresence();
  }

  /** Return the other members who are ``here`` or ``typing``. */
  othersWho(what) {
    return (this.chats.presence.get(this.id)?.[what] ?? []).filter((id) => id !== this.chats.me.user_id);
  }

  // --- Rendering ---

  redraw() {
    this.composer.subject.draw();
    this.drawPresence();
    this.list.draw();
  }

  /** Draw who is here, and what depends on the chat's name, which in a direct chat is that of the other user. */
  drawPresence() {
    this.header.draw();
    this.composer.draw();
    this.element.setAttribute("aria-label", this.name);

    const typing = this.othersWho("typing").map((id) => this.chats.nameOf(id));
    const who = typing.length > 2 ? typing.length : typing.join(" and ");
    const verb = typing.length > 1 ? "are" : "is";
    const status = typing.length ? `${who} ${verb} typing …` : "";
    setText(this.writing, status);
  }
}

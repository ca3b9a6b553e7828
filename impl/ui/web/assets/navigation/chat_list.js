// The user's chats: the sidebar, and the chat or page that is open beside it.

import { Chat } from "../chat/chat.js";
import { EventStream } from "../cluster/event_stream.js";
import { Invitations } from "./invitations.js";
import { ListRefresher, POLL_MS } from "./list_refresher.js";
import { MessageCopies } from "./message_copies.js";
import { Notifications, countNotifications, titleOf } from "../notifications/notifications.js";
import { Outbox } from "../composing/outbox.js";
import { PAGES, formerChatPage, outsiderPage, pageOf, startPage } from "./pages.js";
import { PreviewCache } from "../files/preview_cache.js";
import { Sidebar } from "./sidebar.js";
import { UnsentPanel } from "../composing/unsent_panel.js";
import { UserNames } from "../accounts/user_names.js";
import { NoResponse, isChatLost } from "../cluster/cluster.js";
import { runTask } from "../widgets/tasks.js";
import { h, isolate, showToast } from "../widgets/dom.js";
import { drawBackLink, drawDialogSigns } from "../notifications/news_signs.js";
import { withdrawNotification } from "../notifications/notification_display.js";
import { watchDrafts } from "../composing/drafts.js";
import { currentRoute } from "./routes.js";
import { isRevisit, markOpened } from "./visits.js";
import { showNewChat } from "../chat/new_chat_dialog.js";

const MAX_RECENT = 8; // chats that keep their messages, so that they open at once and also offline

export class ChatList {
  constructor(cluster, session, { logOut, accountClosed, restored, push }) {
    this.cluster = cluster;
    this.me = session;
    this.push = push;
    this.chats = new Map(); // by id
    this.recent = []; // the chats opened last, newest first
    this.followed = null; // the URL fragment that the open chat has acted on
    this.offersJoin = false; // whether the pane asks before it joins the chat in the URL
    this.isLoaded = false;
    this.isDisconnected = false;
    this.newsCount = 0; // notifications and invitations, as last drawn
    this.presence = new Map(); // present and typing users, by chat id
    this.stream = new EventStream(cluster, {
      chats: (items) => this.updateList(items),
      summaries: (items) => this.updateChats(items),
      message: (item) => this.onMessage(item),
      people: (presence) => {
        this.presence.set(presence.chat_id, presence);
        const chat = this.chats.get(presence.chat_id);
        chat?.drawPresence();
        if (chat?.other) this.draw();
        if (!presence.here.length) this.stream.refresh(); // not even this user: the chat may be deleted
      },
      invitations: () => this.invitations.refresh(),
      connected: (isConnected) => this.setConnected(isConnected),
      polled: () => this.forgetPresence(),
      restored,
    });
    const { signal } = this.stream.ended;
    this.names = new UserNames(cluster, signal, () => (this.open?.redraw(), this.draw()));
    this.previews = new PreviewCache(signal);
    this.refresher = new ListRefresher(this);
    this.invitations = new Invitations(this);
    this.notifications = new Notifications(this, signal);
    this.messageCopies = new MessageCopies(this, signal);
    for (const holder of [this, this.previews, this.notifications]) this.messageCopies.holders.add(holder);
    this.sidebar = new Sidebar(this, { logOut, accountClosed });
    this.pane = h("section", { className: "pane" });
    this.element = h("main", { className: "chats" }, this.sidebar.element, this.pane);
    const changed = (chatId, refusal) => {
      const chat = this.chats.get(chatId);
      chat?.list.draw();
      this.unsent.draw();
      if (isChatLost(refusal)) this.stream.refresh();
      else if (refusal && !chat?.isShown) showToast(refusal.message); // its row is off screen
    };
    const posted = (one, seq) => this.chats.get(one.chatId)?.list.pending.keep(one, seq);
    this.unsent = new UnsentPanel(this);
    this.sidebar.element.insertBefore(this.unsent.element, this.sidebar.element.lastChild);
    this.outbox = new Outbox(cluster, session.user_id, { changed, posted }, this.stream);
    this.outbox.takeOver();
    this.unsent.draw();
    watchDrafts(this, signal);
    addEventListener("keydown", (event) => this.sidebar.key(event), { signal });
    const mayRepeatUrl = () => location.hash === this.followed || this.offersJoin; // which causes no ``hashchange``
    addEventListener("popstate", () => mayRepeatUrl() && this.goTo(location.hash), { signal });
    addEventListener("focus", () => this.draw(), { signal });
    const viewChanged = () => this.open?.list.viewChanged();
    addEventListener("focus", viewChanged, { signal });
    document.addEventListener("visibilitychange", viewChanged, { signal });
    document.addEventListener("close", viewChanged, { signal, capture: true }); // of a dialog
    for (const name of ["resize", "scroll"]) visualViewport.addEventListener(name, viewChanged, { signal });
    this.polling = setInterval(() => document.visibilityState === "visible" && this.open?.poll(), POLL_MS);
    this.stream.start();
  }

  stop() {
    for (const { composer } of this.chats.values()) composer.stop();
    for (const part of [this.stream, this.outbox, this.refresher, this.notifications, this.sidebar, this.pageList]) part?.stop();
    this.recent[0]?.close();
    clearInterval(this.polling);
    document.title = titleOf([], 0);
  }

  get open() {
    return this.chats.get(currentRoute().name);
  }

  /** See ``MessageCopies``. */
  copies() {
    const subjects = [...this.chats.values()].map(({ composer }) => composer.subject);
    return [...this.recent, ...subjects].flatMap((holder) => holder.copies());
  }

  setConnected(isConnected) {
    if (this.isDisconnected === !isConnected) return;
    this.isDisconnected = !isConnected;
    this.sidebar.setConnected(isConnected);
    this.open?.list.drawStatus(); // a narrow screen hides the sidebar
    if (!isConnected) return;

    // The events that were missed include neither deleted chats nor erased texts.
    this.stream.refresh();
    this.open?.poll();
    this.messageCopies.check();
  }

  /** A tab that polls is not told who is online or typing. */
  forgetPresence() {
    if (!this.presence.size) return;
    this.presence.clear();
    this.open?.drawPresence();
    this.draw();
  }

  /** Update the list of the user's chats. */
  updateList(items) {
    const ids = new Set(items.map((item) => item.chat_id));
    for (const chat of this.chats.values()) if (!ids.has(chat.id)) this.removeIfLost(chat);
    this.sidebar.setLoaded();
    this.updateChats(items);
    this.isLoaded = true;
    this.unsent.draw();
    this.route();
  }

  /** Take the summaries of some chats. */
  updateChats(items) {
    if (this.shown === "mentions" && items.some((item) => this.mayChangeMentions(item))) this.pageList.refresh();
    for (const item of items) {
      if (this.chats.has(item.chat_id)) this.chats.get(item.chat_id).update(item);
      else this.chats.set(item.chat_id, new Chat(this, item));

      const chat = this.chats.get(item.chat_id);
      this.notifications.receive(chat, { isBacklog: !this.isLoaded });
      if (chat.marker.needsNewerThan(item)) this.refresher.reread(chat);
    }
    this.draw();
  }

  /** Whether a new summary outdates the list of mentions. It does not count one that another device has read at once. */
  mayChangeMentions({ chat_id, as_of, read, mentions }) {
    const before = this.chats.get(chat_id)?.item;
    return read !== before?.read || (mentions > 0 && as_of > before.as_of);
  }

  /** Handle a chat missing from the list: it was deleted, or the user is no longer a member. */
  async removeIfLost(chat) {
    const options = { timeout_ms: Infinity, signal: this.stream.ended.signal };
    const why = await this.cluster.request("GET", `/v1/chats/${chat.id}/roles`, options).then(() => null, (error) => error);
    if (!isChatLost(why) || !this.chats.delete(chat.id)) return; // or the list is stale
    withdrawNotification(chat.id);
    chat.composer.abandon().then(() => this.unsent.draw());
    chat.list.files.unload();
    this.messageCopies.dropChat(chat.id);
    showToast(why.kind === "unknown-chat" ? `${isolate(chat.name)} was deleted.` : `You are no longer a member of ${isolate(chat.name)}.`);
    if (this.shown === chat) {
      document.querySelectorAll("dialog.panel, dialog.menu").forEach((dialog) => dialog.close());
      location.replace("#");
    }
    this.draw();
  }

  onMessage(item) {
    const chat = this.chats.get(item.chat_id);
    chat?.receive(item);
    this.names.receive(item);
    this.messageCopies.receive(item);
    if (chat?.marker.unread && (item.kind === "delete" || chat.marker.counts(item))) this.refresher.recount(chat);
    // This may have changed the members or the name of a chat.
    if (!chat || !["text", "reply", "edit", "delete", "react"].includes(item.kind)) this.stream.refresh();
  }

  draw() {
    if (this.stream.ended.signal.aborted) return;
    const chats = [...this.chats.values()];
    this.sidebar.draw();
    document.title = titleOf(chats, this.invitations.items.length);
    if (chats.some((chat) => chat.marker.unread || chat.marker.mentions)) this.refresher.poll();
    for (const chat of chats) this.notifications.withdrawIfOutdated(chat);
    this.notifications.drawAppBadge();

    const count = countNotifications(chats) + this.invitations.items.length;
    drawBackLink(count - (this.open?.marker.notifications ?? 0));
    drawDialogSigns(count, { hasGrown: count > this.newsCount });
    this.newsCount = count;
  }

  // --- Navigation ---

  /** Follow a link such as ``messageLink`` returns, even if it is the current URL. */
  goTo(fragment) {
    this.followed = null;
    if (location.hash === fragment) this.route();
    else location.hash = fragment;
  }

  /** Show the message, chat or page named in the URL. Only a newly followed link to a whole chat joins it unasked. */
  async route() {
    const { name, seq } = currentRoute();
    const chat = this.open;
    if (chat && this.followed !== location.hash) {
      if (seq) chat.find(seq);
      else if (this.shown === chat && chat.list.target) chat.list.showEnd(); // back from a message to its chat
    }
    this.followed = chat ? location.hash : null;
    if (chat) markOpened();

    const mayJoin = !seq && !isRevisit(); // a search result or a notification may be older than the user's departure
    const isNewLink = this.offersJoin && mayJoin;
    if (this.shown === (chat ?? name) && !isNewLink) return;
    this.shown = chat ?? name;
    this.offersJoin = false;
    this.pageList?.stop();
    this.recent[0]?.close();
    if (chat) {
      this.recent = [chat, ...this.recent.filter((other) => other !== chat)];
      for (const other of this.recent.splice(MAX_RECENT)) other.discard();
      this.setPane(chat.element);
      chat.open();
    } else if (Object.hasOwn(PAGES, name)) {
      const { title, intro, list } = PAGES[name];
      this.pageList = list(this);
      this.setPane(pageOf(title, intro?.(this), this.pageList.element));
      await this.pageList.reload();
    } else if (!/^\d+$/.test(name)) {
      this.setPane(startPage(this), { isOpen: false });
    } else if (!mayJoin) {
      this.offersJoin = true;
      this.setPane(formerChatPage(this, name));
    } else await this.followLink(name);
  }

  /** ``isOpen``: whether the pane replaces the sidebar on a narrow screen. */
  setPane(pane, { isOpen = true } = {}) {
    this.element.classList.toggle("is-open", isOpen);
    this.pane.replaceWith((this.pane = pane));
    this.draw();
  }

  /** Join the chat that the URL names. Keep trying while no node responds and the user waits. */
  async followLink(id) {
    this.offersJoin = false;
    this.setPane(pageOf("Opening the chat …"));
    while (this.shown === id && !this.stream.ended.signal.aborted) {
      try {
        return await this.enter(id);
      } catch (error) {
        if (this.shown === id) this.setPane(outsiderPage(this, id, error));
        if (!(error instanceof NoResponse)) return;
      }
    }
  }

  async enter(id, task) {
    await this.cluster.request("PUT", `/v1/chats/${id}/members/me`, { task });
    if (currentRoute().name === id) markOpened(); // the page may be discarded before the list arrives
    await this.stream.refresh();
  }

  /** Become a member of a chat, and open it. */
  join(id) {
    const isDone = async () => Boolean(await this.find((chat) => chat.id === id));
    function open({ signal }) {
      if (!signal.aborted && currentRoute().name !== id) location.hash = id; // keeps a link to a message
    }
    return runTask("Join the chat", { submit: (task) => this.enter(id, task), isDone, done: open });
  }

  openDirect(userId) {
    let id;
    const submit = async (task) => {
      id = (await this.cluster.request("PUT", `/v1/users/${userId}/chat`, { task })).chat_id;
    };
    const isDone = async () => {
      id = (await this.find((chat) => chat.other === userId))?.id;
      return Boolean(id);
    };
    const done = async ({ signal }) => {
      await this.stream.refresh();
      if (!signal.aborted) location.hash = id;
    };
    return runTask(`Message ${this.nameOf(userId)}`, { submit, isDone, done });
  }

  /** Read the list of chats, and return one that ``matches``, if any. */
  async find(matches) {
    await this.stream.refresh();
    return [...this.chats.values()].find(matches);
  }

  create() {
    return showNewChat(this);
  }

  /** Return a user's name. Chats are redrawn when missing names arrive. */
  nameOf(id) {
    return this.names.get(id);
  }
}

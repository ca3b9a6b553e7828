// Rereads the summaries of chats when their counts may differ from the node's.
//
// Only a node knows whether a message mentions or notifies the user, and what a deletion removes. No event reports that
// texts were erased, or that another tab or device has read or muted a chat.

import { coalesced, newTransactionId, sleep } from "../cluster/cluster.js";

const SOON_MS = 400; // events within this time share one request
const UNFOCUSED_MS = 1000; // the same in the other tabs, which may be many, and share the user's rate limit
export const POLL_MS = 15_000; // of the list while anything is unread, and of the open chat
const TAB_SIGNAL = "telegraft.changed";

export class ListRefresher {
  constructor(chats) {
    this.stream = chats.stream;
    this.stale = new Map(); // by chat: whether only its counts are in doubt
    this.timer = null;
    this.refreshSoon = coalesced(() => this.refreshStale());

    const { signal } = this.stream.ended;
    const onStorage = ({ key, newValue }) => {
      const chat = key === TAB_SIGNAL && chats.chats.get(newValue?.split(" ")[0]);
      if (chat) this.reread(chat);
    };
    addEventListener("storage", onStorage, { signal });
    addEventListener("focus", () => this.stream.refresh(), { signal });
  }

  stop() {
    clearTimeout(this.timer);
  }

  /** Read a chat's summary soon. */
  reread(chat) {
    this.stale.set(chat, false);
    this.refreshSoon();
  }

  /** The same, unless the user has read the whole chat by then. */
  recount(chat) {
    if (!this.stale.has(chat)) this.stale.set(chat, true);
    this.refreshSoon();
  }

  async refreshStale() {
    if (!this.stale.size) return;
    await sleep(document.hasFocus() ? SOON_MS : UNFOCUSED_MS);
    const due = [...this.stale].filter(([chat, isOnlyCounts]) => !isOnlyCounts || chat.marker.read < chat.length);
    this.stale.clear();
    await this.stream.refreshChats(due.map(([chat]) => chat.id));
  }

  poll() {
    this.timer ??= setTimeout(() => {
      this.timer = null;
      this.stream.refresh();
    }, POLL_MS);
  }

  /** Make the browser's other tabs reread a chat's summary. */
  tellOtherTabs(chat) {
    localStorage.setItem(TAB_SIGNAL, `${chat.id} ${newTransactionId()}`); // only a new value causes an event
  }
}

// Rereads the list of chats when its unread counts may differ from the node's.
//
// New messages are counted as they arrive. The page cannot count what a deletion removes, and no event reports that
// texts were erased, or that another tab or device has read or muted a chat.

const SOON_MS = 400; // deletions within this time share one request
export const POLL_MS = 15_000; // of the list while anything is unread, and of the open chat
const TAB_SIGNAL = "telegraft.changed";

export class ListRefresher {
  constructor(stream) {
    this.stream = stream;
    this.due = Infinity;
    const { signal } = stream.ended;
    addEventListener("storage", ({ key }) => key === TAB_SIGNAL && this.soon(), { signal });
    addEventListener("focus", () => this.soon(), { signal });
  }

  stop() {
    clearTimeout(this.timer);
  }

  soon() {
    this.within(SOON_MS);
  }

  poll() {
    this.within(POLL_MS);
  }

  within(delay_ms) {
    if (this.due <= performance.now() + delay_ms) return;
    this.due = performance.now() + delay_ms;
    clearTimeout(this.timer);
    this.timer = setTimeout(() => ((this.due = Infinity), this.stream.refresh()), delay_ms);
  }

  /** Make the browser's other tabs reread their lists, unless ``change`` is the same as last time. */
  tellOtherTabs(change) {
    localStorage.setItem(TAB_SIGNAL, change);
  }
}

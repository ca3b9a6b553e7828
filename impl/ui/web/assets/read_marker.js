// A chat's read marker and unread counts.
//
// The marker says that everything up to it has been read, so it must not pass a message that was never on screen. The
// tab collects *cleared* ranges of the log: messages that the user has seen, and entries that never count as unread. The
// marker moves through the range that touches it. Later ranges wait until the user has seen the messages in between.

import { coalesced, sleep } from "./cluster.js";
import { namesIn } from "./mentions.js";
import { isText } from "./message_kinds.js";

const SAVE_DELAY_MS = 400; // moves within this time share one request
const MAX_COUNT = 100; // a node counts no further
const MAX_RANGES = 200; // those farthest from the marker are forgotten

export class ReadMarker {
  constructor(chat) {
    this.chat = chat;
    this.read = 0;
    this.saved = 0; // the cluster's marker is at least here
    this.unread = 0;
    this.mentions = 0;
    this.hasUncounted = false; // whether events were skipped since the counts were taken
    this.cleared = []; // {after, last}, ascending and not adjacent
    this.arrivals = []; // {seq, isMention} of the newest unread messages that came as events
    this.save = coalesced(() => this.saveOnce());
  }

  /** Whether a message counts as unread while it is beyond the marker. */
  counts(message) {
    return isText(message) && Boolean(message.text) && message.author !== this.chat.chats.me.user_id;
  }

  isMention({ text }) {
    return text.includes("@") && namesIn(text).includes(this.chat.chats.me.username);
  }

  isCleared(seq) {
    return seq <= this.read || this.cleared.some(({ after, last }) => after < seq && seq <= last);
  }

  isUnseen(message) {
    return this.counts(message) && !this.isCleared(message.seq);
  }

  /** The last entry up to which everything is cleared. */
  get reach() {
    const [range] = this.cleared;
    return range?.after <= this.read ? range.last : this.read;
  }

  /** Take the counts from a summary of the chat that includes all events so far. */
  update({ read, unread, mentions }) {
    if (read < this.read) return; // the user has since read further
    this.setRead(read);
    this.saved = read;
    this.unread = unread;
    this.mentions = mentions;
    this.hasUncounted = false;
  }

  /** Whether a summary was too old for its counts to be used, and there may be something to count. */
  needsNewerThan(summary) {
    const isTooOld = summary.as_of < this.chat.length || summary.read < this.saved;
    return isTooOld && (this.unread > 0 || this.mentions > 0 || this.hasUncounted);
  }

  /** Count an entry that is newer than the last summary. */
  receive(event) {
    if (event.kind === "delete") this.clear(event.about - 1, event.about);
    if (!this.counts(event)) return this.clear(event.seq - 1, event.seq);
    if (event.seq <= this.read) return; // a page of the timeline was ahead of the event stream

    const isMention = this.isMention(event);
    this.unread += 1;
    if (isMention) this.mentions += 1;
    this.arrivals = [...this.arrivals, { seq: event.seq, isMention }].slice(-MAX_COUNT);
  }

  /** If ``items`` has all the unread messages that an earlier ``summary`` counted, clear what comes before them. */
  locateUnread(summary, items) {
    const unread = items.filter((item) => this.counts(item) && summary.read < item.seq && item.seq <= summary.as_of);
    if (summary.unread >= MAX_COUNT || unread.length < summary.unread) return;
    this.clear(0, unread.length ? unread[0].seq - 1 : summary.as_of);
  }

  /** Record that the messages with the sequence numbers ``seen`` were on screen, and move the marker if possible. */
  see(seen, { items, hasOlder }) {
    let after = hasOlder ? items[0].seq - 1 : 0;
    for (const item of items) {
      if (seen.has(item.seq) || !this.isUnseen(item)) continue;
      this.clear(after, item.seq - 1);
      after = item.seq;
    }
    this.clear(after, items.at(-1).seq);
    this.moveTo(this.reach, items);
  }

  /** Skip the unread messages, at the user's request. */
  markAllRead() {
    this.moveTo(this.chat.length, []);
  }

  clear(after, last) {
    if (last <= Math.max(after, this.read)) return;
    const earlier = this.cleared.filter((range) => range.last < after);
    const later = this.cleared.filter((range) => range.after > last);
    const touching = this.cleared.slice(earlier.length, this.cleared.length - later.length);
    const merged = { after: Math.min(after, touching[0]?.after ?? after), last: Math.max(last, touching.at(-1)?.last ?? last) };
    this.cleared = [...earlier, merged, ...later].slice(0, MAX_RANGES);
  }

  setRead(read) {
    this.read = read;
    this.cleared = this.cleared.filter(({ last }) => last > read);
  }

  /** Move the marker. The counts are estimated from ``items`` until the next summary arrives. */
  moveTo(read, items) {
    if (read <= this.read) return;
    if (read >= this.chat.length) {
      this.unread = 0;
      this.mentions = 0;
    } else {
      const passed = items.filter((item) => this.counts(item) && this.read < item.seq && item.seq <= read);
      this.unread = reduced(this.unread, passed.length);
      this.mentions = reduced(this.mentions, passed.filter((item) => this.isMention(item)).length);
    }
    this.setRead(read);
    this.chat.chats.draw();
    this.save();
  }

  /** Store the marker, which all of the user's devices share. */
  async saveOnce() {
    if (this.saved >= this.read) return;
    await sleep(SAVE_DELAY_MS);
    const { chat, read } = this;
    const { stream, refresher } = chat.chats;
    await stream.requestInEpoch(stream.epoch, "PUT", `/v1/chats/${chat.id}/marker`, { body: { read }, timeout_ms: Infinity });
    this.saved = Math.max(read, this.saved);
    refresher.tellOtherTabs(`${chat.id} read ${read}`);
    if (this.read < chat.length) refresher.soon();
  }
}

/** Subtract from a count, unless it is only a lower bound. */
function reduced(count, by) {
  return count >= MAX_COUNT ? count : Math.max(count - by, 0);
}

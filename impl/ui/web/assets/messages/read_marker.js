// A chat's read marker and unread counts.
//
// The marker follows the newest message that the user has seen. It passes ordinary messages that were skipped, but stops
// before one that may notify and was never on screen. Two kinds of ranges of the log let it through:
//
// - *Cleared* ones hold messages that the user has seen, and entries that never count as unread.
// - *Quiet* ones lie before the oldest and after the newest notification of the last summary. Once the marker has passed
//   the oldest, the next summary names the following one.
//
// In a direct chat every message notifies, so one skipped photo would have all later ones pushed while the user watches.
// There, seeing the end clears everything before it.
//
// Unread messages are counted as they arrive. The numbers of mentions and notifications come only from a node's summaries.

import { coalesced, sleep } from "../cluster/cluster.js";
import { isOwn, isText } from "./message_kinds.js";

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
    this.notifications = 0;
    this.lastNotification = 0; // the sequence number of the newest message that notifies
    this.hasUncounted = false; // whether events were skipped since the counts were taken
    this.cleared = []; // {after, last}, ascending and not adjacent
    this.quiet = []; // {after, last}
    this.newestSeen = 0;
    this.arrivals = []; // {seq, text} of the newest unread messages that came as events
    this.save = coalesced(() => this.saveOnce());
  }

  /** Whether a message counts as unread while it is beyond the marker. */
  counts(message) {
    return isText(message) && Boolean(message.text) && !isOwn(message, this.chat.chats.me);
  }

  isMention(message) {
    return this.chat.mentions.of(message).names.includes(this.chat.chats.me.username);
  }

  isCleared(seq) {
    return seq <= this.read || this.cleared.some(({ after, last }) => after < seq && seq <= last);
  }

  isUnseen(message) {
    return this.counts(message) && !this.isCleared(message.seq);
  }

  /** The last entry to which the marker may move. */
  get reach() {
    const skipped = this.quiet.map(({ after, last }) => ({ after, last: Math.min(last, this.newestSeen) }));
    let reach = this.read;
    for (const { after, last } of [...this.cleared, ...skipped].sort((a, b) => a.after - b.after)) {
      if (after <= reach) reach = Math.max(reach, last);
    }
    return reach;
  }

  /** Take the counts from a summary. Events may have overtaken it, in a busy chat every time. */
  update(summary) {
    const { as_of: length, read, unread, mentions, notifications, last_notification: last } = summary;
    const isCurrent = length === this.chat.length && read >= this.read;
    this.notifications = notifications;
    this.lastNotification = last?.seq ?? 0;
    this.mentions = this.read < length ? mentions : 0;
    this.setRead(Math.max(read, this.read));
    this.saved = Math.max(read, this.saved);
    if (isCurrent) {
      this.unread = unread;
      this.hasUncounted = false;
    }

    this.quiet = quietRangesOf(summary);
    if (this.read < this.newestSeen) this.moveTo(this.reach, this.chat.list.timeline.items); // also if the user has left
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

    this.unread += 1;
    this.arrivals = [...this.arrivals, { seq: event.seq, text: event.text }].slice(-MAX_COUNT);
  }

  /** If ``items`` has all the unread messages that an earlier ``summary`` counted, clear what comes before them. */
  locateUnread(summary, items) {
    const unread = items.filter((item) => this.counts(item) && summary.read < item.seq && item.seq <= summary.as_of);
    if (summary.unread >= MAX_COUNT || unread.length < summary.unread) return;
    this.clear(0, unread.length ? unread[0].seq - 1 : summary.as_of);
  }

  /** Record that the messages with the sequence numbers ``seen`` were on screen, and move the marker if possible. */
  see(seen, { items, hasOlder }) {
    this.newestSeen = Math.max(this.newestSeen, ...seen);
    let after = hasOlder ? items[0].seq - 1 : 0;
    for (const item of items) {
      if (seen.has(item.seq) || !this.isUnseen(item)) continue;
      this.clear(after, item.seq - 1);
      after = item.seq;
    }
    this.clear(after, items.at(-1).seq);
    this.moveTo(this.reach, items);
  }

  /** Record that the end of the chat's last item was on screen. */
  seeEnd(items) {
    if (!this.chat.other) return;
    this.clear(0, items.at(-1).seq);
    this.moveTo(this.reach, items);
  }

  /** Skip even the notifications, at the user's request. */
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
    if (read < this.lastNotification) return;
    this.notifications = 0;
    this.lastNotification = 0;
  }

  /** Move the marker. The unread count is estimated from ``items`` until the next summary arrives. */
  moveTo(read, items) {
    if (read <= this.read) return;
    if (read >= this.chat.length) {
      this.unread = 0;
      this.mentions = 0;
    } else {
      const passed = items.filter((item) => this.counts(item) && this.read < item.seq && item.seq <= read);
      this.unread = reduced(this.unread, passed.length);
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
    refresher.tellOtherTabs(chat);
    if (this.read < chat.length) refresher.recount(chat);
  }
}

/** Return the ranges in which a summary rules out notifications. */
function quietRangesOf({ as_of: length, notifications, first_addressed: first = 0, last_notification: newest }) {
  if (newest === null) return [{ after: 0, last: length }];
  const oldest = notifications === 1 ? newest.seq : first;
  return [{ after: 0, last: oldest - 1 }, { after: newest.seq, last: length }];
}

/** Subtract from a count, unless it is only a lower bound. */
function reduced(count, by) {
  return count >= MAX_COUNT ? count : Math.max(count - by, 0);
}

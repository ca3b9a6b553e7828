// Lists of messages from all of the user's chats: search results and mentions.

import { authorNameOf, botMarkOf } from "../messages/authors.js";
import { coalesced, isChatLost, NoResponse } from "../cluster/cluster.js";
import { formatDay, formatTime, h, isolate } from "../widgets/dom.js";
import { POLL_MS } from "./list_refresher.js";
import { MarkdownCache } from "../messages/markdown_cache.js";
import { excerptOf, unstyledTextOf } from "../messages/message_text.js";
import { PagedList } from "../widgets/paged_list.js";
import { linkTo, messageLink } from "./routes.js";
import { fromFirstMatch, wordsIn } from "./text_matching.js";

const PAGE = 50;
const MAX_REREADS = 3; // of a page whose messages may have changed while it was on its way
const NOT_SEARCHABLE = "Search for a few words or numbers. Emoji and punctuation cannot be searched for.";
const TOO_LONG = "This search is too long. Use at most 32 words and 200 characters.";

export function searchResults(chats, text) {
  async function read(cursor, signal) {
    let progress = null;
    const onRetry = ({ reason, detail }) => reason === "indexing" && results.show((progress = detail));
    try {
      return await readPage(chats, `/v1/search?text=${encodeURIComponent(text)}&`, cursor, { signal, onRetry });
    } catch (error) {
      if (error.status === 422) error.message = wordsIn(text).length ? TOO_LONG : NOT_SEARCHABLE;
      throw progress && error instanceof NoResponse ? new Error(progress) : error;
    }
  }

  const results = new FoundMessages(chats, read, { query: text, empty: "No results.", loading: "Searching …" });
  return results;
}

export function mentionList(chats) {
  async function read(cursor, signal) {
    const { items, next } = await readPage(chats, "/v1/users/me/mentions?", cursor, { signal });
    return { items: await withCurrentTexts(chats, items, signal), next }; // the entries keep the text from before any edit
  }

  return new FoundMessages(chats, read, { empty: `Messages that contain @${chats.me.username} appear here.` });
}

/** A list whose rows go when their messages do. ``readItems(cursor, signal)`` returns ``{items, next}``. */
class FoundMessages extends PagedList {
  constructor(chats, readItems, { query = "", ...texts }) {
    super((cursor, signal) => this.readRows(cursor, signal), texts);
    this.chats = chats;
    this.readItems = readItems;
    this.query = query;
    this.items = new WeakMap(); // by row

    const { messageCopies } = chats;
    messageCopies.holders.add(this);
    const check = coalesced(() => messageCopies.check([this]));
    this.polling = setInterval(() => document.visibilityState === "visible" && check(), POLL_MS);
  }

  stop() {
    super.stop();
    clearInterval(this.polling);
    this.chats.messageCopies.holders.delete(this);
  }

  async readRows(cursor, signal) {
    const { chats } = this;
    let { changes } = chats.messageCopies;
    let { items, next } = await this.readItems(cursor, signal);
    await chats.names.load(items.map((item) => item.author));
    for (let reread = 0; reread < MAX_REREADS && changes !== chats.messageCopies.changes; reread++) {
      changes = chats.messageCopies.changes;
      items = await withCurrentTexts(chats, items, signal);
    }
    return { rows: this.rowsOf(items.filter((item) => chats.chats.has(item.chat_id))), next };
  }

  rowsOf(items) {
    const found = items.map((item) => ({ item, excerpt: h("span", { className: "excerpt" }) }));
    const draw = ({ item, excerpt }) => excerpt.replaceChildren(excerptOf(this.shownTextOf(markdown, item)));
    const markdown = new MarkdownCache(this.chats.cluster, () => found.filter(({ excerpt }) => excerpt.isConnected).forEach(draw));
    found.forEach(draw);
    return found.map((one) => {
      const row = rowOf(this.chats, one);
      this.items.set(row, one.item);
      return row;
    });
  }

  /** Only the text as typed has a match in the address of a link. */
  shownTextOf(markdown, item) {
    const unstyled = unstyledTextOf({ markdown }, item);
    return fromFirstMatch(unstyled, this.query) ?? fromFirstMatch(item.text, this.query) ?? unstyled;
  }

  /** See ``MessageCopies``. */
  copies() {
    return this.allRows.map((row) => {
      const { chat_id: chatId, seq, text } = this.items.get(row);
      return { chatId, seq, isCurrent: (now) => now.text === text, drop: (now) => this.drop(row, now) };
    });
  }

  drop(row, now) {
    this.remove(row);
    if (now && !now.deleted) this.refresh(); // the edited text may belong here too
  }
}

async function readPage(chats, path, cursor, options) {
  const { items, next } = await chats.cluster.request("GET", `${path}limit=${PAGE}${cursor ? `&before=${cursor}` : ""}`, options);
  if (items.some((item) => !chats.chats.has(item.chat_id))) await chats.stream.refresh();
  return { items, next };
}

/** Return messages as their chats now show them, without those that are gone. */
async function withCurrentTexts(chats, entries, signal) {
  const current = new Map();
  const chatIds = new Set(entries.map((entry) => entry.chat_id));
  await Promise.all(
    [...chatIds].map(async (chatId) => {
      const seqs = entries.filter((entry) => entry.chat_id === chatId).map(({ seq }) => seq);
      for (const item of await timelineItems(chats, chatId, seqs, signal)) current.set(item.message_id, { ...item, chat_id: chatId });
    }),
  );
  return entries.map((entry) => current.get(entry.message_id)).filter((item) => item && !item.deleted);
}

async function timelineItems(chats, chatId, seqs, signal) {
  try {
    const page = await chats.cluster.request("GET", `/v1/chats/${chatId}/timeline?seqs=${seqs.join(",")}`, { signal });
    return page.items;
  } catch (error) {
    if (isChatLost(error)) return []; // since the messages were listed
    throw error;
  }
}

function rowOf(chats, { item, excerpt }) {
  const chat = chats.chats.get(item.chat_id);
  const sent = new Date(item.sent_at);
  const place = chat.other ? "a direct chat" : isolate(chat.name);
  const mark = item.edited ? " (edited)" : "";
  return h(
    "li",
    null,
    h(
      "a",
      { ...linkTo(chats, messageLink(chat.id, item.seq)), className: item.seq > chat.marker.read ? "found is-unread" : "found" },
      h("small", null, botMarkOf(chats, item), h("b", null, authorNameOf(chats, item)), ` in ${place}, ${formatDay(sent)}, ${formatTime(sent)}${mark}`),
      excerpt,
    ),
  );
}

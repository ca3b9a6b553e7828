// Lists of messages from all of the user's chats: search results and mentions.

import { authorNameOf, botMarkOf } from "../messages/authors.js";
import { isChatLost, NoResponse } from "../cluster/cluster.js";
import { formatDay, formatTime, h, isolate } from "../widgets/dom.js";
import { MarkdownCache } from "../messages/markdown_cache.js";
import { previewOf } from "../messages/message_text.js";
import { PagedList } from "../widgets/paged_list.js";
import { linkTo, messageLink } from "./routes.js";

const PAGE = 50;
const NOT_SEARCHABLE = "Search for a few words or numbers. Emoji and punctuation cannot be searched for.";

export function searchResults(chats, text) {
  async function read(cursor, signal) {
    let progress = null;
    const onRetry = ({ reason, detail }) => reason === "indexing" && results.show((progress = detail));
    try {
      const { items, next } = await readPage(chats, `/v1/search?text=${encodeURIComponent(text)}&`, cursor, { signal, onRetry });
      return { rows: await rowsOf(chats, items), next };
    } catch (error) {
      if (error.status === 422) error.message = NOT_SEARCHABLE;
      throw progress && error instanceof NoResponse ? new Error(progress) : error;
    }
  }

  const results = new PagedList(read, { empty: "No results.", loading: "Searching …" });
  return results;
}

export function mentionList(chats) {
  async function read(cursor, signal) {
    const { items, next } = await readPage(chats, "/v1/users/me/mentions?", cursor, { signal });
    return { rows: await rowsOf(chats, await withCurrentTexts(chats, items, signal)), next };
  }

  return new PagedList(read, { empty: `Messages that contain @${chats.me.username} appear here.` });
}

async function readPage(chats, path, cursor, options) {
  const { items, next } = await chats.cluster.request("GET", `${path}limit=${PAGE}${cursor ? `&before=${cursor}` : ""}`, options);
  if (items.some((item) => !chats.chats.has(item.chat_id))) await chats.stream.refresh();
  return { items, next };
}

/** Return the entries of mentions as their chats now show them. The entries themselves keep the text from before any edit. */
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
    if (isChatLost(error)) return []; // since the mentions were listed
    throw error;
  }
}

async function rowsOf(chats, items) {
  await chats.names.load(items.map((item) => item.author));
  const found = items.filter((item) => chats.chats.has(item.chat_id)).map((item) => ({ item, excerpt: h("span", { className: "excerpt" }) }));
  const draw = ({ item, excerpt }) => excerpt.replaceChildren(previewOf({ chats, markdown }, item).at(-1));
  const markdown = new MarkdownCache(chats.cluster, () => found.filter(({ excerpt }) => excerpt.isConnected).forEach(draw));
  found.forEach(draw);
  return found.map((one) => rowOf(chats, one));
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

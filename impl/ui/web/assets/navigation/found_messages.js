// Lists of messages from all of the user's chats: search results and mentions.

import { authorNameOf, botMarkOf } from "../messages/authors.js";
import { NoResponse } from "../cluster/cluster.js";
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
      return await readPage(chats, `/v1/search?text=${encodeURIComponent(text)}&`, cursor, { signal, onRetry });
    } catch (error) {
      if (error.status === 422) error.message = NOT_SEARCHABLE;
      throw progress && error instanceof NoResponse ? new Error(progress) : error;
    }
  }

  const results = new PagedList(read, { empty: "No results.", loading: "Searching …" });
  return results;
}

export function mentionList(chats) {
  const empty = `Messages that contain @${chats.me.username} appear here.`;
  return new PagedList((cursor, signal) => readPage(chats, "/v1/users/me/mentions?", cursor, { signal }), { empty });
}

async function readPage(chats, path, cursor, options) {
  const { items, next } = await chats.cluster.request("GET", `${path}limit=${PAGE}${cursor ? `&before=${cursor}` : ""}`, options);
  if (items.some((item) => !chats.chats.has(item.chat_id))) await chats.stream.refresh();
  await chats.names.load(items.map((item) => item.author));
  const found = items.filter((item) => chats.chats.has(item.chat_id)).map((item) => ({ item, excerpt: h("span", { className: "excerpt" }) }));
  const draw = ({ item, excerpt }) => excerpt.replaceChildren(previewOf({ chats, markdown }, item).at(-1));
  const markdown = new MarkdownCache(chats.cluster, () => found.filter(({ excerpt }) => excerpt.isConnected).forEach(draw));
  found.forEach(draw);
  return { rows: found.map((one) => rowOf(chats, one)), next };
}

function rowOf(chats, { item, excerpt }) {
  const chat = chats.chats.get(item.chat_id);
  const sent = new Date(item.sent_at);
  const place = chat.other ? "a direct chat" : isolate(chat.name);
  return h(
    "li",
    null,
    h(
      "a",
      { ...linkTo(chats, messageLink(chat.id, item.seq)), className: item.seq > chat.marker.read ? "found is-unread" : "found" },
      h("small", null, botMarkOf(chats, item), h("b", null, authorNameOf(chats, item)), ` in ${place}, ${formatDay(sent)}, ${formatTime(sent)}`),
      excerpt,
    ),
  );
}

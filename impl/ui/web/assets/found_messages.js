// Lists of messages from all of the user's chats: search results and mentions.

import { NoResponse } from "./cluster.js";
import { formatDay, formatTime, h, isolate } from "./dom.js";
import { PagedList } from "./paged_list.js";

const PAGE = 50;

export function searchResults(chats, text) {
  async function read(cursor, signal) {
    let progress = null;
    const onRetry = ({ reason, detail }) => reason === "indexing" && results.show((progress = detail));
    try {
      return await readPage(chats, `/v1/search?text=${encodeURIComponent(text)}&`, cursor, { signal, onRetry });
    } catch (error) {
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
  await chats.loadNames(items.map((item) => item.author));
  return { rows: items.filter((item) => chats.chats.has(item.chat_id)).map((item) => rowOf(chats, item)), next };
}

function rowOf(chats, item) {
  const chat = chats.chats.get(item.chat_id);
  const sent = new Date(item.sent_at);
  const place = chat.other ? "a direct chat" : isolate(chat.name);
  return h(
    "li",
    null,
    h(
      "a",
      { href: `#${chat.id}`, className: item.seq > chat.read ? "found is-unread" : "found", onclick: () => chat.find(item.seq) },
      h("small", null, `${chats.nameOf(item.author)} in ${place}, ${formatDay(sent)}, ${formatTime(sent)}`),
      h("span", { className: "excerpt", dir: "auto" }, item.text),
    ),
  );
}

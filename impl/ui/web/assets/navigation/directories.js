// The directories of open chats and of people, each with a filter field.

import { avatarOf } from "../messages/authors.js";
import { h, isolate } from "../widgets/dom.js";
import { actionButton, showPanel } from "../widgets/forms.js";
import { PagedList, filterField, listRow } from "../widgets/paged_list.js";
import { contains } from "./text_matching.js";

const PAGE = 100;
const USERNAME_START = /^[a-z0-9][a-z0-9._-]{0,63}$/;

const paging = (after) => `limit=${PAGE}${after ? `&after=${after}` : ""}`;

function directory(label, empty, read) {
  const list = new PagedList((cursor, signal) => read(filter.value.trim(), cursor, signal), { empty });
  const filter = filterField(label, list);
  list.element.prepend(filter);
  return list;
}

export function chatDirectory(chats) {
  function rowOf({ chat_id: id, name, topic, is_member: isMember }) {
    const link = h("a", { href: `#${id}`, "aria-label": `Open ${isolate(name)}` }, "Open");
    const control = isMember ? link : actionButton("Join", () => chats.join(id), { "aria-label": `Join ${isolate(name)}` });
    return listRow(isolate(name), topic && isolate(topic), control);
  }

  return directory("Filter by name or topic", "No open chats were found.", async (text, after, signal) => {
    const { items, next } = await chats.cluster.request("GET", `/v1/directory/chats?${paging(after)}`, { signal });
    return { rows: items.filter(({ name, topic = "" }) => contains(`${name} ${topic}`, text)).map(rowOf), next };
  });
}

/** Return a user's row in a list. ``suffix`` follows the name. The second line has the username, which mentions need. */
export function personRow(chats, id, { suffix, about }, ...controls) {
  const name = chats.nameOf(id);
  const username = chats.names.usernameOf(id);
  const details = [username && username !== name && `@${username}`, about && isolate(about)];
  const row = listRow([name, suffix], details.filter(Boolean).join(" · "), ...controls);
  row.prepend(avatarOf(chats, id));
  return row;
}

/** Return the list of people. ``controlsOf(id, name)`` returns what is offered for another user. */
export function peopleDirectory(chats, controlsOf) {
  function rowOf(user) {
    const name = chats.nameOf(user.user_id);
    const controls = user.user_id === chats.me.user_id ? h("small", null, "you") : controlsOf(user.user_id, name);
    return personRow(chats, user.user_id, { about: user.about }, controls);
  }

  // The node finds usernames by prefix at once. Other matches, such as a surname, follow from a scan of everyone.
  return directory("Filter by name", "Nobody was found.", async (typed, cursor, signal) => {
    const text = typed.replace(/^@/, "").toLowerCase();
    const { isScan, after } = cursor ?? { isScan: !USERNAME_START.test(text) };
    const { items, next } = await chats.cluster.request("GET", `/v1/directory/users?${paging(after)}${isScan ? "" : `&prefix=${text}`}`, { signal });
    await chats.names.load([chats.me.user_id]); // the first look-up also tells which names collide
    chats.names.remember(items);
    if (!isScan) return { rows: items.map(rowOf), next: { isScan: !next, after: next } };
    const others = items.filter(({ username, name }) => !text || (!username.startsWith(text) && contains(`${name} ${username}`, text)));
    return { rows: others.map(rowOf), next: next && { isScan, after: next } };
  });
}

/** Show the list of people in a dialog, and return the dialog. */
export function pickPeople(chats, title, controlsOf) {
  const people = peopleDirectory(chats, controlsOf);
  const dialog = showPanel(title, { className: "picker", onclose: () => people.stop() }, people.element);
  people.element.firstChild.focus();
  people.reload();
  return dialog;
}

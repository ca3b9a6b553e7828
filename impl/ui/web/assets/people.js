// The dialog that lists and manages a chat's members. The server enforces permissions.

import { ask, h, say } from "./view.js";

const PAGE = 250;
const RANKS = { member: 0, moderator: 1, owner: 2 };

/** Return a user's role from the response to ``GET .../roles``. */
function roleIn({ owner, moderators }, id) {
  return id === owner ? "owner" : moderators.includes(id) ? "moderator" : "member";
}

/** Whether a user may delete other users' messages. */
export function mayTidy(roles, id) {
  return RANKS[roleIn(roles, id)] > 0;
}

export async function showPeople(chat) {
  const { chats } = chat;
  const { group, me } = chats;
  const place = `/v1/chats/${chat.id}`;
  const [{ items }, known] = await Promise.all([chat.ask("GET", `/members?limit=${PAGE}`), chat.ask("GET", "/roles")]);
  const roleOf = (id) => roleIn(known, id);
  const mine = RANKS[roleOf(me.user_id)];

  /** Run an action and show the reason if it is rejected. */
  async function act(action) {
    dialog.close();
    try {
      await action();
      await chats.live.refresh();
    } catch (error) {
      say(error.message);
    }
  }

  function does(label, action, className = "plain") {
    return h("button", { type: "button", className, onclick: () => act(action) }, label);
  }

  /** Render another member's role, which the owner can change. */
  function roles(id, name) {
    const role = roleOf(id);
    if (mine < RANKS.owner) return role !== "member" && h("small", null, role);
    const options = Object.keys(RANKS).map((one) => h("option", { selected: one === role }, one));
    const isSure = () => select.value !== "owner" || confirm(`Hand ${chat.name} over to ${name}? Then you do not own it any more.`);
    const give = () => isSure() && group.ask("PUT", `${place}/members/${id}/role`, { body: { role: select.value } });
    const select = h("select", { "aria-label": `Role of ${name}`, onchange: () => act(give) }, options);
    return select;
  }

  /** Render the actions available on another member. */
  function actions(id, name) {
    return [
      roles(id, name),
      does("Talk", async () => (location.hash = (await group.ask("PUT", `/v1/users/${id}/chat`)).chat_id)),
      mine > RANKS[roleOf(id)] && does("Remove", () => group.ask("DELETE", `${place}/members/${id}`)),
    ];
  }

  const rows = [me.user_id, ...items.filter((id) => id !== me.user_id)].map((id) => {
    const name = chats.nameOf(id);
    if (id === me.user_id) return h("li", null, h("span", null, `${name} (you)`), mine > 0 && h("small", null, roleOf(id)));
    const isHere = chat.who("here").includes(id) && h("span", { className: "here", role: "img", "aria-label": "is here" });
    return h("li", null, h("span", null, name, isHere), actions(id, name));
  });
  const deletes = () => confirm(`Delete ${chat.name} with all its messages, for everybody? This cannot be undone.`) && group.ask("DELETE", place);
  const dialog = h(
    "dialog",
    { className: "people", "aria-label": `People of ${chat.name}`, onclose: () => dialog.remove() },
    h("header", null, h("h2", null, chat.name), h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Close")),
    h("ul", null, rows),
    h(
      "div",
      { className: "actions" },
      does("Copy link", () => copyLink(chat)),
      does("Invite", () => invite(chat)),
      mine > 0 && does("Rename", () => describe(chat, "name", "Name", chat.name)),
      mine > 0 && does("Topic", () => describe(chat, "topic", "Topic", chat.topic)),
      mine > 0 && does("Make private", () => group.ask("PUT", `${place}/private`)),
      does("Leave", () => confirm(`Leave ${chat.name}?`) && group.ask("DELETE", `${place}/members/me`)),
      mine === RANKS.owner && does("Delete", deletes, "plain danger"),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
}

const linkOf = (chat) => `${location.origin}/#${chat.id}`;

async function copyLink(chat) {
  const copied = navigator.clipboard?.writeText(linkOf(chat)) ?? Promise.reject(); // requires a secure context
  await copied.then(() => say("Copied. Others join by this link."), () => say(linkOf(chat)));
}

async function invite(chat) {
  const { group } = chat.chats;
  const link = linkOf(chat);
  const note = `Then send them this link: ${link}`;
  const name = await ask(`Invite to ${chat.name}`, { label: "Name of a person", action: "Invite", maxLength: 64, note });
  if (!name) return;
  const { items } = await group.ask("GET", `/v1/users?username=${encodeURIComponent(name.toLowerCase())}`);
  if (!items.length) return say(`Nobody here is called ${name}.`);
  await group.ask("PUT", `/v1/chats/${chat.id}/invitations/${items[0].user_id}`);
  say(`${name} may join now.`);
}

async function describe(chat, what, label, value) {
  const text = await ask(chat.name, { label, value, action: "Save" });
  if (text) await chat.chats.group.ask("PUT", `/v1/chats/${chat.id}/${what}`, { body: { [what]: text } });
}

// The dialog that lists and manages a chat's members. The server enforces permissions.

import { h, showModal, showToast } from "./dom.js";
import { field, formDialog } from "./forms.js";

const PAGE = 250;
const RANKS = { member: 0, moderator: 1, owner: 2 };

/** Return a user's role from the response to ``GET .../roles``. */
function roleIn({ owner, moderators }, id) {
  return id === owner ? "owner" : moderators.includes(id) ? "moderator" : "member";
}

/** Whether a user may delete other users' messages. */
export function canModerate(roles, id) {
  return RANKS[roleIn(roles, id)] > 0;
}

export async function showMembers(chat) {
  const { chats } = chat;
  const { cluster, me } = chats;
  const chatPath = `/v1/chats/${chat.id}`;
  const [{ items }, known] = await Promise.all([chat.request("GET", `/members?limit=${PAGE}`), chat.request("GET", "/roles")]);
  const roleOf = (id) => roleIn(known, id);
  const myRank = RANKS[roleOf(me.user_id)];

  /** Run an action and show the reason if it is rejected. */
  async function act(action) {
    dialog.close();
    try {
      await action();
      await chats.stream.refresh();
    } catch (error) {
      showToast(error.message);
    }
  }

  function actionButton(label, action, className = "plain") {
    return h("button", { type: "button", className, onclick: () => act(action) }, label);
  }

  /** Render another member's role, which the owner can change. */
  function roles(id, name) {
    const role = roleOf(id);
    if (myRank < RANKS.owner) return role !== "member" && h("small", null, role);
    const options = Object.keys(RANKS).map((one) => h("option", { selected: one === role }, one));
    const isConfirmed = () => select.value !== "owner" || confirm(`Transfer ${chat.name} to ${name}? You will no longer be its owner.`);
    const give = () => isConfirmed() && cluster.request("PUT", `${chatPath}/members/${id}/role`, { body: { role: select.value } });
    const select = h("select", { "aria-label": `Role of ${name}`, onchange: () => act(give) }, options);
    return select;
  }

  /** Render the actions available on another member. */
  function actions(id, name) {
    return [
      roles(id, name),
      actionButton("Message", async () => (location.hash = (await cluster.request("PUT", `/v1/users/${id}/chat`)).chat_id)),
      myRank > RANKS[roleOf(id)] && actionButton("Remove", () => cluster.request("DELETE", `${chatPath}/members/${id}`)),
    ];
  }

  const rows = [me.user_id, ...items.filter((id) => id !== me.user_id)].map((id) => {
    const name = chats.nameOf(id);
    if (id === me.user_id) return h("li", null, h("span", null, `${name} (you)`), myRank > 0 && h("small", null, roleOf(id)));
    const isHere = chat.othersWho("here").includes(id) && h("span", { className: "online", role: "img", "aria-label": "online" });
    return h("li", null, h("span", null, name, isHere), actions(id, name));
  });
  const deletes = () => confirm(`Delete ${chat.name} with all its messages, for everyone? This cannot be undone.`) && cluster.request("DELETE", chatPath);
  const dialog = showModal(
    { className: "members", "aria-label": `Members of ${chat.name}` },
    h("header", null, h("h2", null, chat.name), h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Close")),
    h("ul", null, rows),
    h(
      "div",
      { className: "actions" },
      actionButton("Copy link", () => copyLink(chat)),
      actionButton("Invite", () => invite(chat)),
      myRank > 0 && actionButton("Rename", () => describe(chat, "name", "Name", chat.name)),
      myRank > 0 && actionButton("Topic", () => describe(chat, "topic", "Topic", chat.topic)),
      myRank > 0 && actionButton("Make private", () => cluster.request("PUT", `${chatPath}/private`)),
      actionButton("Leave", () => confirm(`Leave ${chat.name}?`) && cluster.request("DELETE", `${chatPath}/members/me`)),
      myRank === RANKS.owner && actionButton("Delete", deletes, "plain danger"),
    ),
  );
}

const linkOf = (chat) => `${location.origin}/#${chat.id}`;

async function copyLink(chat) {
  const copied = navigator.clipboard?.writeText(linkOf(chat)) ?? Promise.reject(); // requires a secure context
  await copied.then(() => showToast("Link copied. Others can use it to join."), () => showToast(linkOf(chat)));
}

function invite(chat) {
  const { cluster } = chat.chats;
  const name = h("input", { required: true, autocomplete: "off" });
  const submit = async () => {
    const { items } = await cluster.request("GET", `/v1/users?username=${encodeURIComponent(name.value.trim().toLowerCase())}`);
    if (!items.length) throw new Error(`No user is named ${name.value}.`);
    await chat.request("PUT", `/invitations/${items[0].user_id}`);
  };
  return formDialog(`Invite to ${chat.name}`, { action: "Invite", submit }, field("Username", name));
}

function describe(chat, what, label, value = "") {
  const input = h("input", { value, required: what === "name", autocomplete: "off", dir: "auto" });
  const submit = () => chat.request("PUT", `/${what}`, { body: { [what]: input.value.trim() } });
  return formDialog(chat.name, { submit }, field(label, input));
}

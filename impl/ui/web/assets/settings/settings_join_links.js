// Join links, for administrators: their section of the settings, the dialog that creates one, and the offer to revoke all.

import { showSecret } from "../accounts/credentials.js";
import { formatDay, formatTime, h, isolate, plural } from "../widgets/dom.js";
import { confirmAction, field, formDialog } from "../widgets/forms.js";
import { listRow } from "../widgets/paged_list.js";
import { ifLate } from "../widgets/tasks.js";

const LINKS = "/v1/join-links";
const MAX_LINK_CHATS = 20;
const DAY_S = 86_400;
const LIFETIMES_S = { "In an hour": 3600, "In a day": DAY_S, "In 7 days": 7 * DAY_S, "In 30 days": 30 * DAY_S };
const LOOPBACK = /^(localhost|127\.[\d.]+|\[::1\])$/;

async function listLinks(cluster, options) {
  return (await cluster.request("GET", LINKS, options)).items;
}

function expiryOf({ expires_at }) {
  const date = new Date(expires_at);
  return `Expires: ${formatDay(date)}, ${formatTime(date)}`;
}

export async function joinLinksSection(context) {
  const { chats, reload } = context;
  const create = () => createJoinLink(chats).then(() => reload(""));
  const header = h("header", null, h("h3", null, "Join links"), h("button", { onclick: create }, "New join link"));
  const note = h("p", { className: "note" }, "Anyone with a link can create an account and starts in its chats, also while registration is closed.");
  return h("section", { className: "join-links", "aria-label": "Join links" }, header, note, await linkList(context));
}

async function linkList(context) {
  let links;
  try {
    links = await listLinks(context.cluster, { timeout_ms: 2000 });
  } catch (error) {
    if (error.kind === "unauthenticated") throw error;
    return h("p", { className: "problem" }, error.message); // the rest of the page must work during an upgrade
  }
  if (!links.length) return h("p", { className: "empty" }, "There are no join links.");

  await context.chats.names.load(links.map((link) => link.issuer));
  return h("ul", { className: "rows" }, links.map((link) => linkRow(context, link)));
}

function linkRow({ chats, cluster, reload }, link) {
  const label = isolate(link.label || "Join link");
  const names = link.chat_ids.map((id) => isolate(chats.chats.get(id)?.name ?? "a chat that you are not in"));
  const details = [names.join(", ") || "No chats", `By ${chats.nameOf(link.issuer)}`, `Used ${plural(link.uses, "time")}`, expiryOf(link)];

  async function revoke() {
    const submit = (task) => cluster.request("DELETE", `${LINKS}/${link.link_id}`, { task });
    const isDone = async () => (await listLinks(cluster)).every(({ link_id }) => link_id !== link.link_id);
    const note = "It stops working at once. People who have used it keep their accounts.";
    const show = () => reload("The link is revoked.");
    if (await confirmAction(`Revoke ${label}?`, { note, action: "Revoke", submit, isDone, done: ifLate(show) })) await show();
  }

  return listRow(label, details.join(" · "), h("button", { className: "plain danger", onclick: revoke }, "Revoke"));
}

/** Return a choice to revoke all join links, which ``apply`` executes. It appears unless there are known to be none. */
export function revocationOffer(cluster) {
  const revokes = h("input", { type: "checkbox" });
  const note = h("p", { className: "note" }, "Anyone who has kept a join link can still create a new account, which reads the open chats and the link's remaining ones.");
  const element = h("div", { hidden: true }, field("Also revoke all join links", revokes), note);
  listLinks(cluster).then((links) => (element.hidden = !links.length), () => (element.hidden = false));

  async function apply(task) {
    if (!revokes.checked) return;
    task.progress = "Join links may have been revoked.";
    for (const { link_id } of await listLinks(cluster, { signal: task.signal })) await cluster.request("DELETE", `${LINKS}/${link_id}`, { task });
  }

  return { element, apply };
}

/** Ask for a link's chats and lifetime, create it and show it. Return whether it was created. */
export function createJoinLink(chats) {
  const { cluster } = chats;
  const label = h("input", { dir: "auto", autocomplete: "off", placeholder: "New colleagues" });
  const options = Object.entries(LIFETIMES_S).map(([text, seconds]) => h("option", { value: String(seconds), selected: seconds === 7 * DAY_S }, text));
  const lifetime = h("select", null, options);
  const choices = chatChoices(chats);
  let earlier = null; // the links before the first attempt
  let hasFailed = false;
  let body;

  async function submit(task) {
    body = { chat_ids: choices.read(), label: label.value.trim(), lasts_s: Number(lifetime.value) };
    earlier ??= await listLinks(cluster, { signal: task.signal });
    const created = await cluster.request("POST", LINKS, { body, task, onFailure: () => (hasFailed = true) });
    if (hasFailed) await revokeTwins(chats, [...earlier, created], body, task.signal).catch(() => {}); // the list shows any that remain
    showLink(created);
  }

  async function isDone(task) {
    if ((await findTwins(chats, earlier, body)).length) task.progress = "A link was created, but it was lost on the way, so nobody can use it. You can revoke it.";
    return false;
  }

  return formDialog("New join link", { action: "Create link", submit, isDone }, choices, field("Expires", lifetime), field("Label (optional)", label, 100));
}

/** Return a checkbox for each of the user's group chats. The open one is first and checked. */
function chatChoices(chats) {
  const groups = [...chats.chats.values()].filter((chat) => !chat.other);
  const first = groups.length === 1 ? groups[0] : chats.open;
  groups.sort((a, b) => (b === first) - (a === first) || a.name.localeCompare(b.name));
  const boxes = groups.map((chat) => h("input", { type: "checkbox", value: chat.id, checked: chat === first }));
  const fields = groups.map((chat, at) => field(isolate(chat.name) + (chat.item.private ? " (private)" : ""), boxes[at]));
  const none = h("p", { className: "note" }, "You are in no chat yet, so newcomers will start without one.");

  function read() {
    const ids = boxes.filter((box) => box.checked).map((box) => box.value);
    if (ids.length > MAX_LINK_CHATS) throw new Error(`Choose at most ${MAX_LINK_CHATS} chats.`);
    return ids;
  }

  return Object.assign(h("fieldset", { className: "choices" }, h("legend", null, "Chats that newcomers join"), groups.length ? fields : none), { read });
}

/** Return the links of attempts whose response was lost. Nobody has their secrets. */
async function findTwins({ cluster, me }, kept, { label, chat_ids }) {
  const added = (await listLinks(cluster)).filter((link) => link.issuer === me.user_id && !kept.some(({ link_id }) => link_id === link.link_id));
  return added.filter((link) => !link.uses && link.label === label && link.chat_ids.join() === chat_ids.join());
}

async function revokeTwins(chats, kept, body, signal) {
  for (const { link_id } of await findTwins(chats, kept, body)) await chats.cluster.request("DELETE", `${LINKS}/${link_id}`, { signal });
}

function showLink(created) {
  const note = `Anyone who has it can create an account and read its chats. ${expiryOf(created)}. You can revoke it in Settings, under Administration.`;
  const warning = LOOPBACK.test(location.hostname) && h("p", { className: "note" }, "This address works only on this machine.");
  showSecret("Your new join link", { name: "Join link", secret: location.origin + created.path, note }, warning);
}

// The settings pages for sessions, API tokens and webhooks. The API lists them together; a session has the scope "all".

import { confirmAction, field, formDialog } from "../widgets/forms.js";
import { copyable, showSecret } from "../accounts/credentials.js";
import { h, isolate } from "../widgets/dom.js";
import { isAdministrator } from "./settings_administration.js";
import { newTransactionId } from "../cluster/cluster.js";
import { oneLine } from "./settings_account.js";
import { listRow } from "../widgets/paged_list.js";
import { currentRoute } from "../navigation/routes.js";

const HOUR_S = 3600;
const DAY_S = 24 * HOUR_S;
const SCOPES = {
  post: { name: "Read and post", rights: "It can read, mark as read, post, reply and react. It cannot edit, delete, join or manage anything." },
  read: { name: "Read only", rights: "It can read messages, and changes nothing." },
  write: { name: "Read, post and manage", rights: "It can also edit and delete messages, join and leave, and use your roles: invite, ban, and give a chat away." },
  backup: { name: "Take backups", rights: "It can only download backups, which hold everyone's private chats. It ends when you stop being an administrator." },
};
const OWN_POSTS = "Its messages count as yours, so they never notify you. For alerts, use a webhook.";
const LIFETIMES_S = { "In a day": DAY_S, "In 30 days": 30 * DAY_S, "In 90 days": 90 * DAY_S, "In a year": 365 * DAY_S, Never: "" };

function formatDuration(seconds) {
  const [unit, unit_s] = seconds >= 2 * DAY_S ? ["day", DAY_S] : seconds >= HOUR_S ? ["hour", HOUR_S] : ["minute", 60];
  const count = Math.max(1, Math.round(seconds / unit_s));
  return `${count} ${unit}${count === 1 ? "" : "s"}`;
}

/** Use is recorded once an hour, so a shorter time would be a guess. */
function lastUse({ idle_s }) {
  return idle_s <= HOUR_S ? "Active in the last hour" : `Active ${formatDuration(idle_s)} ago`;
}

function row(label, details, ...buttons) {
  return listRow(isolate(label), details.join(" · "), ...buttons);
}

async function listSessions(cluster, signal) {
  return (await cluster.request("GET", "/v1/sessions", { signal })).items;
}

/** Return the steps of a task that ends the session or token with this id. Without one, it ends all but this session. */
function ending(cluster, id) {
  const isMeant = ({ session_id, is_this }) => (id ? session_id === id : !is_this);
  return {
    submit: (task) => cluster.request("DELETE", id ? `/v1/sessions/${id}` : "/v1/sessions", { task }),
    isDone: async () => !(await listSessions(cluster)).some(isMeant),
  };
}

export async function sessionsPage({ cluster, reload }) {
  const items = await listSessions(cluster);
  const sessions = items.filter(({ scope }) => scope === "all").sort((a, b) => b.is_this - a.is_this || a.idle_s - b.idle_s);

  async function end(question, note, action, id, notice) {
    if (await confirmAction(question, { note, action, ...ending(cluster, id) })) await reload(notice);
  }

  const rows = sessions.map((session) => {
    const label = session.label || "Unnamed session";
    if (session.is_this) return row(label, ["This session"]);
    const onclick = () => end("End this session?", `${isolate(label)} is logged out at once.`, "End session", session.session_id, "The session has ended.");
    return row(label, [lastUse(session)], h("button", { className: "plain danger", onclick }, "End"));
  });
  const consequence = "You are logged out everywhere else, and all your API tokens and webhooks are revoked. Any reset codes and join links that you issued stop working.";
  const endOthers = () => end("End all other sessions?", consequence, "End sessions", null, "Your other sessions have ended.");
  return [
    h("h3", null, "Sessions"),
    h("p", { className: "note" }, "You are logged in here. If you do not recognize a session, end it and change your password."),
    h("ul", { className: "rows" }, rows),
    h("button", { className: "danger", disabled: items.length === 1, onclick: endOthers }, "End all other sessions"),
  ];
}

export async function tokensPage({ chats, cluster, reload }) {
  const [items, mayBackUp] = await Promise.all([listSessions(cluster), isAdministrator(chats)]);
  const scopes = Object.keys(SCOPES).filter((scope) => scope !== "backup" || mayBackUp);
  const chatName = (id) => isolate(chats.chats.get(id)?.name ?? "A chat that you are not in");

  async function revoke({ label, session_id, scope }) {
    const options = { note: "Programs that use it stop working at once.", action: "Revoke", ...ending(cluster, session_id) };
    if (await confirmAction(`Revoke ${isolate(label)}?`, options)) await reload(`The ${scope === "webhook" ? "webhook" : "token"} is revoked.`);
  }

  function tokenRow(token) {
    const expiry = token.ends_in_s === null ? "Never expires" : `Expires in ${formatDuration(token.ends_in_s)}`;
    const access = token.scope === "webhook" ? "Post only" : (SCOPES[token.scope]?.name ?? token.scope);
    const allChats = token.scope === "backup" ? "Everyone's chats" : "All your chats";
    const details = [access, token.chat_id ? chatName(token.chat_id) : allChats, expiry];
    if (token.idle_s > HOUR_S) details.push(`Unused for ${formatDuration(token.idle_s)}`);
    return row(token.label, details, h("button", { className: "plain danger", onclick: () => revoke(token) }, "Revoke"));
  }

  const list = (listed, empty) => (listed.length ? h("ul", { className: "rows" }, listed.map(tokenRow)) : h("p", { className: "empty" }, empty));
  const tokens = items.filter(({ scope }) => scope !== "all" && scope !== "webhook");
  const webhooks = items.filter(({ scope }) => scope === "webhook");
  return [
    h("h3", null, "API tokens"),
    h("p", { className: "note" }, `A token lets a program use your chats in your name. It cannot change your account. ${OWN_POSTS}`),
    list(tokens, "You have no tokens."),
    h("button", { onclick: () => createToken(cluster, scopes, chatOptions(chats), reload) }, "New token"),
    h("h3", null, "Incoming webhooks"),
    h("p", { className: "note" }, "A webhook is a URL that posts to one of your chats under its own label, marked as a bot. It accepts Slack's format, and reads nothing. With @all or <!channel>, it notifies the members, you too."),
    list(webhooks, "You have no webhooks."),
    h("button", { onclick: () => createWebhook(cluster, chatOptions(chats), reload) }, "New webhook"),
  ];
}

function choice(options, chosen) {
  return h("select", null, options.map(([value, text]) => h("option", { value: String(value), selected: value === chosen }, text)));
}

function chatOptions(chats) {
  return [...chats.chats.values()].map(({ id, name }) => [id, isolate(name)]).sort((a, b) => a[1].localeCompare(b[1]));
}

function labelInput(placeholder) {
  return h("input", { required: true, pattern: ".*\\S.*", title: "A label needs more than spaces.", dir: "auto", autocomplete: "off", placeholder });
}

function lifetimeChoice(chosen) {
  return choice(Object.entries(LIFETIMES_S).map(([text, seconds]) => [seconds, text]), chosen);
}

async function createToken(cluster, scopes, chats, reload) {
  const label = labelInput("Build server");
  const chat = choice([["", "All your chats"], ...chats], currentRoute().name);
  const lifetime = lifetimeChoice(90 * DAY_S);
  const scope = choice(scopes.map((value) => [value, SCOPES[value].name]), "post");
  const rights = h("p", { className: "note", "aria-live": "polite" }, SCOPES[scope.value].rights);
  const chatField = field("Chat", chat);
  scope.onchange = () => {
    rights.replaceChildren(SCOPES[scope.value].rights);
    chatField.hidden = scope.value === "backup";
  };

  const chatId = () => (chatField.hidden ? null : chat.value || null);
  const read = () => ({ label: oneLine(label.value), scope: scope.value, chat_id: chatId(), lasts_s: Number(lifetime.value) || null });
  const fields = [field("Label", label, 100), field("Access", scope), rights, chatField, field("Expires", lifetime)];
  await formDialog("New API token", { action: "Create token", ...tokenCreation(cluster, read, showToken) }, ...fields);
  await reload("");
}

async function createWebhook(cluster, chats, reload) {
  const label = labelInput("Alerts");
  const chat = choice([["", "Choose a chat"], ...chats], currentRoute().name);
  chat.required = true;
  const lifetime = lifetimeChoice(LIFETIMES_S.Never); // nobody would notice that alerts have stopped

  const read = () => ({ label: oneLine(label.value), scope: "webhook", chat_id: chat.value, lasts_s: Number(lifetime.value) || null });
  const fields = [field("Label, shown as the author", label, 100), field("Chat", chat), field("Expires", lifetime)];
  await formDialog("New webhook", { action: "Create webhook", ...tokenCreation(cluster, read, showWebhook) }, ...fields);
  await reload("");
}

/** Return the steps of a task that creates the token that ``read`` describes, and shows it. */
function tokenCreation(cluster, read, show) {
  let body;
  let knownIds; // from before the first attempt

  /** Return the tokens of attempts whose response was lost. Nobody has their secrets. */
  async function twins() {
    return (await listSessions(cluster)).filter((item) => item.scope !== "all" && item.label === body.label && !knownIds.includes(item.session_id));
  }

  async function revokeTwins(signal) {
    for (const { session_id } of await twins()) await cluster.request("DELETE", `/v1/sessions/${session_id}`, { signal });
  }

  async function submit(task) {
    body = read();
    knownIds ??= (await listSessions(cluster, task.signal)).map((item) => item.session_id);
    const { token, session_id } = await cluster.request("POST", "/v1/tokens", { body, task });
    knownIds.push(session_id);
    show(token, body);
    await revokeTwins(task.signal).catch(() => {}); // the list shows any that remain
  }

  async function isDone(task) {
    if ((await twins()).length) task.progress = `${isolate(body.label)} was created, but its secret was lost on the way, so nobody can use it. You can revoke it.`;
    return false;
  }

  return { submit, isDone };
}

function showToken(token, { scope, chat_id }) {
  if (scope === "backup") return showBackupToken(token);

  const url = `${location.origin}/v1/chats/${chat_id ?? "CHAT_ID"}/messages`;
  const authorization = `-H 'Authorization: Bearer ${token}'`;
  const [purpose, lines] =
    scope !== "read"
      ? ["To post, give each message its own id, so that a retry posts nothing twice.", [`curl -X PUT '${url}/event-${newTransactionId()}'`, authorization, `-H 'Content-Type: application/json'`, `-d '{"text": "The build passed"}'`]]
      : ["A program can read the messages like this.", [`curl '${url}?after=0'`, authorization]];
  const hint = chat_id ? "" : " CHAT_ID is the number at the end of a chat's link.";
  showSecret("Your new token", { name: "Token", secret: token, note: "Anyone who has it can act in your name." }, example(purpose + hint, lines));
}

function showBackupToken(token) {
  const usage = example("Take a backup like this. If this address is a proxy's, use a node's instead.", [`TELEGRAFT_TOKEN=${token}`, "telegraft backup chat.backup", `--cluster '${location.origin}'`]);
  showSecret("Your new token", { name: "Token", secret: token, note: "Anyone who has it can copy every chat, file and password hash." }, usage);
}

function showWebhook(token) {
  const url = `${location.origin}/v1/webhooks/${token}`;
  const lines = [`curl -X POST '${url}'`, `-H 'Content-Type: application/json'`, `-d '{"text": "@all The disk is full"}'`];
  const usage = example("Enter it wherever a tool asks for a Slack webhook URL, or post like this.", lines);
  showSecret("Your new webhook", { name: "URL", secret: url, note: "Anyone who has it can post to this chat, and notify its members." }, usage);
}

function example(purpose, lines) {
  return h("div", { className: "example" }, h("p", { className: "note" }, purpose), copyable(lines.join(" \\\n  "), "Example"));
}

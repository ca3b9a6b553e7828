// The settings page for administrators: registration, join links, files and accounts. Until there is an administrator, it offers to become one.

import { CLAIM_ADVICE, PASSWORD_ADVICE, USERNAME, claimField, createUser, hasPassword, passwordField, showSecret, usernameField } from "../accounts/credentials.js";
import { PagedList, filterField, listRow } from "../widgets/paged_list.js";
import { actionButton, actionForm, confirmAction, field, formDialog } from "../widgets/forms.js";
import { formatDay, formatTime, h, isolate } from "../widgets/dom.js";
import { filesSection } from "./settings_files.js";
import { createJoinLink, joinLinksSection, revocationOffer } from "./settings_join_links.js";
import { ifLate } from "../widgets/tasks.js";

export const ERASURE = { timeout_ms: 60_000 }; // for requests that erase in steps; a retry continues
const PAGE = 50;

export function listAdministrators(chats) {
  return chats.stream.readAll("/v1/administrators");
}

export async function isAdministrator(chats) {
  return (await listAdministrators(chats)).includes(chats.me.user_id);
}

/** Return the steps of a task that opens or closes registration. */
export function registrationChange(cluster, opens) {
  return {
    submit: (task) => cluster.request(opens ? "DELETE" : "PUT", "/v1/registration/closed", { task }),
    isDone: async () => (await cluster.request("GET", "/v1/registration")).open === opens,
  };
}

/** Erase a user's messages, as a step of a task. No read tells whether an attempt without a response has erased any. */
export async function eraseMessages(cluster, userId, task) {
  const earlier = task.progress;
  task.progress = `${earlier} The account's messages may have been deleted.`.trim();
  await cluster.request("DELETE", `/v1/users/${userId}/messages`, { task, ...ERASURE });
  task.progress = `${earlier} The account's messages are deleted.`.trim();
}

/** Return a button that creates a join link. It appears once the user is known to be an administrator. */
export function joinLinkButton(chats) {
  const button = actionButton("Invite by link", () => createJoinLink(chats), { className: "plain join-link", hidden: true });
  isAdministrator(chats).then((mayInvite) => (button.hidden = !mayInvite), () => {});
  return button;
}

export async function hasAdministrationPage(chats) {
  const ids = await listAdministrators(chats).catch(() => null); // the other pages report the problem
  return ids !== null && (!ids.length || ids.includes(chats.me.user_id));
}

export async function administrationPage(context) {
  const { chats, cluster, me, reload } = context;
  const administrators = new Set(await listAdministrators(chats));
  if (!administrators.size) return firstAdministrator(context);
  if (!administrators.has(me.user_id)) return [h("p", { className: "empty" }, "You are not an administrator.")];
  const { open } = await cluster.request("GET", "/v1/registration");
  const done = () => reload(open ? "Registration is closed." : "Registration is open.");

  const state = open ? "Open: anyone who can reach this page can create an account." : "Closed: a new account needs a join link or an administrator.";
  return [
    actionForm({ action: open ? "Close registration" : "Open registration", ...registrationChange(cluster, !open), done }, h("h3", null, "Registration"), h("p", { className: "note" }, state)),
    await joinLinksSection(context),
    await filesSection(context),
    h("header", null, h("h3", null, "Accounts"), h("button", { onclick: () => createAccount(context) }, "New account")),
    ...(await accountList(context, administrators)),
  ];
}

async function firstAdministrator({ chats, cluster, me, reload }) {
  const { needs_sessions } = await cluster.request("GET", "/v1/status");
  const title = h("h3", null, "This cluster has no administrator");
  const action = "Become administrator";
  const done = () => reload("You are the first administrator.");
  const isDone = () => isAdministrator(chats);
  if (needs_sessions) {
    const secret = claimField();
    const submit = (task) => cluster.request("POST", "/v1/administrators", { body: { claim: secret.read() }, task });
    return [actionForm({ action, submit, isDone, done }, title, h("p", { className: "note" }, CLAIM_ADVICE), secret)];
  }
  const note = "Once there is one, every user and program must log in, accounts without a password are locked out, and newcomers need a join link. This cannot be undone.";
  const submit = (task) => cluster.request("PUT", `/v1/administrators/${me.user_id}`, { task });
  const onclick = async () => (await confirmAction("Become the first administrator?", { note, action, submit, isDone })) && done();
  return [title, h("p", { className: "note" }, note), h("button", { onclick }, action)];
}

async function createAccount({ cluster, reload }) {
  const [username, password] = [usernameField(), passwordField("Initial password", { isNew: true })];
  const note = h("p", { className: "note" }, `Choose ${PASSWORD_ADVICE}, and pass it on privately. Its owner can change it.`);
  let entered;

  function submit(task) {
    entered = { username: username.read(), password: password.read() };
    return createUser(cluster, entered.username, entered.password, { task });
  }

  const isDone = () => hasPassword(cluster, entered.username, entered.password);
  const show = () => reload(`The account ${entered.username} is created.`);
  if (await formDialog("New account", { action: "Create account", submit, isDone, done: ifLate(show) }, username, password, note)) await show();
}

async function accountList(context, administrators) {
  async function read(after, signal) {
    const prefix = filter.value.trim().toLowerCase();
    if (prefix && !USERNAME.test(prefix)) return { rows: [], next: null };
    const query = new URLSearchParams({ limit: PAGE, ...(prefix && { prefix }), ...(after && { after }) });
    const { items, next } = await context.cluster.request("GET", `/v1/directory/users?${query}`, { signal });
    return { rows: items.map((user) => accountRow(context, user, administrators.has(user.user_id))), next };
  }

  const list = new PagedList(read, { empty: "No username starts like that." });
  const filter = filterField("Find a username", list);
  await list.reload();
  return [filter, list.element];
}

function accountRow({ chats, cluster, me, reload }, { user_id, username, name }, hasRole) {
  const isMe = user_id === me.user_id;

  async function changeRole() {
    const [question, note, action, method, notice] = hasRole
      ? [`Take the administrator role from ${username}?`, "Their join links, backup tokens and unused reset codes stop working. Only an administrator can give the role back.", "Remove role", "DELETE", "is no longer an administrator"]
      : [`Make ${username} an administrator?`, "Administrators can reset any password, close any account and delete any chat.", "Make administrator", "PUT", "is an administrator"];
    const submit = (task) => cluster.request(method, `/v1/administrators/${user_id}`, { task });
    const isDone = async () => (await listAdministrators(chats)).includes(user_id) !== hasRole;
    const show = () => reload(`${username} ${notice}.`);
    if (await confirmAction(question, { note, action, submit, isDone, done: ifLate(show) })) await show();
  }

  function resetPassword() {
    const submit = async (task) => {
      const { code, expires_at } = await cluster.request("POST", `/v1/users/${user_id}/password-reset`, { task });
      const expiry = new Date(expires_at);
      const note = `Pass it to ${username} privately, to enter under “Forgot your password?” on the login page. It works once. Expires: ${formatDay(expiry)}, ${formatTime(expiry)}.`;
      showSecret(`Reset code for ${username}`, { name: "Reset code", secret: code, note });
    };
    const effect = "You get a one-time code. Anyone with it can choose a new password, which ends the account's sessions and revokes its API tokens and webhooks.";
    const note = h("p", { className: "note" }, effect, hasRole && " The reset codes and join links that it issued then stop working too.");
    const doubt = "A code may have been created, which nobody has seen. It would replace any earlier one, so create another if one is needed.";
    return formDialog(`Reset the password of ${username}?`, { action: "Create code", doubt, submit }, note);
  }

  async function close() {
    const deletesMessages = h("input", { type: "checkbox" });
    const revocation = revocationOffer(cluster);

    async function submit(task) {
      await revocation.apply(task); // before the user is logged out, and tries a link
      if (deletesMessages.checked) await eraseMessages(cluster, user_id, task); // first, because open pages look for erased messages when their author leaves
      await cluster.request("PUT", `/v1/users/${user_id}/closed`, { task, ...ERASURE });
    }

    async function done(task) {
      if (!deletesMessages.checked) return;
      task.progress = "The account is closed, but messages that it posted at the last moment may remain.";
      await cluster.request("DELETE", `/v1/users/${user_id}/messages`, { signal: task.signal, ...ERASURE });
    }

    const isDone = async () => !(await cluster.request("GET", `/v1/users?username=${username}`)).items.length;
    const note = "The account is logged out and leaves all chats, and its username cannot be used again. The invitations that it sent end, and existing join links will no longer lead to its private chats. This cannot be undone.";
    const options = { note, action: "Close account", submit, isDone, done };
    const isClosed = await confirmAction(`Close the account ${username}?`, options, field("Also delete all its messages", deletesMessages), revocation.element);
    await reload(isClosed ? `The account ${username} is closed.` : ""); // also after a failure, since some steps may be done
  }

  const details = [name && isolate(name), hasRole && "Administrator", isMe && "You"].filter(Boolean).join(" · ");
  const buttons = [
    h("button", { className: "plain", onclick: changeRole }, hasRole ? "Remove role" : "Make administrator"),
    !isMe && h("button", { className: "plain", onclick: resetPassword }, "Reset password"),
    !isMe && h("button", { className: "plain danger", onclick: close }, "Close account"),
  ];
  return listRow(username, details, h("span", { role: "group", "aria-label": username }, buttons));
}

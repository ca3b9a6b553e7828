// The settings pages for the user's profile, password and data.

import { actionForm, confirmAction, field } from "../widgets/forms.js";
import { describeProblem } from "../cluster/problems.js";
import { downloadExport } from "../files/download.js";
import { h } from "../widgets/dom.js";
import { ERASURE, eraseMessages, listAdministrators } from "./settings_administration.js";
import { hasPassword, newPasswordFields, passwordField } from "../accounts/credentials.js";

/** Replace control characters, such as pasted tabs. */
export const oneLine = (text) => text.replace(/[\p{Cc}\u2028\u2029]+/gu, " ").trim();

export async function profilePage({ chats, cluster, me, reload }) {
  const profile = await cluster.request("GET", "/v1/users/me");
  const name = h("input", { value: profile.name, dir: "auto", autocomplete: "name" });
  const about = h("input", { value: profile.about, dir: "auto", autocomplete: "off" });
  let body;

  function submit(task) {
    body = { name: oneLine(name.value), about: oneLine(about.value) };
    return cluster.request("PUT", "/v1/users/me/profile", { body, task });
  }

  async function isDone() {
    const stored = await cluster.request("GET", "/v1/users/me");
    return stored.name === body.name && stored.about === body.about;
  }

  async function done() {
    chats.names.delete(me.user_id);
    chats.nameOf(me.user_id);
    await reload("Your profile is saved.");
  }

  const note = h("p", { className: "note" }, `Others see your display name, and mention you as @${me.username}.`);
  return [actionForm({ action: "Save", title: "Save your profile", submit, isDone, done }, h("h3", null, "Profile"), note, field("Display name", name, 64), field("About you", about, 200))];
}

const WRONG_PASSWORD = "Your current password is wrong.";

function explainWrongPassword(error) {
  throw error.kind === "wrong-credentials" ? new Error(WRONG_PASSWORD) : error;
}

export async function passwordPage({ cluster, me, reload }) {
  const [current, chosen] = [passwordField("Current password"), newPasswordFields()];
  let body;

  function submit(task) {
    body = { old: current.read(), new: chosen.read() };
    return cluster.request("PUT", "/v1/users/me/password", { body, task }).catch(explainWrongPassword);
  }

  const isDone = () => hasPassword(cluster, me.username, body.new);
  const done = () => reload("Your password is changed.");
  const username = h("input", { autocomplete: "username", value: me.username, hidden: true }); // for password managers
  const note = h("p", { className: "note" }, "Changing it ends your other sessions and revokes your API tokens and webhooks. Any reset codes and join links that you issued stop working.");
  return [actionForm({ action: "Change password", doubt: "Your new password may be in force.", submit, isDone, done }, h("h3", null, "Password"), note, username, current, ...chosen.elements)];
}

export async function dataPage({ chats, cluster, me, accountClosed, notify }) {
  async function submit() {
    await downloadExport(cluster, "/v1/users/me/export", `telegraft-${me.username}.jsonl`);
    notify("Your export is downloaded.");
  }

  const contents = "Download your profile, sessions, invitations, list of chats and messages, as a file with one JSON object per line.";
  const consequence = "You leave all chats, and nobody can use your username again. Your messages stay unless you delete them.";
  const close = () => closeAccount(chats, consequence, accountClosed);
  return [
    actionForm({ action: "Export my data", submit }, h("h3", null, "Export"), h("p", { className: "note" }, contents)),
    h("h3", null, "Close your account"),
    h("p", { className: "note" }, consequence),
    h("button", { className: "danger", onclick: close }, "Close account"),
  ];
}

function closeAccount(chats, consequence, accountClosed) {
  const { cluster, me } = chats;
  const [password, deletesMessages] = [passwordField("Password"), h("input", { type: "checkbox" })];
  let body;

  async function submit(task) {
    const entered = password.read();
    await checkClosable(chats, entered, task.signal);
    body = { password: entered }; // an earlier task may still be checking, and would take a wrong one for a closed account
    if (deletesMessages.checked) await eraseMessages(cluster, "me", task);
    await cluster.request("PUT", "/v1/users/me/closed", { body, task, ...ERASURE }).catch(explainWrongPassword);
  }

  const hasSession = () => cluster.request("GET", "/v1/users/me", { token: me.token }).then(() => true, (error) => (error.status === 401 ? false : Promise.reject(error)));
  const isDone = async () => !(await hasSession()) && !(await hasPassword(cluster, me.username, body.password)); // both worked just before
  const options = { note: `${consequence} Drafts and unsent messages in this browser are discarded. This cannot be undone.`, action: "Close account", submit, isDone, done: () => accountClosed(), endsSession: true };
  return confirmAction("Close your account?", options, password, field("Also delete all my messages", deletesMessages));
}

/** Throw if closing the account would be refused. By then, its messages could be gone. */
async function checkClosable(chats, password, signal) {
  const { cluster, me } = chats;
  if (!(await hasPassword(cluster, me.username, password, signal))) throw new Error(WRONG_PASSWORD);
  const administrators = await listAdministrators(chats);
  if (administrators.length === 1 && administrators[0] === me.user_id) throw new Error(describeProblem({ type: "last-administrator" }));
}

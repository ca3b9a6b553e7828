// The settings pages for the user's profile, password and data.

import { actionForm, confirmAction, field } from "../widgets/forms.js";
import { describeProblem } from "../cluster/problems.js";
import { downloadExport } from "../files/download.js";
import { h } from "../widgets/dom.js";
import { ERASURE, listAdministrators } from "./settings_administration.js";
import { newPasswordFields, passwordField } from "../accounts/credentials.js";

/** Replace control characters, such as pasted tabs. */
export const oneLine = (text) => text.replace(/[\p{Cc}\u2028\u2029]+/gu, " ").trim();

export async function profilePage({ chats, cluster, me, reload }) {
  const profile = await cluster.request("GET", "/v1/users/me");
  const name = h("input", { value: profile.name, dir: "auto", autocomplete: "name" });
  const about = h("input", { value: profile.about, dir: "auto", autocomplete: "off" });

  async function submit() {
    await cluster.request("PUT", "/v1/users/me/profile", { body: { name: oneLine(name.value), about: oneLine(about.value) } });
    chats.names.delete(me.user_id);
    chats.nameOf(me.user_id);
    await reload("Your profile is saved.");
  }

  const note = h("p", { className: "note" }, `Others see your display name, and mention you as @${me.username}.`);
  return [actionForm({ action: "Save", submit }, h("h3", null, "Profile"), note, field("Display name", name, 64), field("About you", about, 200))];
}

function explainWrongPassword(error) {
  throw error.kind === "wrong-credentials" ? new Error("Your current password is wrong.") : error;
}

export async function passwordPage({ cluster, me, reload }) {
  const [current, chosen] = [passwordField("Current password"), newPasswordFields()];

  async function submit() {
    const password = chosen.read();
    const change = (old) => cluster.request("PUT", "/v1/users/me/password", { body: { old, new: password } });
    const checkIfDone = (error) => (error.isAfterRetry && error.kind === "wrong-credentials" ? change(password) : Promise.reject(error));
    await change(current.read()).catch(checkIfDone).catch(explainWrongPassword); // a lost attempt may have changed it
    await reload("Your password is changed.");
  }

  const username = h("input", { autocomplete: "username", value: me.username, hidden: true }); // for password managers
  const note = h("p", { className: "note" }, "Changing it ends your other sessions and revokes your API tokens and webhooks.");
  return [actionForm({ action: "Change password", submit }, h("h3", null, "Password"), note, username, current, ...chosen.elements)];
}

export async function dataPage({ chats, cluster, me, logOut, notify }) {
  async function submit() {
    await downloadExport(cluster, "/v1/users/me/export", `telegraft-${me.username}.jsonl`);
    notify("Your export is downloaded.");
  }

  const contents = "Download your profile, sessions, invitations, list of chats and messages, as a file with one JSON object per line.";
  const consequence = "You leave all chats, and nobody can use your username again. Your messages stay unless you delete them.";
  const close = () => closeAccount(chats, logOut, consequence);
  return [
    actionForm({ action: "Export my data", submit }, h("h3", null, "Export"), h("p", { className: "note" }, contents)),
    h("h3", null, "Close your account"),
    h("p", { className: "note" }, consequence),
    h("button", { className: "danger", onclick: close }, "Close account"),
  ];
}

function closeAccount(chats, logOut, consequence) {
  const { cluster } = chats;
  const [password, deletesMessages] = [passwordField("Password"), h("input", { type: "checkbox" })];

  async function submit() {
    if (deletesMessages.checked) {
      await checkClosable(chats, password.read());
      await cluster.request("DELETE", "/v1/users/me/messages", ERASURE);
    }
    await cluster.request("PUT", "/v1/users/me/closed", { body: { password: password.read() }, ...ERASURE }).catch(explainWrongPassword);
    logOut({ endedBecause: "Your account is closed.", keepsDrafts: false });
  }

  const options = { note: `${consequence} This cannot be undone.`, action: "Close account", submit };
  return confirmAction("Close your account?", options, password, field("Also delete all my messages", deletesMessages));
}

/** Throw if closing the account would be refused. By then, its messages would be gone. */
async function checkClosable(chats, password) {
  const { cluster, me } = chats;
  const body = { username: me.username, password, label: "Closing the account" };
  const { session_id } = await cluster.request("POST", "/v1/sessions", { body }).catch(explainWrongPassword);
  await cluster.request("DELETE", `/v1/sessions/${session_id}`);
  const administrators = await listAdministrators(chats);
  if (administrators.length === 1 && administrators[0] === me.user_id) throw new Error(describeProblem({ type: "last-administrator" }));
}

// Fields for usernames and passwords, and the dialog that shows a new secret.

import { field } from "../widgets/forms.js";
import { h, showModal } from "../widgets/dom.js";
import { endSession } from "./logouts.js";

export const PASSWORD_ADVICE = "a password of 10 characters or more";
const PASSWORD_MIN = 10;
const PASSWORD_MAX = 256;
export const USERNAME = /^[a-z0-9][a-z0-9._-]{0,63}$/;

/** Return a labeled field for a name or code. Its ``read`` returns the text without surrounding spaces. */
export function verbatimField(label, properties, max) {
  const input = h("input", { autocomplete: "off", autocapitalize: "none", required: true, ...properties });
  input.spellcheck = false; // ``h`` skips false
  return Object.assign(field(label, input, max), { read: () => input.value.trim() });
}

export const CLAIM_ADVICE = "Paste the contents of the file first-administrator, from the data directory of any node. The node's log shows its path.";

export function claimField(properties) {
  return verbatimField("Claim secret", { type: "password", ...properties }, 200);
}

export function usernameField(properties) {
  const element = verbatimField("Username", { name: "username", ...properties }, 64);
  const { read } = element;
  return Object.assign(element, { read: () => read().toLowerCase() });
}

export function passwordField(label, { isNew = false, name = "password" } = {}) {
  const properties = isNew ? { autocomplete: "new-password", minLength: PASSWORD_MIN } : { autocomplete: "current-password" };
  const input = h("input", { type: "password", name, required: true, ...properties });
  return Object.assign(field(label, input, PASSWORD_MAX), { read: () => input.value });
}

/** Return the fields for choosing a password. Its ``read`` throws unless both agree. */
export function newPasswordFields() {
  const [first, second] = [passwordField("New password", { isNew: true, name: "new" }), passwordField("Repeat the password", { isNew: true, name: "repeated" })];
  const read = () => {
    if (first.read() !== second.read()) throw new Error("The two new passwords differ. Type them again.");
    return first.read();
  };
  return { elements: [first, second, h("p", { className: "note" }, `Choose ${PASSWORD_ADVICE}.`)], read };
}

/** Create an account. The server's own complaints would quote a regular expression. */
export function createUser(cluster, username, password, { join_secret, transaction, task }) {
  if (!USERNAME.test(username)) throw new Error("A username starts with a letter or digit, and has only a to z, digits, dots, hyphens and underscores.");
  if ([...password].length < PASSWORD_MIN) throw new Error(`Choose ${PASSWORD_ADVICE}.`);
  return cluster.request("POST", "/v1/users", { body: { username, password, join_secret }, transaction, task });
}

/** Whether an account exists and has this password. It takes a login to tell, whose session is ended at once. */
export async function hasPassword(cluster, username, password, signal) {
  const options = { token: null, signal };
  await cluster.request("GET", "/v1/registration", options); // an outage must not use up the allowed attempts
  try {
    endSession(cluster, await cluster.request("POST", "/v1/sessions", { body: { username, password, label: "Password check" }, ...options }));
    return true;
  } catch (error) {
    if (error.kind === "wrong-credentials") return false;
    throw error;
  }
}

/** Return a block of text with a button that copies it. */
export function copyable(text, name) {
  const block = h("pre", { tabIndex: 0, role: "group", "aria-label": name }, text);
  const copy = () => {
    const copied = navigator.clipboard?.writeText(text) ?? Promise.reject(); // requires a secure context
    return copied.then(() => (button.textContent = "Copied"), () => (getSelection().selectAllChildren(block), (button.textContent = "Selected")));
  };
  const button = h("button", { type: "button", className: "plain", onclick: copy }, "Copy");
  return h("div", { className: "copyable" }, block, button);
}

/** Show a secret that the server does not store. */
export function showSecret(title, { name, secret, note }, ...others) {
  const done = h("div", { className: "actions" }, h("button", { value: "yes" }, "Done"));
  const warning = h("p", { className: "note" }, `Copy it now. It is shown only once. ${note}`);
  showModal({ className: "secret", "aria-label": title }, h("form", { method: "dialog" }, h("h2", null, title), warning, copyable(secret, name), ...others, done));
}

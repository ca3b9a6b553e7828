// The login page: log in, create an account, set a password with a reset code, or enter a claim secret.

import { CLAIM_ADVICE, PASSWORD_ADVICE, claimField, createUser, hasPassword, newPasswordFields, passwordField, usernameField, verbatimField } from "./credentials.js";
import { WRONG_CLAIM } from "../cluster/problems.js";
import { actionForm } from "../widgets/forms.js";
import { h } from "../widgets/dom.js";
import { logoutStatus } from "./logouts.js";

const CLOSED = "Registration is closed. If you need an account, ask an administrator for a join link.";

/** Names by the pattern in a user agent. The first match counts, because browsers also name their ancestors. */
const BROWSERS = { Edge: /Edg/, Opera: /OPR/, Firefox: /Firefox|FxiOS/, Chrome: /Chrome|CriOS/, Safari: /Safari/ };
const SYSTEMS = { Android: /Android/, iOS: /iPhone|iPad/, Windows: /Windows/, macOS: /Mac OS/, ChromeOS: /CrOS/, Linux: /Linux/ };

/** Return a label by which users can tell their sessions apart. */
function sessionLabel() {
  const find = (patterns) => Object.keys(patterns).find((name) => patterns[name].test(navigator.userAgent));
  return [find(BROWSERS) ?? "Browser", find(SYSTEMS)].filter(Boolean).join(" on ");
}

export async function openSession(cluster, username, password, signal) {
  const created = await cluster.request("POST", "/v1/sessions", { body: { username, password, label: sessionLabel() }, signal });
  return { ...created, username };
}

export function heading(title) {
  return [h("img", { src: "/page/icon.svg", alt: "", width: 48, height: 48 }), h("h1", null, title)];
}

/** Return the page. ``onLogin`` receives the new session, and ``farewell`` says why the previous one ended. */
export function loginPage(cluster, onLogin, farewell) {
  const page = h("main", { className: "log-in" });

  /** Return the steps of a task that logs in with what these fields hold, once ``prepare`` has made that possible. */
  function loginSteps(username, password, prepare) {
    const entries = new WeakMap(); // by task; the fields may change while it is still checking

    function submit(task) {
      entries.set(task, { username: username.read(), password: password.read() });
      return prepare(entries.get(task), task);
    }

    function isDone(task) {
      const entered = entries.get(task);
      return hasPassword(cluster, entered.username, entered.password);
    }

    async function done(task) {
      if (task.signal.aborted) return;
      task.progress = "Your password is set. Log in with it."; // shown only if ``prepare`` has written
      const entered = entries.get(task);
      onLogin(await openSession(cluster, entered.username, entered.password, task.signal));
    }

    return { submit, isDone, done };
  }

  function show(form) {
    page.replaceChildren(form);
    form.querySelector("[autofocus]")?.focus();
  }

  function loginForm() {
    const [username, password] = [usernameField({ autocomplete: "username", autofocus: true }), passwordField("Password")];
    const note = h("p", { className: "note" }, `New here? Choose a username, and ${PASSWORD_ADVICE}.`);
    let isNew = false;

    async function registerIfNew(entered, task) {
      if (isNew) await createUser(cluster, entered.username, entered.password, { task });
    }

    function submitAsNew() {
      isNew = true;
      form.requestSubmit(); // calls ``registerIfNew`` at once if the fields are valid
      isNew = false;
    }

    const register = h("button", { type: "button", className: "plain", onclick: submitAsNew }, "Create an account"); // Enter logs in
    const form = actionForm({ action: "Log in", ...loginSteps(username, password, registerIfNew) }, ...heading("Telegraft"), farewell && h("p", { className: "farewell", role: "status" }, farewell), logoutStatus, username, password, note);
    form.lastChild.prepend(register);
    const forgot = h("button", { type: "button", className: "plain", onclick: () => show(resetForm(username.read())) }, "Forgot your password?");
    form.append(h("p", { className: "links" }, forgot, h("a", { href: "#nodes" }, "Cluster status")));

    function showRegistration({ open }) {
      if (open) return;
      register.remove();
      note.textContent = CLOSED;
      const claim = h("button", { type: "button", className: "plain", onclick: () => show(claimForm()) }, "Set up an administrator");
      form.append(h("p", { className: "links" }, claim));
    }

    cluster.request("GET", "/v1/registration").then(showRegistration, () => {}); // if unknown, the attempt will tell
    return form;
  }

  /** A claim secret serves as a join link, so this form leads to the join page. */
  function claimForm() {
    const secret = claimField({ autofocus: true });
    let entered;

    async function submit(task) {
      entered = secret.read();
      try {
        await cluster.request("POST", "/v1/join-offers", { body: { secret: entered }, signal: task.signal });
      } catch (error) {
        throw error.kind === "invalid-join-link" ? new Error(WRONG_CLAIM) : error;
      }
    }

    function done(task) {
      if (!task.signal.aborted) location.assign(`#join/${entered}`);
    }

    const note = h("p", { className: "note" }, CLAIM_ADVICE);
    return actionForm({ action: "Continue", submit, done, cancel: () => show(loginForm()) }, ...heading("Set up an administrator"), note, secret);
  }

  function resetForm(typed) {
    const [username, code] = [usernameField({ autocomplete: "username", value: typed, autofocus: true }), verbatimField("Reset code", { name: "code", autocomplete: "one-time-code" })];
    const password = newPasswordFields();

    async function reset(entered, task) {
      await cluster.request("POST", "/v1/password-resets", { body: { ...entered, code: code.read() }, task });
    }

    const note = h("p", { className: "note" }, "Ask an administrator for a reset code. Using it logs you out everywhere and revokes your API tokens and webhooks. Any reset codes and join links that you issued stop working.");
    return actionForm({ action: "Set password", ...loginSteps(username, password, reset), cancel: () => show(loginForm()) }, ...heading("Reset your password"), note, username, code, ...password.elements);
  }

  show(loginForm());
  return page;
}

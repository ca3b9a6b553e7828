// The page behind a join link: it shows who invites to which chats, creates an account and logs in. With a node's
// claim secret in the link, nobody invites, and the account is an administrator's.
//
// The link's secret moves from the URL to sessionStorage at once, so it survives a reload but is neither on screen nor
// in the tab's history.

import { newTransactionId } from "../cluster/cluster.js";
import { PASSWORD_ADVICE, createUser, hasPassword, passwordField, usernameField } from "./credentials.js";
import { h, isolate, showToast } from "../widgets/dom.js";
import { actionButton, actionForm, field } from "../widgets/forms.js";
import { heading, openSession } from "./login.js";
import { oneLine } from "../settings/settings_account.js";

export const JOIN_PAGE = "#join";
const SECRET = "telegraft.join.secret";
const ATTEMPT = "telegraft.join.attempt"; // {username, transaction}
const SECRET_LENGTH = 43;

/** If the URL is a join link, move its secret into storage. Punctuation that was copied with it is ignored. */
export function takeJoinSecret() {
  const [, secret] = /^#join\/([\w-]*)/.exec(location.hash) ?? [];
  if (secret === undefined) return;
  sessionStorage.setItem(SECRET, secret.slice(0, SECRET_LENGTH));
  history.replaceState(null, "", JOIN_PAGE);
}

/** Return the page. ``onJoin`` receives the new session, once the URL names the first chat. */
export function joinPage(cluster, session, { onJoin, logOut }) {
  const page = h("main", { className: "log-in" });
  const secret = sessionStorage.getItem(SECRET) ?? "";
  const wayOut = () => h("a", { href: "#" }, session ? "Go to your chats" : "Log in with an existing account");

  function explain(title, text, ...controls) {
    page.replaceChildren(h("div", { className: "explanation" }, ...heading(title), h("p", { role: "status" }, text), ...controls, wayOut()));
  }

  function explainEnd() {
    explain("This link does not work", "It has expired, was revoked, or was not copied correctly. Ask the person who sent it for a new one.");
  }

  async function load() {
    if (secret.length < SECRET_LENGTH) return explain("This link is incomplete", "Open the whole link from your invitation, or ask its sender for a new one.");
    explain("Telegraft", "Opening your invitation …");

    let offer;
    try {
      offer = await cluster.request("POST", "/v1/join-offers", { body: { secret } });
    } catch (error) {
      if (error.kind === "invalid-join-link") return explainEnd();
      return explain("The link could not be checked", error.message, h("button", { onclick: load }, "Try again"));
    }

    if (session) return explainLoggedIn(offer);
    page.replaceChildren(joinForm(offer));
    page.querySelector("[autofocus]").focus();
  }

  function explainLoggedIn({ invited_by, chats }) {
    async function startOver() {
      if (!(await logOut())) return;
      sessionStorage.setItem(SECRET, secret); // logging out has cleared the tab's storage
      location.replace(JOIN_PAGE);
    }

    const purpose = invited_by
      ? `This link from ${invited_by} creates a new account. To enter a private chat with this one, ask ${invited_by} for an invitation.`
      : "This link creates a new administrator's account.";
    const text = `You are logged in as ${session.username}. ${purpose}`;
    const links = chats.map(({ chat_id, name }) => h("a", { href: `#${chat_id}` }, `Open ${isolate(name)}`));
    explain("You already have an account", text, ...links, actionButton("Log out and create another", startOver));
  }

  function joinForm({ invited_by, chats }) {
    const name = h("input", { name: "name", dir: "auto", autocomplete: "name", autofocus: true });
    const username = usernameField({ autocomplete: "username", value: lastAttempt()?.username });
    const password = passwordField("Password", { isNew: true });
    const firstChat = `#${chats[0]?.chat_id ?? ""}`;
    let entered; // the fields may change meanwhile

    async function submit(task) {
      entered = { username: username.read(), password: password.read() };
      try {
        await register(cluster, secret, entered, task);
      } catch (error) {
        if (error.kind !== "invalid-join-link") throw error;
        explainEnd();
      }
    }

    async function done(task) {
      if (!form.isConnected) return;
      task.progress = "Your account is created.";
      const created = await openSession(cluster, entered.username, entered.password).catch(explainOtherPassword);
      await saveName(cluster, created, oneLine(name.value));

      sessionStorage.removeItem(SECRET);
      sessionStorage.removeItem(ATTEMPT);
      history.replaceState(null, "", firstChat);
      onJoin(created);
    }

    const places = new Intl.ListFormat("en").format(chats.map((chat) => isolate(chat.name)));
    const form = actionForm(
      { action: "Join", submit, isDone: () => hasPassword(cluster, entered.username, entered.password), done },
      ...heading("Join your team"),
      h("p", { className: "invitation" }, invited_by ? `${invited_by} invites you to ${places || "Telegraft"}.` : "Your new account will be an administrator."),
      field("Your name", name, 64),
      username,
      password,
      h("p", { className: "note" }, `Others mention you by your username. Choose ${PASSWORD_ADVICE}.`),
    );
    form.append(h("a", { href: firstChat }, "Log in with an existing account"));
    return form;
  }

  load();
  return page;
}

const lastAttempt = () => JSON.parse(sessionStorage.getItem(ATTEMPT));

/**
 * Create the account. Attempts with one username share a transaction id, even across a reload:
 * otherwise, after a lost response, the user would be told that their own username is taken.
 */
function register(cluster, secret, { username, password }, task) {
  const earlier = lastAttempt();
  const transaction = earlier?.username === username ? earlier.transaction : newTransactionId();
  sessionStorage.setItem(ATTEMPT, JSON.stringify({ username, transaction }));
  return createUser(cluster, username, password, { join_secret: secret, transaction, task });
}

function explainOtherPassword(error) {
  throw error.kind === "wrong-credentials" ? new Error("Your earlier attempt has created this account. Enter the password that you chose then.") : error;
}

async function saveName(cluster, { token }, name) {
  if (!name) return;
  cluster.token = token;
  const saving = cluster.request("PUT", "/v1/users/me/profile", { body: { name, about: "" } });
  await saving.catch(() => showToast("Your name may not have been saved. Check it in the settings."));
}

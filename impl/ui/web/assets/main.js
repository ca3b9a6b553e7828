// Entry point: keeps the session and shows the login form, the chats or the cluster view (#nodes).

import { Group, Refused, isGone, pause } from "./group.js";
import { Chats } from "./chats.js";
import { Nodes } from "./nodes.js";
import { h, offer, say } from "./view.js";

const SESSION = "telegraft.session";
const LEARN_MS = 3000; // timeout for discovering the other nodes
const SERVED_MS = 2000; // timeout for checking whether a reload would succeed
const group = new Group(location.origin);
let session = null; // null until login
let view = null;

async function start() {
  const others = group.ask("GET", "/v1/status", { patience_ms: Infinity }).then((status) => group.learn(status));
  await Promise.race([others, pause(LEARN_MS)]); // until then, only the origin node is used
  begin(JSON.parse(localStorage.getItem(SESSION) ?? "null"));
  addEventListener("hashchange", route);
}

function begin(kept) {
  session = kept;
  group.token = session?.token;
  route();
}

function route() {
  if (!session && location.hash !== "#nodes") {
    view?.stop();
    view = null;
    return show(logIn());
  }
  const wanted = location.hash === "#nodes" ? Nodes : Chats;
  if (view instanceof wanted) return view.route?.();
  view?.stop();
  view = new wanted(group, session, { logOut });
  show(view.element);
}

function show(element) {
  document.querySelector("#page")?.remove();
  element.id = "page";
  document.body.append(element);
  element.querySelector("[autofocus]")?.focus();
}

async function logOut({ hasEnded = false } = {}) {
  view?.stop();
  const { session_id } = JSON.parse(localStorage.getItem(SESSION) ?? "{}");
  localStorage.removeItem(SESSION);
  if (!hasEnded && session_id) {
    await group.ask("DELETE", `/v1/sessions/${session_id}`, { patience_ms: 5000 }).catch(() => {});
  }
  if (await isServed()) location.reload(); // also cancels the session's pending requests
  else begin(null);
}

/** Whether the node that served this page responds. */
function isServed() {
  return fetch("/livez", { signal: AbortSignal.timeout(SERVED_MS) }).then(() => true, () => false);
}

async function reload() {
  if (await isServed()) location.reload();
  else say("The node that has served this page does not answer. Go on here, or open the page at another node.");
}

function logIn() {
  const name = h("input", { name: "username", autocomplete: "username", autocapitalize: "none", spellcheck: false, required: true, maxLength: 64, autofocus: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true, maxLength: 256 });
  const problem = h("p", { className: "problem", role: "alert" });
  const buttons = [
    h("button", { type: "button", className: "plain", onclick: () => form.reportValidity() && enter({ isNew: true }) }, "Create an account"),
    h("button", null, "Log in"), // the only submit button, so Enter triggers it
  ];

  async function enter({ isNew }) {
    const username = name.value.trim().toLowerCase();
    problem.textContent = "";
    buttons.forEach((button) => (button.disabled = true));
    try {
      const credentials = { username, password: password.value };
      if (isNew) await group.ask("POST", "/v1/users", { body: credentials });
      const created = await group.ask("POST", "/v1/sessions", { body: { ...credentials, label: "web page" } });
      const kept = { ...created, username };
      localStorage.setItem(SESSION, JSON.stringify(kept));
      begin(kept); // no reload: the origin node may be down
    } catch (error) {
      problem.textContent = error instanceof Refused ? error.message : "No node answers. Is the group running?";
      buttons.forEach((button) => (button.disabled = false));
    }
  }

  const form = h(
    "form",
    { onsubmit: (event) => (event.preventDefault(), enter({ isNew: false })) },
    h("img", { src: "/page/icon.svg", alt: "", width: 48, height: 48 }),
    h("h1", null, "Telegraft"),
    h("label", null, "Name", name),
    h("label", null, "Password", password),
    h("p", { className: "note" }, "New here? Choose a name, and a password of 10 characters or more."),
    problem,
    h("div", { className: "actions" }, ...buttons),
    h("a", { href: "#nodes", className: "note" }, "Nodes at work"),
  );
  return h("main", { className: "log-in" }, form);
}

addEventListener("unhandledrejection", ({ reason }) => {
  if (reason instanceof Refused && reason.status === 401) logOut({ hasEnded: true });
  else if (!isGone(reason)) say(reason?.message ?? "Something went wrong."); // the list of chats shows that
});

// The content security policy allows only the nodes that were members when the page was loaded.
document.addEventListener("securitypolicyviolation", ({ blockedURI }) => {
  const url = group.urls.find((one) => `${blockedURI}/`.startsWith(`${one}/`));
  if (!url || group.blocked.has(url)) return;
  group.blocked.add(url);
  offer("The group has a new node. Reload to use it.", "Reload", reload);
});

start();

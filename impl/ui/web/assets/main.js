// Entry point: keeps the session and shows the login form, the chats or the cluster view (#nodes).

import { Cluster, RequestRejected, isChatLost, sleep } from "./cluster.js";
import { ChatList } from "./chat_list.js";
import { ClusterView } from "./cluster_view.js";
import { h, showActionToast, showToast } from "./dom.js";

const SESSION = "telegraft.session";
const DISCOVERY_TIMEOUT_MS = 3000; // timeout for discovering the other nodes
const PROBE_TIMEOUT_MS = 2000; // timeout for checking whether a reload would succeed
const cluster = new Cluster(location.origin);
let session = null; // null until login
let view = null;

async function start() {
  const others = cluster.request("GET", "/v1/status", { timeout_ms: Infinity }).then((status) => cluster.updateMembers(status));
  await Promise.race([others, sleep(DISCOVERY_TIMEOUT_MS)]); // until then, only the origin node is used
  setSession(JSON.parse(localStorage.getItem(SESSION) ?? "null"));
  addEventListener("hashchange", route);
}

function setSession(stored) {
  session = stored;
  cluster.token = session?.token;
  route();
}

function route({ drafts } = {}) {
  if (!session && location.hash !== "#nodes") {
    view?.stop();
    view = null;
    return show(loginForm());
  }
  const wanted = location.hash === "#nodes" ? ClusterView : ChatList;
  if (view instanceof wanted) return view.route?.();
  view?.stop();
  view = new wanted(cluster, session, { logOut, restored, drafts });
  show(view.element);
}

/** Discard everything that was read before the cluster was restored. No page reload: the origin node may be gone. */
function restored() {
  const drafts = new Map([...view.chats.values()].map((chat) => [chat.id, chat.text.value]));
  view.stop();
  view = null;
  cluster.configuration = -1; // log indexes have started over
  document.querySelectorAll("dialog[open]").forEach((dialog) => dialog.close());
  route({ drafts });
  showToast("The cluster was restored from a backup. Recent messages may be lost.");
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
    await cluster.request("DELETE", `/v1/sessions/${session_id}`, { timeout_ms: 5000 }).catch(() => {});
  }
  if (await isOriginUp()) location.reload(); // also cancels the session's pending requests
  else setSession(null);
}

/** Whether the node that served this page responds. */
function isOriginUp() {
  return fetch("/livez", { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) }).then(() => true, () => false);
}

async function reload() {
  if (await isOriginUp()) location.reload();
  else showToast("The node that served this page is not responding. Keep using this tab, or open the URL of another node.");
}

function loginForm() {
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
      if (isNew) await cluster.request("POST", "/v1/users", { body: credentials });
      const created = await cluster.request("POST", "/v1/sessions", { body: { ...credentials, label: "web page" } });
      const stored = { ...created, username };
      localStorage.setItem(SESSION, JSON.stringify(stored));
      setSession(stored); // no reload: the origin node may be down
    } catch (error) {
      problem.textContent = error instanceof RequestRejected ? error.message : "No node is responding. Is the cluster running?";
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
    h("a", { href: "#nodes", className: "note" }, "Cluster status"),
  );
  return h("main", { className: "log-in" }, form);
}

addEventListener("unhandledrejection", ({ reason }) => {
  if (reason instanceof RequestRejected && reason.status === 401) logOut({ hasEnded: true });
  else if (!isChatLost(reason)) showToast(reason?.message ?? "Something went wrong."); // the list of chats shows that
});

// The content security policy allows only the nodes that were members when the page was loaded.
document.addEventListener("securitypolicyviolation", ({ blockedURI }) => {
  const url = cluster.urls.find((one) => `${blockedURI}/`.startsWith(`${one}/`));
  if (!url || cluster.blocked.has(url)) return;
  cluster.blocked.add(url);
  showActionToast("The cluster has a new node. Reload to use it.", "Reload", reload);
});

start();

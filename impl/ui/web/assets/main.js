// Entry point: keeps the session and shows the login form, the chats or the cluster view (#nodes).

import { Cluster, NoResponse, RequestRejected, isChatLost, sleep } from "./cluster.js";
import { ChatList } from "./chat_list.js";
import { ClusterView } from "./cluster_view.js";
import { loginPage } from "./login.js";
import { showActionToast, showToast } from "./dom.js";

const SESSION = "telegraft.session";
const FAREWELL = "telegraft.farewell"; // why the login page is shown; it outlasts the reload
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
    return show(loginPage(cluster, logIn, sessionStorage.getItem(FAREWELL)));
  }
  const wanted = location.hash === "#nodes" ? ClusterView : ChatList;
  if (view instanceof wanted) return view.route?.();
  view?.stop();
  closeDialogs();
  view = new wanted(cluster, session, { logOut, restored, drafts });
  show(view.element);
}

/** Discard everything that was read before the cluster was restored. No page reload: the origin node may be gone. */
function restored() {
  const drafts = new Map([...view.chats.values()].map((chat) => [chat.id, chat.text.value]));
  view.stop();
  view = null;
  cluster.configuration = -1; // log indexes have started over
  route({ drafts });
  showToast("The cluster was restored from a backup. Recent messages may be lost.");
}

function closeDialogs() {
  document.querySelectorAll("dialog[open]").forEach((dialog) => dialog.close());
}

function show(element) {
  document.querySelector("#page")?.remove();
  element.id = "page";
  document.body.append(element);
  element.querySelector("[autofocus]")?.focus();
}

async function logOut({ endedBecause } = {}) {
  if (endedBecause) sessionStorage.setItem(FAREWELL, endedBecause);
  view?.stop();
  closeDialogs();
  const { session_id } = JSON.parse(localStorage.getItem(SESSION) ?? "{}");
  localStorage.removeItem(SESSION);
  if (!endedBecause && session_id) {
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

function logIn(created) {
  localStorage.setItem(SESSION, JSON.stringify(created));
  sessionStorage.removeItem(FAREWELL);
  setSession(created); // no reload: the origin node may be down
}

addEventListener("unhandledrejection", (event) => {
  const { reason } = event;
  if (reason instanceof RequestRejected || reason instanceof NoResponse || reason?.name === "AbortError") event.preventDefault(); // no bug
  if (reason instanceof RequestRejected && reason.status === 401) logOut({ endedBecause: "Your session has ended. Log in again." });
  else if (isChatLost(reason) || reason?.name === "AbortError") return; // the chat list shows it, or a view has stopped
  else showToast(reason?.message ?? "Something went wrong.");
});

// The content security policy allows only the nodes that were members when the page was loaded.
document.addEventListener("securitypolicyviolation", ({ blockedURI }) => {
  const url = cluster.urls.find((one) => `${blockedURI}/`.startsWith(`${one}/`));
  if (!url || cluster.blocked.has(url)) return;
  cluster.blocked.add(url);
  showActionToast("The cluster has a new node. Reload to use it.", "Reload", reload);
});

start();

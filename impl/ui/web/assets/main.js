// Entry point: keeps the session and shows the login form, the join page, the chats or the cluster view (#nodes).

import { Cluster, NoResponse, RequestRejected, isChatLost, sleep } from "./cluster/cluster.js";
import { ChatList } from "./navigation/chat_list.js";
import { ClusterView } from "./cluster/cluster_view.js";
import { confirmLogout } from "./accounts/logout_dialog.js";
import { discardDrafts } from "./composing/drafts.js";
import { acceptFiles } from "./files/file_input.js";
import { hasUnsavedFiles } from "./files/file_store.js";
import { ignoreInputMethodKeys } from "./widgets/input_method.js";
import { JOIN_PAGE, joinPage, takeJoinSecret } from "./accounts/join_page.js";
import { loginPage } from "./accounts/login.js";
import { endSession, resumeLogouts } from "./accounts/logouts.js";
import { OutboxStore, sweepDraftFiles } from "./composing/outbox_store.js";
import { Push, endNotifications } from "./notifications/push.js";
import { RegistrationNotice } from "./accounts/registration_notice.js";
import { clearFinishedNotices } from "./widgets/task_notices.js";
import { h, showActionToast, showToast } from "./widgets/dom.js";
import { repairStyles, watchForUpgrades } from "./cluster/upgrades.js";
import { markFollowed, markIfRestored } from "./navigation/visits.js";
import { startWorker } from "./notifications/worker_registration.js";

const SESSION = "telegraft.session";
const DISCOVERY_TIMEOUT_MS = 3000; // timeout for discovering the other nodes
const PROBE_TIMEOUT_MS = 6000; // timeout for checking whether a reload would succeed
const DRAFT_FILE_LIFETIME_MS = 7 * 86_400_000; // of files that no stored draft lists; an open tab may still need them
const cluster = new Cluster(location.origin);
const banners = h("section", { className: "banners", "aria-label": "Notices" }); // above the chats
let session = null; // null until login
let chats = null; // runs for the whole session, also behind the cluster view
let nodes = null; // the cluster view, while it is shown
let farewell = null; // why the last session ended, unless the user logged out

const storedSession = () => JSON.parse(localStorage.getItem(SESSION) ?? "null");

async function start() {
  markIfRestored();
  markFollowed();
  takeJoinSecret();
  startWorker(() => chats?.push.update());
  resumeLogouts(cluster);
  const wait_ms = storedSession() ? 0 : DISCOVERY_TIMEOUT_MS; // a session's first requests go out together with this one
  await Promise.race([discoverNodes(), sleep(wait_ms)]); // until it ends, only the origin node is used
  setSession(storedSession());
  if (!session) endNotifications(); // a tab may have been closed while it logged out
  addEventListener("hashchange", route);
  for (const name of ["storage", "pageshow", "focus"]) addEventListener(name, followOtherTabs); // a suspended tab misses events
}

async function discoverNodes() {
  try {
    cluster.updateMembers(await cluster.request("GET", "/v1/status", { timeout_ms: Infinity }));
  } catch (error) {
    if (error.name !== "AbortError") throw error;
    await discoverNodes(); // the end of a session cancels all requests
  }
}

function setSession(stored) {
  session = stored;
  cluster.token = session?.token;
  if (session) sweepDraftFiles(session.user_id, DRAFT_FILE_LIFETIME_MS);
  route();
}

/** All tabs have one session: the stored one. */
function followOtherTabs() {
  const stored = storedSession();
  if (stored?.token === session?.token) return;
  if (session) {
    forgetOpenChat();
    leaveSession("You were logged out in another tab.");
  }
  if (stored) setSession(stored);
}

function route() {
  closeDialogs(); // they belong to the page that is being left
  takeJoinSecret();
  markFollowed();
  if (session && !chats) startChats();
  if (location.hash === "#nodes") nodes ??= new ClusterView(cluster);
  else closeNodes();

  const page = currentPage();
  if (!page.isConnected) show(page);
  if (chats?.isLoaded) chats.route();
}

function currentPage() {
  if (location.hash === JOIN_PAGE) return joinPage(cluster, session, { onJoin: welcome, logOut });
  return (nodes ?? chats)?.element ?? loginPage(cluster, logIn, farewell);
}

function startChats() {
  const { session_id, user_id } = session;
  const push = new Push(cluster, session, () => storedSession()?.session_id === session_id);
  chats = new ChatList(cluster, session, { logOut, accountClosed: () => accountClosed(user_id), restored, push });
  const { signal } = chats.stream.ended;
  banners.replaceChildren(new RegistrationNotice(chats, signal).element);
  push.start(signal);
}

function closeNodes() {
  nodes?.stop();
  nodes = null;
}

/** Discard everything that was read before the cluster was restored. No page reload: the origin node may be gone. */
function restored() {
  chats.stop();
  chats = null;
  closeNodes();
  cluster.configuration = -1; // log indexes have started over
  route();
  chats.push.resend();
  showToast("The cluster was restored from a backup. Recent messages may be lost.");
}

function closeDialogs() {
  document.querySelectorAll("dialog[open]").forEach((dialog) => dialog.close());
}

function show(element) {
  document.querySelector("#page")?.remove();
  element.id = "page";
  if (element === chats?.element) document.body.append(banners);
  else banners.remove();
  document.body.append(element);
  element.querySelector("[autofocus]")?.focus();
}

/** Log out unless the user declines, and return whether this call did. */
async function logOut() {
  const ending = session;
  if (!ending || !(await confirmLogout(chats)) || session !== ending) return false;
  forgetOpenChat();
  discardDraftsAndFiles(ending.user_id); // first, or other tabs would keep their edits as drafts
  leaveSession(null);
  endSession(cluster, ending);
  return true;
}

/** The session may have been rejected already, before it was known why. */
function accountClosed(userId) {
  new OutboxStore(userId).clear(); // no later login can send it
  discardDraftsAndFiles(userId);
  if (!session || session.user_id === userId) leaveSession("Your account is closed.");
}

/** Return to the login page, which shows ``reason``. No page reload: the origin node may be down, or fail in the middle of it. */
function leaveSession(reason) {
  chats?.stop();
  chats = null;
  if (storedSession()?.token === session?.token) localStorage.removeItem(SESSION); // or another tab has logged in since
  if (!storedSession()) endNotifications();
  cluster.endSession();
  clearFinishedNotices(); // they name this user's chats
  farewell = reason;
  if (nodes && farewell) showToast(farewell); // this page needs no login, but notifications do
  setSession(null);
}

function discardDraftsAndFiles(userId) {
  discardDrafts(userId);
  sweepDraftFiles(userId, 0);
}

/** The next user would join it. */
function forgetOpenChat() {
  if (!nodes) history.replaceState(null, "", "#");
}

/** Whether the node that served this page responds. */
function isOriginUp() {
  return fetch("/livez", { signal: AbortSignal.timeout(cluster.timeoutFor(PROBE_TIMEOUT_MS)) }).then(() => true, () => false);
}

async function reload() {
  if (await isOriginUp()) location.reload();
  else showToast("The node that served this page is not responding. Keep using this tab, or open the URL of another node.");
}

function logIn(created) {
  const replaced = storedSession(); // another tab has logged in at the same time
  if (replaced) endSession(cluster, replaced);
  if (session) leaveSession(null);
  localStorage.setItem(SESSION, JSON.stringify(created));
  setSession(created); // no reload: the origin node may be down
}

/** Log a newcomer in. The offer of notifications moves out of the sidebar, which a phone hides behind the open chat. */
function welcome(created) {
  logIn(created);
  chats.notifications.offerAgain();
  banners.append(chats.notifications.offer);
}

addEventListener("unhandledrejection", (event) => {
  const { reason } = event;
  if (reason instanceof RequestRejected || reason instanceof NoResponse || reason?.name === "AbortError") event.preventDefault(); // no bug
  if (reason instanceof RequestRejected && reason.status === 401) {
    if (session) leaveSession("Your session has ended. Log in again.");
  } else if (isChatLost(reason) || reason?.name === "AbortError") return; // the chat list shows it, or a view has stopped
  else showToast(reason?.message ?? "Something went wrong.");
});

// The content security policy allows only the nodes that were members when the page was loaded.
document.addEventListener("securitypolicyviolation", ({ blockedURI }) => {
  const url = cluster.urls.find((one) => `${blockedURI}/`.startsWith(`${one}/`));
  if (!url || cluster.blocked.has(url)) return;
  cluster.blocked.add(url);
  showActionToast("The cluster has a new node. Reload to use it.", "Reload", reload);
});

addEventListener("beforeunload", (event) => hasUnsavedFiles() && event.preventDefault());

acceptFiles(() => chats?.open?.composer);
ignoreInputMethodKeys();
repairStyles();
watchForUpgrades(() => showActionToast("Telegraft was updated. Reload to use this version.", "Reload", reload));
start();

// Ends sessions that this browser has given up. Each is stored until a node confirms its end, so that any tab, or a later
// visit, can finish the job.

import { h, setText } from "../widgets/dom.js";

const PREFIX = "telegraft.logout."; // and a session's id; the value is its token
const running = new Set(); // the keys that this tab works on

/** A sentence for the login page, which is empty unless a session has yet to end. */
export const logoutStatus = h("p", { className: "farewell", role: "status" });

export function endSession(cluster, { session_id, token }) {
  try {
    localStorage.setItem(PREFIX + session_id, token);
  } catch {
    // The storage is full. This tab still tries for as long as it is open.
  }
  finish(cluster, PREFIX + session_id, token);
}

/** Take up the stored logouts, now and whenever another tab adds one. */
export function resumeLogouts(cluster) {
  const resume = (key) => key?.startsWith(PREFIX) && finish(cluster, key, localStorage.getItem(key));
  addEventListener("storage", ({ key }) => resume(key));
  Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number)).forEach(resume);
}

async function finish(cluster, key, token) {
  if (!token || running.has(key)) return;
  running.add(key);
  showStatus();
  try {
    await cluster.request("DELETE", `/v1/sessions/${key.slice(PREFIX.length)}`, { token, timeout_ms: Infinity });
  } catch (error) {
    if (error.status !== 401 && error.kind !== "no-such-session") return; // it has not ended; the next visit tries again
  }
  localStorage.removeItem(key);
  running.delete(key);
  showStatus();
}

function showStatus() {
  setText(logoutStatus, running.size ? "You are logged out in this browser. Your session ends as soon as the server responds, now or at your next visit." : "");
}

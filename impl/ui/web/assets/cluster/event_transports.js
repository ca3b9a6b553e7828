// Reads a node's events from a WebSocket, or as server-sent events. Both yield {event, id, data}, named as the latter.
//
// EventSource is not used, because it cannot send a token.

import { RequestRejected, Watchdog } from "./cluster.js";

const OPEN_TIMEOUT_MS = 6000; // a proxy may leave an upgrade unanswered
const IDLE_TIMEOUT_MS = 15_000; // longer than a node's keep-alive interval
const CREDITS = 200; // messages on their way; for a frozen tab, the others wait on the node

function requestEvents(method, query, { cluster, url, position }, signal) {
  const headers = cluster.headers(position && { "Last-Event-ID": position });
  return fetch(`${url}/v1/events${query}`, { method, headers, credentials: "omit", cache: "no-store", signal });
}

function checkStatus({ ok, status }) {
  if (status === 401) throw new RequestRejected(status, { type: "unauthenticated" });
  if (status === 410) throw new RequestRejected(status, { type: "cluster-restored" });
  if (!ok) throw new Error(`status ${status}`);
}

/**
 * Throw unless the node would accept the subscription. A browser does not say why a WebSocket failed to open, and delays
 * the next ones after each failure.
 */
export async function checkSubscription(subscription, signal) {
  checkStatus(await requestEvents("HEAD", "", subscription, AbortSignal.any([signal, AbortSignal.timeout(IDLE_TIMEOUT_MS)])));
}

/** Yield events until the socket closes; none if the upgrade is refused. */
export async function* socketEvents({ cluster, url, position }, signal) {
  const query = `people=true&invitations=true&progress=true${position ? `&since=${position}` : ""}`;
  const socket = new WebSocket(`${url.replace(/^http/i, "ws")}/v1/socket?${query}`, ["telegraft", `telegraft.bearer.${cluster.token}`]);
  const watchdog = new Watchdog(signal, cluster.timeoutFor(OPEN_TIMEOUT_MS));
  const frames = [];
  let wake = () => {};
  const grant = (credits) => socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify({ credits }));

  socket.onopen = () => grant(CREDITS);
  socket.onclose = () => watchdog.close();
  socket.onmessage = ({ data }) => {
    watchdog.restart(IDLE_TIMEOUT_MS);
    frames.push(data);
    wake();
  };
  watchdog.signal.addEventListener("abort", () => wake());

  try {
    let handled = 0; // since the last grant
    while (frames.length || !watchdog.signal.aborted) {
      if (!frames.length) await new Promise((resolve) => (wake = resolve));
      for (const frame of frames.splice(0).map((text) => JSON.parse(text))) {
        yield* eventsIn(frame);
        handled += frame.items?.length ?? 0;
      }
      if (handled < CREDITS / 2) continue;
      grant(handled);
      handled = 0;
    }
  } finally {
    watchdog.close();
    socket.close();
  }
}

function eventsIn({ items, people, invitations, progress, gap }) {
  if (items) return items.map((data) => ({ event: "message", id: data.message_id, data }));
  if (people) return people.map((data) => ({ event: "people", data }));
  if (invitations) return [{ event: "invitations" }];
  if (progress) return [{ event: "position", id: progress.position, data: progress }];
  return gap ? [{ event: "gap", id: gap.position }] : [];
}

/** Yield events until the response ends. */
export async function* serverSentEvents(subscription, signal) {
  const watchdog = new Watchdog(signal, IDLE_TIMEOUT_MS);
  try {
    const response = await requestEvents("GET", "?people=true&invitations=true", subscription, watchdog.signal);
    checkStatus(response);

    let buffer = "";
    for (const reader = response.body.pipeThrough(new TextDecoderStream()).getReader(); ; ) {
      const { value, done } = await reader.read();
      if (done) return;
      watchdog.restart(IDLE_TIMEOUT_MS);
      const blocks = (buffer + value).split("\n\n");
      buffer = blocks.pop();
      for (const { event = "message", id, data } of blocks.map(parseFields)) {
        if (data !== undefined) yield { event, id, data: JSON.parse(data) };
      }
    }
  } finally {
    watchdog.close();
  }
}

function parseFields(block) {
  const lines = block.split("\n").filter((line) => !line.startsWith(":"));
  return Object.fromEntries(lines.map((line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1).trim()]));
}

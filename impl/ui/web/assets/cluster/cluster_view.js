// The cluster view: each node's role, health, applied index and latency, a log of changes and, during a harness run,
// the injected faults. Roles and latencies come from the nodes themselves, and health from the leader.

import { sleep } from "./cluster.js";
import { backLink } from "../widgets/icons.js";
import { formatSeconds, h, reuseIfEqual, setChildren } from "../widgets/dom.js";

const POLL_MS = 1000;
const REQUEST_TIMEOUT_MS = 800; // plus REPORT_MS is below POLL_MS, so no poll is skipped on a fast link
const MAX_REQUEST_TIMEOUT_MS = 6400;
const ROUND_TRIPS = 4; // to connect, for TLS, for the request, and one to spare
const REPORT_MS = 100; // time for the browser to report a blocked request
const HEALTH_EXTRA_MS = 1700; // the leader waits up to two seconds for a silent member
const CHART_SECONDS = 60; // seconds in the chart
const MAX_CHANGES = 100;
const HEADINGS = ["Node", "Role", "Health", "Term", "Applied index", "Last contact", "Version", "Latency"];
const WIDTH = 600;
const HEIGHT = 90;

export class ClusterView {
  constructor(cluster) {
    this.cluster = cluster;
    this.states = new Map(); // by URL
    this.health = null; // the leader's view; null without a leader
    this.isPollingHealth = false;
    this.isPolling = false;
    this.timeout_ms = REQUEST_TIMEOUT_MS;
    this.lastLeader = null; // the latest status that came from a leader
    this.rates = []; // entries per second
    this.rows = h("tbody");
    this.isHarnessRun = true; // assume a harness run until a node reports otherwise
    this.leaderTerms = new Map(); // the latest logged term of each leader, by node id
    this.knownFaults = new Map(); // faults by id
    this.activeFaults = h("ul", { className: "faults" });
    this.lines = new Map(); // elements by fault id
    this.faults = h("section", { hidden: true }, h("h2", null, "Active faults"), this.activeFaults);
    this.times = []; // timestamps of the event lines, newest first
    this.events = h("ol", { className: "events", "aria-label": "Events" });
    this.line = svg("polyline", { fill: "none", stroke: "currentColor", "stroke-width": 2 });
    this.rate = h("b", null, "0");
    this.writeTime = h("b");
    this.writes = h("span", { hidden: true }, "Write latency: ", this.writeTime);
    const chart = svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": "Log entries per second over the last 60 seconds" });
    chart.append(this.line);
    const heads = HEADINGS.map((text) => h("th", { scope: "col" }, text));
    this.element = h(
      "main",
      { className: "nodes" },
      h("header", null, backLink("Back"), h("h1", null, "Nodes")),
      h("table", null, h("thead", null, h("tr", null, heads)), this.rows),
      h("p", { className: "figures" }, h("span", null, "Entries per second: ", this.rate), this.writes),
      chart,
      this.faults,
      h("section", null, h("h2", null, "Events"), this.events),
    );
    this.timer = setInterval(() => this.poll(), POLL_MS);
    this.poll();
  }

  stop() {
    clearInterval(this.timer);
  }

  async poll() {
    this.pollHealth(); // not awaited: it can take longer than one poll
    if (this.isPolling) return;
    this.isPolling = true;
    await Promise.all([this.pollFaults(), ...this.cluster.urls.map((url) => this.pollNode(url))]).finally(() => (this.isPolling = false));
    this.dropRemoved();
    this.adaptTimeout();
    this.events.setAttribute("aria-live", "polite"); // set late, so that screen readers skip the initial content
    const applied = Math.max(...[...this.states.values()].map((state) => state.applied_index ?? 0));
    const now = performance.now();
    if (this.last?.applied) {
      this.rates.push(Math.max(applied - this.last.applied, 0) / ((now - this.last.at) / 1000));
      if (this.rates.length > CHART_SECONDS) this.rates.shift();
    }
    this.last = { applied, at: now };
    this.draw();
  }

  /** Follow the latency of the nearest node. If none responds, the link may be slower than the timeout allows. */
  adaptTimeout() {
    const latencies = [...this.states.values()].map((state) => state.latency_ms).filter((ms) => ms !== null);
    const needed_ms = latencies.length ? Math.ceil(ROUND_TRIPS * Math.min(...latencies)) : 2 * this.timeout_ms;
    this.timeout_ms = Math.min(Math.max(needed_ms, REQUEST_TIMEOUT_MS), MAX_REQUEST_TIMEOUT_MS);
  }

  /** Poll the leader's view of the members, through a node that knows a leader if there is one. */
  async pollHealth() {
    if (this.isPollingHealth) return;
    this.isPollingHealth = true;
    const request = (interrupted) => {
      const [url = this.cluster.url] = [...this.states].find(([, state]) => state.latency_ms !== null && state.leader_id) ?? [];
      return fetch(`${url}/v1/cluster/health`, { credentials: "omit", signal: AbortSignal.any([interrupted, AbortSignal.timeout(this.timeout_ms + HEALTH_EXTRA_MS)]) });
    };
    try {
      const response = await this.cluster.transfers.run("health", request);
      this.health = response.ok ? await response.json() : null;
    } catch {
      this.health = null;
    }
    this.isPollingHealth = false;
  }

  /** Poll the faults. In a harness run the proxy responds, even if its node is down; otherwise nodes respond with null. */
  async pollFaults() {
    if (!this.isHarnessRun) return;
    let faults;
    try {
      const response = await fetch("/page/faults.json", { cache: "no-store", credentials: "omit", signal: AbortSignal.timeout(this.timeout_ms) });
      faults = response.ok ? await response.json() : null;
    } catch {
      return; // retried at the next poll
    }
    this.isHarnessRun = faults !== null;
    this.faults.hidden = !this.isHarnessRun;
    for (const { id, what, began_ms, ended_ms } of faults ?? []) {
      const before = this.knownFaults.get(id);
      if (!before) this.logEvent(`Fault: ${what}.`, began_ms);
      if (ended_ms && !before?.ended_ms) this.logEvent(`Healed: ${what}.`, ended_ms);
      this.knownFaults.set(id, { ended_ms });
    }
    const activeFaults = (faults ?? []).filter(({ ended_ms }) => !ended_ms);
    const lines = activeFaults.map(({ id, what, began_ms }) =>
      reuseIfEqual(this.lines, id, h("li", null, `${what}, since ${formatSeconds(new Date(began_ms))}`)),
    );
    setChildren(this.activeFaults, lines.length ? lines : [reuseIfEqual(this.lines, null, h("li", { className: "note" }, "None"))]);
  }

  dropRemoved() {
    const { urls } = this.cluster;
    for (const url of [...this.states.keys()].filter((one) => !urls.includes(one))) {
      this.states.delete(url);
      const id = this.nameOf(url);
      this.logEvent(urls.some((one) => this.nameOf(one) === id) ? `Node ${id} changed its address.` : `Node ${id} was removed.`);
    }
  }

  async pollNode(url) {
    const began = performance.now();
    const before = this.states.get(url) ?? {};
    let state;
    try {
      const response = await fetch(`${url}/v1/status`, { credentials: "omit", signal: AbortSignal.timeout(this.timeout_ms) });
      if (!response.ok) throw new Error(`status ${response.status}`); // such as a proxy's 502
      state = { ...(await response.json()), latency_ms: performance.now() - began };
      this.cluster.updateMembers(state, url);
    } catch {
      await sleep(REPORT_MS);
      const role = this.cluster.blocked.has(url) ? "reload to see it" : "unreachable";
      state = { ...before, role, latency_ms: null };
      if (!this.cluster.isDirect) this.cluster.ids.delete(url); // a proxy does not say which node failed
    }
    if (!this.cluster.urls.includes(url)) return; // it was removed meanwhile
    this.states.set(url, state);
    if (state.role === "leader") this.lastLeader = state;
    const name = this.cluster.isDirect ? `Node ${this.nameOf(url)}` : url;
    const leader = state.role === "leader" ? state.node_id : !this.cluster.isDirect && state.leader_id; // a proxy may never pick the leader
    if (leader && state.term !== this.leaderTerms.get(leader)) {
      this.leaderTerms.set(leader, state.term);
      this.logEvent(`Node ${leader} is the leader in term ${state.term}.`);
    } else if (before.role !== state.role) {
      if (state.role === "unreachable") this.logEvent(`${name} is unreachable.`);
      else if (before.role === "unreachable") this.logEvent(`${name} is reachable again.`);
    }
  }

  nameOf(url) {
    return this.cluster.ids.get(url) ?? url;
  }

  /** Insert a line into the event log in time order. */
  logEvent(text, at_ms = Date.now()) {
    const later = this.times.filter((one) => one > at_ms).length;
    this.times.splice(later, 0, at_ms);
    const line = h("li", null, h("time", null, formatSeconds(new Date(at_ms))), " ", text);
    this.events.insertBefore(line, this.events.children[later] ?? null);
    if (this.times.length <= MAX_CHANGES) return;
    this.times.pop();
    this.events.lastChild.remove();
  }

  /** Return a node's row. `state` is its own status and `member` the leader's view of it; one may be missing. */
  row(name, { url, state, member }) {
    const role = state ? displayRole(state) : member.node_id === this.health.leader_id ? "leader" : member.role;
    const hasNoLeader = state?.leader_id === 0 && state.latency_ms !== null;
    const health = member?.state ?? (hasNoLeader ? "no leader" : "unknown");
    const contact_ms = member?.last_contact_ms ?? null;
    const alarms = health === "unreachable" ? [] : Object.keys(member?.alarms ?? state?.alarms ?? {});
    const values = [
      alarms.length ? alarms.join(", ") : health,
      state?.term ?? (health === "healthy" && this.health.term),
      state?.applied_index ?? member?.applied_index ?? "unknown",
      contact_ms === null ? "unknown" : `${(contact_ms / 1000).toFixed(1)} s ago`,
      state?.version || member?.version || "unknown",
      state && state.latency_ms !== null && `${Math.round(state.latency_ms)} ms`,
    ];
    const hasProblem = role === "unreachable" || !["healthy", "unknown"].includes(health);
    return h(
      "tr",
      { className: hasProblem ? "gone" : role === "leader" && "leader" },
      h("th", { scope: "row", title: url }, name),
      h("td", null, role),
      values.map((value, at) => h("td", { "data-head": HEADINGS[at + 2] }, value)),
    );
  }

  draw() {
    // Behind a proxy, each poll may reach another node, so the rows show only the leader's view.
    const isProxied = this.cluster.urls.length === 1 && this.health?.members.length > 1;
    const nodes = new Map(isProxied ? [] : [...this.states].map(([url, state]) => [this.nameOf(url), { url, state }]));
    for (const member of this.health?.members ?? []) {
      const name = String(member.node_id);
      nodes.set(name, { url: member.url, ...nodes.get(name), member });
    }
    const names = [...nodes.keys()].sort((a, b) => a.localeCompare(b, undefined, { numeric: true }));
    this.rows.replaceChildren(...names.map((name) => this.row(name, nodes.get(name))));
    const most = Math.max(10, ...this.rates);
    const points = this.rates.map((rate, at) => `${(at / (CHART_SECONDS - 1)) * WIDTH},${HEIGHT - 2 - (rate / most) * (HEIGHT - 4)}`);
    this.line.setAttribute("points", points.join(" "));
    const leaders = isProxied
      ? [this.lastLeader].filter((state) => state?.node_id === this.health.leader_id)
      : [...this.states.values()].filter(({ role }) => role === "leader");
    const { write_ms } = leaders.sort((one, other) => other.term - one.term)[0] ?? {};
    this.writes.hidden = !write_ms;
    if (write_ms) this.writeTime.textContent = `${write_ms < 10 ? write_ms : Math.round(write_ms)} ms`;
    this.rate.textContent = String(Math.round(this.rates.at(-1) ?? 0));
  }
}

/** Return the label for a node: its Raft role if it is a voter, and otherwise its membership. */
function displayRole({ role, membership = "voter", latency_ms }) {
  return membership === "voter" || latency_ms === null ? role : membership;
}

function svg(tag, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

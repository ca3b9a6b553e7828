// The cluster view: each node's role, applied index and latency, a log of changes and, during a harness run,
// the injected faults.

import { pause } from "./group.js";
import { arrange, h, renewed, secondOf } from "./view.js";

const EVERY_MS = 1000;
const ANSWER_MS = 800; // plus REPORT_MS is below EVERY_MS, so polls never overlap
const REPORT_MS = 100; // time for the browser to report a blocked request
const KEPT = 60; // seconds in the chart
const MAX_CHANGES = 100;
const HEADS = ["Node", "Role", "Term", "Has applied", "Answers in"];
const WIDTH = 600;
const HEIGHT = 90;

export class Nodes {
  constructor(group) {
    this.group = group;
    this.states = new Map(); // by URL
    this.rates = []; // entries per second
    this.rows = h("tbody");
    this.isRun = true; // assume a harness run until a node reports otherwise
    this.told = new Map(); // faults by id
    this.underWay = h("ul", { className: "faults" });
    this.lines = new Map(); // elements by fault id
    this.faults = h("section", { hidden: true }, h("h2", null, "Faults under way"), this.underWay);
    this.times = []; // timestamps of the event lines, newest first
    this.events = h("ol", { className: "events", "aria-label": "What has changed" });
    this.line = svg("polyline", { fill: "none", stroke: "currentColor", "stroke-width": 2 });
    this.rate = h("b", null, "0");
    this.writeTime = h("b");
    this.writes = h("span", { hidden: true }, "A write takes: ", this.writeTime);
    const chart = svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": "Entries of the log in each of the last 60 seconds" });
    chart.append(this.line);
    const heads = HEADS.map((text) => h("th", { scope: "col" }, text));
    this.element = h(
      "main",
      { className: "nodes" },
      h("header", null, h("a", { href: "#", className: "back", "aria-label": "Back" }, "‹"), h("h1", null, "Nodes")),
      h("table", null, h("thead", null, h("tr", null, heads)), this.rows),
      h("p", { className: "figures" }, h("span", null, "Entries a second: ", this.rate), this.writes),
      chart,
      this.faults,
      h("section", null, h("h2", null, "What has changed"), this.events),
    );
    this.timer = setInterval(() => this.look(), EVERY_MS);
    this.look();
  }

  stop() {
    clearInterval(this.timer);
  }

  async look() {
    await Promise.all([this.lookAtFaults(), ...this.group.urls.map((url) => this.lookAt(url))]);
    this.dropRemoved();
    this.events.setAttribute("role", "log"); // set late, so that screen readers skip the initial content
    const applied = Math.max(...[...this.states.values()].map((state) => state.applied_index ?? 0));
    const now = performance.now();
    if (this.last?.applied) {
      this.rates.push(Math.max(applied - this.last.applied, 0) / ((now - this.last.at) / 1000));
      if (this.rates.length > KEPT) this.rates.shift();
    }
    this.last = { applied, at: now };
    this.draw();
  }

  /** Poll the faults. In a harness run the proxy responds, even if its node is down; otherwise nodes respond with null. */
  async lookAtFaults() {
    if (!this.isRun) return;
    let faults;
    try {
      const answer = await fetch("/page/faults.json", { cache: "no-store", credentials: "omit", signal: AbortSignal.timeout(ANSWER_MS) });
      faults = answer.ok ? await answer.json() : null;
    } catch {
      return; // retried at the next poll
    }
    this.isRun = faults !== null;
    this.faults.hidden = !this.isRun;
    for (const { id, what, began_ms, ended_ms } of faults ?? []) {
      const before = this.told.get(id);
      if (!before) this.note(`Fault: ${what}.`, began_ms);
      if (ended_ms && !before?.ended_ms) this.note(`Healed: ${what}.`, ended_ms);
      this.told.set(id, { ended_ms });
    }
    const underWay = (faults ?? []).filter(({ ended_ms }) => !ended_ms);
    const lines = underWay.map(({ id, what, began_ms }) =>
      renewed(this.lines, id, h("li", null, `${what}, since ${secondOf(new Date(began_ms))}`)),
    );
    arrange(this.underWay, lines.length ? lines : [renewed(this.lines, null, h("li", { className: "note" }, "None"))]);
  }

  dropRemoved() {
    const { urls } = this.group;
    for (const url of [...this.states.keys()].filter((one) => !urls.includes(one))) {
      this.states.delete(url);
      const id = this.nameOf(url);
      this.note(urls.some((one) => this.nameOf(one) === id) ? `Node ${id} has another address.` : `Node ${id} was removed.`);
    }
  }

  async lookAt(url) {
    const began = performance.now();
    const before = this.states.get(url) ?? {};
    let state;
    try {
      const answer = await fetch(`${url}/v1/status`, { credentials: "omit", signal: AbortSignal.timeout(ANSWER_MS) });
      state = { ...(await answer.json()), answered_ms: performance.now() - began };
      this.group.learn(state, url);
    } catch {
      await pause(REPORT_MS);
      const role = this.group.blocked.has(url) ? "reload to see it" : "does not answer";
      state = { ...before, role, answered_ms: null };
    }
    if (!this.group.urls.includes(url)) return; // it was removed meanwhile
    this.states.set(url, state);
    const name = `Node ${this.nameOf(url)}`;
    if (before.role !== state.role || before.term !== state.term) {
      if (state.role === "leader" && state.term !== before.term) this.note(`${name} leads in term ${state.term}.`);
      else if (state.role === "does not answer") this.note(`${name} does not answer.`);
      else if (before.role === "does not answer") this.note(`${name} answers again.`);
    }
  }

  nameOf(url) {
    return this.group.ids.get(url) ?? url;
  }

  /** Insert a line into the event log in time order. */
  note(text, at_ms = Date.now()) {
    const later = this.times.filter((one) => one > at_ms).length;
    this.times.splice(later, 0, at_ms);
    const line = h("li", null, h("time", null, secondOf(new Date(at_ms))), " ", text);
    this.events.insertBefore(line, this.events.children[later] ?? null);
    if (this.times.length <= MAX_CHANGES) return;
    this.times.pop();
    this.events.lastChild.remove();
  }

  draw() {
    const states = [...this.states.entries()].sort(([a], [b]) => this.nameOf(a).localeCompare(this.nameOf(b), undefined, { numeric: true }));
    this.rows.replaceChildren(
      ...states.map(([url, state]) =>
        h(
          "tr",
          { className: state.role === "does not answer" ? "gone" : state.role === "leader" && "leader" },
          h("th", { scope: "row", title: url }, this.nameOf(url)),
          h("td", null, partOf(state)),
          h("td", { "data-head": HEADS[2] }, state.term),
          h("td", { "data-head": HEADS[3] }, state.applied_index),
          h("td", { "data-head": HEADS[4] }, state.answered_ms !== null && `${Math.round(state.answered_ms)} ms`),
        ),
      ),
    );
    const most = Math.max(10, ...this.rates);
    const points = this.rates.map((rate, at) => `${(at / (KEPT - 1)) * WIDTH},${HEIGHT - 2 - (rate / most) * (HEIGHT - 4)}`);
    this.line.setAttribute("points", points.join(" "));
    const leaders = states.map(([, state]) => state).filter(({ role }) => role === "leader");
    const { write_ms } = leaders.sort((one, other) => other.term - one.term)[0] ?? {};
    this.writes.hidden = !write_ms;
    this.writeTime.textContent = `${write_ms < 10 ? write_ms : Math.round(write_ms)} ms`;
    this.rate.textContent = String(Math.round(this.rates.at(-1) ?? 0));
  }
}

/** Describe a node's part in the cluster: for a voter, its role. */
function partOf({ role, membership = "voter", answered_ms }) {
  return membership === "voter" || answered_ms === null ? role : membership;
}

function svg(tag, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

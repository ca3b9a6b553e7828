// Holds the run as typed arrays, the visible time range, and the results of the filters and the search.
// Times are ticks from the start of the recording, each data.tick_ns long; 0: a tick is a data.unit. chart_data.py has the columns.

const data = JSON.parse(document.getElementById("run-data").textContent);
const columns = data.operations;
const total = columns.index.length;
if (total === 0) return; // nothing to draw; the page has a note

const OK = 0, REJECTED = 1, FAIL = 2, UNKNOWN = 3; // the order of data.outcomes

const runStart = data.start; // the first record; there are no requests while a cluster starts
const isOpen = columns.dur.includes(-1); // calls still pending at the end must be visible too
const runEnd = Math.max(data.end + (isOpen ? (data.end - runStart) / 50 : 0), runStart + 1);
const runSpan = runEnd - runStart;
const call = new Float64Array(total);
const end = new Float64Array(total); // without a response: the next call in its lane, or the end of the run
const ended = new Uint8Array(total);
const lane = Uint32Array.from(columns.lane);
const kind = Uint8Array.from(columns.kind);
const outcome = Uint8Array.from(columns.outcome);
const group = Int32Array.from(columns.group);
const laneOperations = data.lanes.map(() => []);
for (let i = 0, at = 0; i < total; i++) {
  at += columns.call[i];
  call[i] = at;
  ended[i] = columns.dur[i] >= 0 ? 1 : 0;
  end[i] = ended[i] ? at + columns.dur[i] : runEnd;
  laneOperations[lane[i]].push(i);
}
for (const list of laneOperations) list.forEach((i, n) => { if (!ended[i] && n + 1 < list.length) end[i] = call[list[n + 1]]; });
const latestEnd = new Float64Array(total); // of this and all earlier operations in its lane, which may overlap
for (const list of laneOperations) list.forEach((i, n) => { latestEnd[i] = Math.max(end[i], n ? latestEnd[list[n - 1]] : end[i]); });
const MAX_FRAMED = 200; // a larger core is not highlighted operation by operation
const framed = data.core.slice(0, MAX_FRAMED);
const isCore = new Uint8Array(total);
for (const i of data.core) isCore[i] = 1;

const response = (i) => data.responses[columns.response[i]];
const summary = (i) => response(i) ? `${columns.request[i]} → ${response(i)}` : columns.request[i];

// Return the first index below length for which isBefore is false. It must be true for a prefix only.
function bisect(length, isBefore) {
  let low = 0, high = length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(middle)) low = middle + 1; else high = middle;
  }
  return low;
}

const clamp = (value, low, high) => Math.min(Math.max(value, low), high);

// --- the visible time range ---

const TICK_NS = data.tick_ns;
const PER_SECOND = TICK_NS ? 1e9 / TICK_NS : 1e3; // ticks per second; without a clock, lines are counted by the thousand
const SPAN_MIN = TICK_NS ? 20 : 4; // ticks; zooming further shows nothing new
const view = { from: runStart, to: runEnd };

function setView(from, to) {
  const span = clamp(to - from, SPAN_MIN, runSpan);
  const start = clamp(from + (to - from - span) / 2, runStart, runEnd - span);
  view.from = start;
  view.to = start + span;
  repaint();
}

// The axis is either time to scale, or one equal step per event time, which shows the order within bursts.
// The view is stored as times in both cases.
let byOrder = false;
let eventTimes = null; // the distinct event times, computed on first use

function allEventTimes() {
  if (eventTimes) return eventTimes;
  const all = new Float64Array(2 * total + 2);
  all.set(call);
  all.set(end, total);
  all[2 * total] = runStart;
  all[2 * total + 1] = runEnd;
  all.sort();
  return (eventTimes = all.filter((at, n) => n === 0 || at !== all[n - 1]));
}

// Convert between a time and its position on the axis: the time itself, or its rank among the event times.
function toAxis(t) {
  if (!byOrder) return t;
  const all = allEventTimes(), last = all.length - 1;
  if (t <= all[0]) return (t - all[0]) / runSpan;
  if (t >= all[last]) return last + Math.min((t - all[last]) / runSpan, 1);
  const low = bisect(last, (n) => all[n] <= t) - 1;
  return low + (t - all[low]) / (all[low + 1] - all[low]);
}

function fromAxis(place) {
  if (!byOrder) return place;
  const all = allEventTimes(), last = all.length - 1;
  const n = Math.floor(clamp(place, 0, last - 1));
  return all[n] + (place - n) * (all[n + 1] - all[n]);
}

function zoom(factor, around) {
  const from = toAxis(view.from), to = toAxis(view.to);
  const at = around === undefined ? (from + to) / 2 : toAxis(around);
  setView(fromAxis(at - (at - from) * factor), fromAxis(at + (to - at) * factor));
}

function move(fraction) {
  const from = toAxis(view.from), to = toAxis(view.to), by = (to - from) * fraction;
  const bounded = clamp(by, toAxis(runStart) - from, toAxis(runEnd) - to);
  setView(fromAxis(from + bounded), fromAxis(to + bounded));
}

// --- filters and search ---

const filters = { kind: new Set(data.kinds.keys()), outcome: new Set(data.outcomes.keys()), group: -1, lane: -1 };
const shown = new Uint8Array(total).fill(1); // passes the filters
let found = null; // Uint8Array while a search is on: matches the query
let foundList = []; // positions that pass the filters and match
let version = 0; // counts filter changes, to invalidate caches

function applyFilters() {
  for (let i = 0; i < total; i++) {
    shown[i] = filters.kind.has(kind[i]) && filters.outcome.has(outcome[i]) &&
      (filters.group < 0 || group[i] === filters.group) && (filters.lane < 0 || lane[i] === filters.lane) ? 1 : 0;
  }
  version++;
  listFound();
  repaint();
}

let searchTexts = null; // one lower-case text per operation, made at the first search

function searchText(i) {
  return `#${columns.index[i]} ${columns.request[i]} ${response(i)} ${columns.txn?.[i] ?? ""} ${data.groups[group[i]] ?? ""}`.toLowerCase();
}

// whole is the result of wholeValues.
function search(query, whole) {
  const needle = query.trim().toLowerCase();
  if (needle === "") {
    found = null;
  } else {
    searchTexts ??= Array.from({ length: total }, (_, i) => searchText(i));
    found = new Uint8Array(total);
    if (/^#\d+$/.test(needle)) {
      const index = Number(needle.slice(1));
      for (let i = 0; i < total; i++) found[i] = columns.index[i] === index ? 1 : 0;
    } else {
      for (let i = 0; i < total; i++) found[i] = searchTexts[i].includes(needle) ? 1 : 0;
      for (const i of wholeMatches(whole, needle)) found[i] = 1;
      findReaders(needle);
    }
  }
  listFound();
  repaint();
}

// Find the reads that returned a message with this text, transaction id or message id.
function findReaders(needle) {
  if (!data.messages) return;
  const hit = new Uint32Array(data.messages.length + 1); // running count of hits, so that a range is one subtraction
  data.messages.forEach(([, , id, , , txn, text], m) => {
    const hits = id === needle || txn.toLowerCase().includes(needle) || text.toLowerCase().includes(needle);
    hit[m + 1] = hit[m] + (hits ? 1 : 0);
  });
  for (const [i, runs] of Object.entries(data.saw)) {
    if (runs.some(([first, count]) => hit[first + count] > hit[first])) found[i] = 1;
  }
}

function listFound() {
  foundList = [];
  if (found) for (let i = 0; i < total; i++) if (found[i] && shown[i]) foundList.push(i);
}

const dimmed = (i) => found !== null && !found[i];

// --- time formatting ---

function duration(ticks) {
  if (!TICK_NS) return ticks === 1 ? `1 ${data.unit}` : `${Math.round(ticks).toLocaleString("en")} ${data.unit}s`;
  const us = (ticks * TICK_NS) / 1e3;
  if (us > 0 && us < 1) return `${Math.round(us * 1e3)} ns`;
  if (us < 1e3) return `${Math.round(us)} µs`;
  if (us < 1e4) return `${(us / 1e3).toFixed(2)} ms`;
  if (us < 1e5) return `${(us / 1e3).toFixed(1)} ms`;
  if (us < 1e6) return `${(us / 1e3).toFixed(0)} ms`;
  return `${(us / 1e6).toFixed(2)} s`;
}

// Format a time to the millisecond, or more precisely if the visible range or the axis step is short.
function instant(ticks, step = Math.max(Math.min(view.to - view.from, PER_SECOND) / 1e3, 1)) {
  if (!TICK_NS) return `${data.unit} ${Math.round(ticks).toLocaleString("en")}`;
  const decimals = Math.max(0, Math.min(9, -Math.floor(Math.log10(step / PER_SECOND) + 1e-9)));
  return `${(ticks / PER_SECOND).toFixed(decimals)} s`;
}

function roundStep(rough) {
  const power = 10 ** Math.floor(Math.log10(rough));
  return [1, 2, 5, 10].map((factor) => factor * power).find((step) => step >= rough * 0.999);
}

// Canvases that share one time axis, and the parts common to all charts: grid, fault bands and leader changes.
// A chart is repainted only after a change, at most once per frame, and only in the visible range. Its background
// (everything that depends on the view and the filters) is cached on a separate canvas, under a layer of marks
// (hover, pin, selection), so moving the pointer over 100,000 operations only copies one image.

const GUTTER = 96; // room for names and scales left of the time axis
const RIGHT = 12;
const FONT = "12px system-ui, -apple-system, 'Segoe UI', Roboto, 'Liberation Sans', sans-serif";

const charts = [];
const byId = (id) => document.getElementById(id);

// --- colors come from the stylesheet, so that canvases match the page in light mode, dark mode and print ---

let colors = {}, hatches = new Map();

function readColors() {
  const style = getComputedStyle(document.documentElement);
  const get = (name) => style.getPropertyValue(`--${name}`).trim();
  const resolve = (color) => color.replace(/var\(--([\w-]+)\)/, (_, name) => get(name));
  colors = {
    ink: get("ink"), soft: get("soft"), faint: get("faint"), line: get("line"), strong: get("line-strong"),
    paper: get("paper"), card: get("card"), arrow: get("arrow"), focus: get("focus"), shade: Number(get("shade")),
    outcome: data.outcomes.map(get), kind: data.kind_colors.map(resolve),
  };
  for (const interval of [...data.faults, ...data.leaders]) interval.fill = resolve(interval.color);
  hatches = new Map();
}

// Start a new path of straight lines. Each argument is one polyline: [x0, y0, x1, y1, ...].
function path(ctx, ...polylines) {
  ctx.beginPath();
  for (const points of polylines) {
    ctx.moveTo(points[0], points[1]);
    for (let n = 2; n < points.length; n += 2) ctx.lineTo(points[n], points[n + 1]);
  }
}

function strokeLines(ctx, color, width, ...polylines) {
  ctx.strokeStyle = color;
  ctx.lineWidth = width;
  path(ctx, ...polylines);
  ctx.stroke();
}

const crisp = (at) => Math.round(at) + 0.5; // the middle of a pixel, where a thin line is not blurred

// Patterns that distinguish outcomes without color: rejected is dotted, fail is hatched, unknown is striped.
function fillFor(ctx, which) {
  if (which === OK) return colors.outcome[OK];
  if (!hatches.has(which)) {
    const tile = document.createElement("canvas");
    tile.width = tile.height = 6;
    const t = tile.getContext("2d");
    t.fillStyle = which === REJECTED ? colors.card : colors.outcome[which];
    t.fillRect(0, 0, 6, 6);
    if (which === REJECTED) {
      t.fillStyle = colors.outcome[REJECTED];
      t.fillRect(0, 0, 3, 3);
      t.fillRect(3, 3, 3, 3);
    } else {
      strokeLines(t, colors.card, 1.4, which === FAIL ? [-1, 7, 7, -1] : [3, 0, 3, 6]);
    }
    hatches.set(which, ctx.createPattern(tile, "repeat"));
  }
  return hatches.get(which);
}

// --- charts ---

// Register a chart. Its parts are: measure() returns its height in pixels; paint(chart) draws the background on
// chart.ctx; mark(ctx, i, color, isFlagged) highlights an operation; hit(chart, x, y) returns what is under the
// pointer, as {operation, others}, {lines} or null.
function addChart(id, parts) {
  const canvas = byId(id), background = document.createElement("canvas");
  const chart = {
    id, canvas, background, ctx: background.getContext("2d"), foreground: canvas.getContext("2d"), width: 0, height: 0,
    x: xOf, time: timeAt, ...parts,
  };
  charts.push(chart);
  return chart;
}

let timeWidth = 600; // pixels of the time axis: the narrowest chart's, so that all axes line up

function fit() {
  const scale = window.devicePixelRatio || 1;
  for (const chart of charts) {
    chart.height = chart.measure();
    chart.canvas.style.height = `${chart.height}px`;
  }
  for (const chart of charts) {
    chart.width = chart.canvas.clientWidth;
    chart.canvas.width = chart.background.width = Math.round(chart.width * scale);
    chart.canvas.height = chart.background.height = Math.round(chart.height * scale);
    chart.scale = scale;
  }
  timeWidth = Math.max(Math.min(...charts.map((chart) => chart.width)) - GUTTER - RIGHT, 50);
}

let waiting = false, isStale = true;

function repaint() {
  isStale = true;
  repaintMarks();
}

function repaintMarks() {
  if (waiting) return;
  waiting = true;
  requestAnimationFrame(paintNow);
}

function paintNow() {
  waiting = false;
  updateAxisRange();
  for (const chart of charts) {
    if (!chart.width) continue;
    if (isStale) {
      clear(chart.ctx, chart);
      chart.paint(chart);
    }
    clear(chart.foreground, chart);
    chart.foreground.drawImage(chart.background, 0, 0, chart.width, chart.height);
    clipped(chart.foreground, chart.height, () => paintMarks(chart.foreground, chart));
  }
  isStale = false;
}

function clear(ctx, chart) {
  ctx.setTransform(chart.scale, 0, 0, chart.scale, 0, 0);
  ctx.clearRect(0, 0, chart.width, chart.height);
  ctx.font = FONT;
  ctx.textBaseline = "middle";
  ctx.globalAlpha = 1;
}

let axisRange = { from: 0, span: 1 }; // the view on the axis; see toAxis()

function updateAxisRange() {
  const from = toAxis(view.from);
  axisRange = { from, span: toAxis(view.to) - from };
}

const xOf = (t) => GUTTER + ((toAxis(t) - axisRange.from) / axisRange.span) * timeWidth;
const timeAt = (x) => fromAxis(axisRange.from + ((x - GUTTER) / timeWidth) * axisRange.span);
const perPixel = (x) => (byOrder ? timeAt(x + 0.5) - timeAt(x - 0.5) : (view.to - view.from) / timeWidth); // time, at x

// Call draw() with the canvas clipped to the time axis, and restore its state afterwards.
function clipped(ctx, height, draw) {
  ctx.save();
  ctx.beginPath();
  ctx.rect(GUTTER, 0, timeWidth, height);
  ctx.clip();
  draw();
  ctx.restore();
}

// Paint a chart with a value axis. Each of the rules is a horizontal grid line: [y, label, color].
function paintPlot({ ctx, height }, rules, draw) {
  const bottom = height - AXIS;
  paintBackdrop(ctx, bottom);
  ctx.textAlign = "right";
  ctx.fillStyle = colors.soft;
  for (const [y, label, color] of rules) {
    strokeLines(ctx, color, 1, [GUTTER, crisp(y), GUTTER + timeWidth, crisp(y)]);
    ctx.fillText(label, GUTTER - 8, clamp(crisp(y), 7, bottom - 6));
  }
  ctx.textAlign = "left";
  clipped(ctx, bottom, () => draw(ctx, bottom));
  paintTimes(ctx, bottom);
}

// Paint fault bands, a shade for every other term, a dotted line where the leader changes, and the grid.
function paintBackdrop(ctx, height) {
  clipped(ctx, height, () => {
    ctx.globalAlpha = 0.035;
    ctx.fillStyle = colors.ink;
    data.leaders.forEach(({ start, end }, n) => { if (n % 2) ctx.fillRect(xOf(start), 0, xOf(end) - xOf(start), height); });
    paintFaults(ctx, xOf, height, colors.shade);
    ctx.globalAlpha = 0.75;
    ctx.setLineDash([2, 3]);
    for (const leader of data.leaders) paintVertical(ctx, leader.start, height, colors.soft);
  });
  paintGrid(ctx, height);
}

function paintFaults(ctx, x, height, alpha) {
  ctx.globalAlpha = alpha;
  for (const fault of data.faults) {
    ctx.fillStyle = fault.fill;
    ctx.fillRect(x(fault.start), 0, Math.max(x(fault.end ?? runEnd) - x(fault.start), 1), height);
  }
  ctx.globalAlpha = 1;
}

const paintVertical = (ctx, t, height, color) => strokeLines(ctx, color, 1, [crisp(xOf(t)), 0, crisp(xOf(t)), height]);

function timeTicks() {
  if (byOrder) { // round times would cluster, so space the ticks evenly
    const count = Math.max(Math.floor(timeWidth / 130), 2);
    const ticks = Array.from({ length: count }, (_, n) => timeAt(GUTTER + ((n + 0.5) / count) * timeWidth));
    return { ticks, step: Math.max((view.to - view.from) / (20 * count), 1) };
  }
  const step = Math.max(roundStep((view.to - view.from) / Math.max(timeWidth / 110, 2)), 1);
  const ticks = [];
  for (let n = Math.ceil(view.from / step); n * step <= view.to; n++) ticks.push(n * step);
  return { ticks, step };
}

function paintGrid(ctx, height) {
  for (const tick of timeTicks().ticks) paintVertical(ctx, tick, height, colors.line);
}

const AXIS = 22; // height of the row of times

function paintTimes(ctx, top) {
  const { ticks, step } = timeTicks();
  ctx.fillStyle = colors.soft;
  ctx.textAlign = "center";
  for (const tick of ticks) {
    const text = instant(tick, step);
    const half = ctx.measureText(text).width / 2;
    const x = clamp(xOf(tick), GUTTER + half, GUTTER + timeWidth + RIGHT - half);
    ctx.fillText(text, x, top + AXIS / 2 + 1);
  }
  ctx.textAlign = "left";
}

// The time range being selected with the pointer.
const selection = { from: null, to: null };

let pinned = -1, hovered = -1; // positions of operations; -1 if there is none

// Paint the highlighted operations and the selection.
function paintMarks(ctx, { x, height, mark }) {
  if (mark) {
    for (const i of framed) mark(ctx, i, colors.arrow, true);
    if (hovered >= 0) mark(ctx, hovered, colors.soft, false);
    if (pinned >= 0) mark(ctx, pinned, colors.ink, false);
  }
  if (selection.from === null) return;
  ctx.fillStyle = colors.focus;
  ctx.globalAlpha = 0.16;
  ctx.fillRect(x(selection.from), 0, x(selection.to) - x(selection.from), height);
}

// Truncate text to a measured width.
// Return the first characters of a text, without the digits of a number that goes on.
function withoutCutNumber(text, length) {
  const start = text.slice(0, length);
  return /\d/.test(text[length]) ? start.replace(/(?<!\d)\d{1,24}$/, "") : start;
}

function truncated(ctx, text, width) {
  if (ctx.measureText(text).width <= width) return text;
  const low = bisect(text.length, (n) => ctx.measureText(`${text.slice(0, n + 1)}…`).width <= width);
  return low > 1 ? `${withoutCutNumber(text, low)}…` : "";
}

// Return the first position in a list sorted by call time whose call is not before t.
const firstFrom = (list, t) => bisect(list.length, (n) => call[list[n]] < t);

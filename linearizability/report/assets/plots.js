// Draws the overview, and latency and throughput over time.

// --- completed operations per bin and outcome ---

function endsPerBin(from, to, bins) {
  const counts = data.outcomes.map(() => new Float64Array(bins));
  const perBin = (to - from) / bins;
  for (let i = 0; i < total; i++) {
    if (!shown[i] || !ended[i] || end[i] < from || end[i] > to) continue;
    counts[outcome[i]][Math.min(Math.floor((end[i] - from) / perBin), bins - 1)]++;
  }
  return counts;
}

const tallestStack = (counts) => counts[0].reduce((most, _, b) => Math.max(most, counts.reduce((sum, bins) => sum + bins[b], 0)), 0);

// --- overview: the whole run, with a window on what is shown below ---

const overview = { key: "", counts: null };
const overviewX = (t) => GUTTER + ((t - runStart) / runSpan) * timeWidth;
const overviewTime = (x) => runStart + clamp((x - GUTTER) / timeWidth, 0, 1) * runSpan;

addChart("overview", {
  x: overviewX,
  time: overviewTime,
  measure: () => 44,
  paint({ ctx, height }) {
    const bins = Math.max(Math.floor(timeWidth / 3), 10), key = `${bins} ${version}`;
    if (overview.key !== key) {
      overview.key = key;
      overview.counts = endsPerBin(runStart, runEnd, bins);
    }
    const { counts } = overview;
    const top = Math.max(tallestStack(counts), 1);
    ctx.fillStyle = colors.soft;
    ctx.fillText("whole run", 0, height / 2 + 3);
    paintFaults(ctx, overviewX, height, colors.shade * 1.6);
    const binWidth = timeWidth / bins, room = height - 8;
    for (let b = 0; b < bins; b++) {
      const good = ((counts[OK][b] + counts[REJECTED][b]) / top) * room, bad = ((counts[FAIL][b] + counts[UNKNOWN][b]) / top) * room;
      ctx.fillStyle = colors.faint;
      ctx.fillRect(GUTTER + b * binWidth, height - good, Math.max(binWidth - 0.6, 0.6), good);
      if (bad > 0) {
        ctx.fillStyle = colors.outcome[UNKNOWN];
        ctx.fillRect(GUTTER + b * binWidth, height - good - Math.max(bad, 1.5), Math.max(binWidth - 0.6, 1), Math.max(bad, 1.5));
      }
    }
    for (const i of framed) {
      const x = overviewX(call[i]);
      ctx.fillStyle = colors.arrow;
      path(ctx, [x - 5, 0, x + 5, 0, x, 8]);
      ctx.fill();
      ctx.fillRect(x - 0.5, 0, 1, height);
    }
    const x0 = overviewX(view.from), x1 = overviewX(view.to);
    ctx.globalAlpha = 0.72;
    ctx.fillStyle = colors.paper;
    ctx.fillRect(GUTTER, 0, x0 - GUTTER, height);
    ctx.fillRect(x1, 0, GUTTER + timeWidth - x1, height);
    ctx.globalAlpha = 1;
    ctx.strokeStyle = colors.soft;
    ctx.lineWidth = 1.5;
    ctx.strokeRect(x0 + 0.75, 0.75, Math.max(x1 - x0 - 1.5, 2), height - 1.5);
  },
  hit: () => null,
});

// --- latency ---

const LATENCY_HEIGHT = 320;
const BIN_PIXELS = 16; // width of a bin of the quantile lines, when there are enough operations
const BIN_OPERATIONS = 20; // fewer than this on average and the bins get wider: a quantile of three is noise
const QUANTILES = [ // must match QUANTILE_LINES in sections.py
  { fraction: 0.5, width: 2.2, dash: [] },
  { fraction: 0.95, width: 1.8, dash: [7, 3] },
  { fraction: 0.99, width: 1.5, dash: [2, 3] },
  { fraction: 1, width: 0.9, dash: [] },
];

const decades = (() => { // the scale is that of the whole run, so that zooming does not move the points
  let low = Infinity, high = 0;
  for (let i = 0; i < total; i++) {
    if (!ended[i]) continue;
    low = Math.min(low, Math.max(end[i] - call[i], 1));
    high = Math.max(high, end[i] - call[i]);
  }
  if (!high) return { low: 2, high: 6 };
  const from = Math.floor(Math.log10(low)), to = Math.ceil(Math.log10(high));
  return { low: from, high: Math.max(to, from + 1) };
})();
const latencyY = (ticks) => {
  const inside = LATENCY_HEIGHT - AXIS - 12;
  return 6 + inside * (1 - (Math.log10(Math.max(ticks, 1)) - decades.low) / (decades.high - decades.low));
};
// Format a power of ten of ticks in the unit in which it is round.
function decadeLabel(d) {
  if (!TICK_NS) return `${(10 ** d).toLocaleString("en")}`;
  const ns = d + Math.round(Math.log10(TICK_NS));
  const unit = Math.min(Math.floor(ns / 3), 3);
  return `${(10 ** (ns - 3 * unit)).toLocaleString("en")} ${["ns", "µs", "ms", "s"][unit]}`;
}

const byCall = Uint32Array.from({ length: total }, (_, i) => i); // operations are in the order of their calls

function paintPoint(ctx, i, x, y, r) {
  if (outcome[i] === OK) {
    ctx.fillRect(x - r * 0.85, y - r * 0.85, r * 1.7, r * 1.7);
    return;
  }
  if (outcome[i] === FAIL) {
    path(ctx, [x - r - 1, y - r - 1, x + r + 1, y + r + 1], [x + r + 1, y - r - 1, x - r - 1, y + r + 1]);
  } else {
    if (outcome[i] === REJECTED) path(ctx, [x, y - r - 1.5, x + r + 1.5, y, x, y + r + 1.5, x - r - 1.5, y]);
    else path(ctx, [x, y - r - 2, x + r + 2, y + r + 1, x - r - 2, y + r + 1]);
    ctx.closePath();
  }
  ctx.stroke();
}

function paintRing(ctx, i, color) {
  if (!ended[i] || call[i] < view.from || call[i] > view.to) return;
  ctx.strokeStyle = color;
  ctx.lineWidth = 2;
  ctx.beginPath();
  ctx.arc(xOf(call[i]), latencyY(end[i] - call[i]), 7, 0, 7);
  ctx.stroke();
}

addChart("latency", {
  measure: () => LATENCY_HEIGHT,
  paint(chart) {
    const rules = [];
    for (let d = decades.low; d <= decades.high; d++) rules.push([latencyY(10 ** d), decadeLabel(d), colors.strong]);
    paintPlot(chart, rules, (ctx, bottom) => {
      paintPoints(ctx, bottom);
      paintQuantiles(ctx);
    });
  },
  mark: paintRing,
  hit(chart, x, y) {
    if (x < GUTTER) return null;
    const reach = 7 * perPixel(x), t = timeAt(x);
    let best = -1, bestDistance = 7;
    for (let i = firstFrom(byCall, t - reach); i < total && call[i] <= t + reach; i++) {
      if (!shown[i] || !ended[i]) continue;
      const distance = Math.hypot(xOf(call[i]) - x, latencyY(end[i] - call[i]) - y) - (isCore[i] ? 3 : 0);
      if (distance < bestDistance) { best = i; bestDistance = distance; }
    }
    return best < 0 ? null : { operation: best, others: 0 };
  },
});

// Draw at most one point per outcome and 2x2 pixels, with failures on top. Colors are set only when
// they change: setting them costs more than drawing.
function paintPoints(ctx, bottom) {
  const first = firstFrom(byCall, view.from), last = firstFrom(byCall, view.to);
  const r = last - first < 3000 ? 2.6 : last - first < 30000 ? 1.9 : 1.3;
  const cells = Math.ceil(timeWidth / 2) + 1, rows = Math.ceil(bottom / 2) + 1;
  const taken = new Uint8Array(cells * rows);
  ctx.lineWidth = 1.4;
  for (const notOk of [false, true]) {
    let color = -1, bright = null;
    for (let i = first; i < last; i++) {
      if (!shown[i] || !ended[i] || (outcome[i] !== OK) !== notOk) continue;
      const x = xOf(call[i]), y = latencyY(end[i] - call[i]);
      const cell = (Math.max(y, 0) >> 1) * cells + ((x - GUTTER) >> 1);
      const lit = !dimmed(i), mark = 1 << (outcome[i] + (lit ? 0 : 4));
      if (taken[cell] & mark) continue;
      taken[cell] |= mark;
      if (lit !== bright) {
        bright = lit;
        ctx.globalAlpha = lit ? (notOk ? 0.95 : 0.7) : 0.18;
      }
      if (kind[i] !== color) {
        color = kind[i];
        ctx.fillStyle = ctx.strokeStyle = colors.kind[color];
      }
      paintPoint(ctx, i, x, y, r);
    }
  }
  ctx.globalAlpha = 1;
}

let quantileKey = "", quantileBins = [];

function quantiles() {
  const key = `${view.from} ${view.to} ${timeWidth} ${version}`;
  if (key === quantileKey) return quantileBins;
  quantileKey = key;
  const first = firstFrom(byCall, view.from);
  const inView = [];
  for (let i = first; i < total && call[i] <= view.to; i++) {
    if (shown[i] && (outcome[i] === OK || outcome[i] === REJECTED)) inView.push(i);
  }
  const bins = Math.max(1, Math.min(Math.floor(timeWidth / BIN_PIXELS), Math.floor(inView.length / BIN_OPERATIONS)));
  const binWidth = (view.to - view.from) / bins;
  const groups = Array.from({ length: bins }, () => []);
  for (const i of inView) groups[Math.min(Math.floor((call[i] - view.from) / binWidth), bins - 1)].push(end[i] - call[i]);
  quantileBins = groups.map((group, b) => {
    const sorted = Float64Array.from(group).sort();
    return {
      from: view.from + b * binWidth, to: view.from + (b + 1) * binWidth,
      values: sorted.length ? QUANTILES.map(({ fraction }) => sorted[Math.max(0, Math.ceil(fraction * sorted.length) - 1)]) : null,
    };
  });
  return quantileBins;
}

function paintQuantiles(ctx) {
  const bins = quantiles();
  ctx.lineJoin = "round";
  QUANTILES.forEach(({ width, dash }, q) => {
    for (const [color, extra, dashes] of [[colors.paper, 2.4, []], [colors.ink, 0, dash]]) {
      ctx.strokeStyle = color;
      ctx.globalAlpha = extra ? 0.6 : 0.9;
      ctx.lineWidth = width + extra;
      ctx.setLineDash(dashes);
      ctx.beginPath();
      let drawing = false;
      for (const bin of bins) {
        if (!bin.values) { drawing = false; continue; }
        const y = latencyY(bin.values[q]), x = xOf((bin.from + bin.to) / 2);
        if (drawing) ctx.lineTo(x, y);
        else if (bins.length === 1) { ctx.moveTo(xOf(bin.from), y); ctx.lineTo(xOf(bin.to), y); }
        else ctx.moveTo(x, y);
        drawing = true;
      }
      ctx.stroke();
    }
  });
}

// --- throughput ---

const RATE_HEIGHT = 190;

addChart("rate", {
  measure: () => RATE_HEIGHT,
  paint(chart) {
    const bottom = chart.height - AXIS, room = bottom - 10;
    const step = roundStep(((view.to - view.from) / timeWidth) * 7);
    const first = Math.floor(view.from / step), last = Math.ceil(view.to / step);
    const bins = Math.max(last - first, 1);
    const counts = endsPerBin(first * step, last * step, bins);
    const perSecond = PER_SECOND / step, most = Math.max(tallestStack(counts) * perSecond, 1), grid = roundStep(most / 4);
    const y = (rate) => bottom - (rate / most) * room;
    const rules = [];
    for (let rate = 0; rate <= most; rate += grid) {
      rules.push([y(rate), `${rate.toLocaleString("en")}${TICK_NS ? " /s" : ""}`, rate ? colors.line : colors.strong]);
    }
    paintPlot(chart, rules, (ctx) => {
      for (let b = 0; b < bins; b++) {
        const x0 = xOf((first + b) * step), x1 = xOf((first + b + 1) * step);
        let from = 0;
        for (const which of [OK, REJECTED, FAIL, UNKNOWN]) {
          if (!counts[which][b]) continue;
          const to = from + counts[which][b] * perSecond;
          ctx.fillStyle = fillFor(ctx, which);
          ctx.fillRect(x0 + 0.5, y(to), Math.max(x1 - x0 - 1, 1), Math.max(y(from) - y(to), which === OK ? 0 : 1.5));
          from = to;
        }
      }
    });
    chart.bins = { step, first, counts };
  },
  hit(chart, x) {
    if (x < GUTTER || !chart.bins) return null;
    const { step, first, counts } = chart.bins;
    const b = Math.floor(timeAt(x) / step) - first;
    if (!(b >= 0 && b < counts[0].length)) return null;
    const parts = data.outcomes.map((name, o) => `${name} ${counts[o][b]}`).join(", ");
    return { lines: [`${instant((first + b) * step, step)} to ${instant((first + b + 1) * step, step)}`, `completed: ${parts}`] };
  },
});

// Draws the length of a log over time: certain up to the lower line, possible up to the upper one, and the reads.
// Both lines rise, so a column of pixels costs two binary searches, however long the log is.

const LOG_HEIGHT = 300;
const logs = data.logs.map((packed) => {
  const sum = (differences) => { let at = 0; return Float64Array.from(differences, (d) => (at += d)); };
  return { ...packed, earliest: sum(packed.earliest), latest: sum(packed.latest) };
});
let log = logs[0];
let lengthRange = { low: 0, high: 1 }; // the lengths in view

// Return the number of sorted times that are not after t.
const upTo = (ascending, t) => bisect(ascending.length, (n) => ascending[n] <= t);

const certainAt = (t) => upTo(log.latest, t);
const possibleAt = (t) => log.unbounded + upTo(log.earliest, t);

function lengthY(length) {
  const inside = LOG_HEIGHT - AXIS - 16;
  return 8 + inside * (1 - (length - lengthRange.low) / (lengthRange.high - lengthRange.low));
}

function updateLengthRange() {
  const low = Math.min(certainAt(view.from), possibleAt(view.from)), high = Math.max(possibleAt(view.to), certainAt(view.to));
  const more = Math.max((high - low) * 0.06, 1);
  lengthRange = { low: Math.max(low - more, 0), high: high + more };
}

// Return the runs of positions p with earliest[p] > latest[p]: the contradiction.
function crossings(s) {
  const found = [];
  for (let p = s.unbounded; p < s.latest.length; p++) {
    if (s.earliest[p - s.unbounded] <= s.latest[p]) continue;
    const from = s.latest[p], to = s.earliest[p - s.unbounded];
    const last = found.at(-1);
    if (last && last.until === p) { last.until = p + 1; last.from = Math.min(last.from, from); last.to = Math.max(last.to, to); }
    else found.push({ first: p, until: p + 1, from, to });
  }
  return found;
}

const readsByCall = (s) => (s.order ??= Uint32Array.from(s.reads.keys()).sort((a, b) => s.reads[a] - s.reads[b]));

// Paint the two lines, with one vertex per pixel column and translucent fills.
function paintLengthBounds(ctx, bottom) {
  const pixels = Math.ceil(timeWidth);
  const certain = new Float64Array(pixels + 1), possible = new Float64Array(pixels + 1);
  for (let c = 0; c <= pixels; c++) {
    const t = timeAt(GUTTER + c);
    certain[c] = lengthY(certainAt(t));
    possible[c] = lengthY(possibleAt(t));
  }
  const along = (line) => { for (let c = 0; c <= pixels; c++) ctx.lineTo(GUTTER + c, line(c)); };
  const back = (line) => { for (let c = pixels; c >= 0; c--) ctx.lineTo(GUTTER + c, line(c)); };
  const fill = (color, alpha, upper, lower) => {
    ctx.globalAlpha = alpha;
    ctx.fillStyle = color;
    ctx.beginPath();
    along(upper);
    back(lower);
    ctx.fill();
  };
  fill(colors.outcome[OK], 0.2, (c) => certain[c], () => bottom);
  fill(colors.outcome[UNKNOWN], 0.2, (c) => Math.min(possible[c], certain[c]), (c) => certain[c]);
  ctx.globalAlpha = 1;
  ctx.lineWidth = 1.2;
  for (const [color, line] of [[colors.outcome[UNKNOWN], possible], [colors.outcome[OK], certain]]) {
    ctx.strokeStyle = color;
    ctx.beginPath();
    along((c) => line[c]);
    ctx.stroke();
  }
  paintCrossings(ctx, pixels);
}

// Fill the area where the certain length exceeds the possible one, with a minimum visible size.
function paintCrossings(ctx, pixels) {
  ctx.globalAlpha = 0.55;
  ctx.fillStyle = colors.arrow;
  for (let c = 0; c < pixels; c++) {
    const t = timeAt(GUTTER + c + 0.5), certain = certainAt(t), possible = possibleAt(t);
    if (certain > possible) ctx.fillRect(GUTTER + c, lengthY(certain), 1, lengthY(possible) - lengthY(certain));
  }
  ctx.globalAlpha = 1;
  for (const { first, until, from, to } of (log.crossings ??= crossings(log))) {
    const x0 = xOf(from), y1 = lengthY(first), width = xOf(to) - x0, tall = y1 - lengthY(until);
    if (to < view.from || from > view.to || (width > 4 && tall > 4)) continue;
    ctx.fillRect(x0 - 1.5, y1 - Math.max(tall, 4), Math.max(width, 3), Math.max(tall, 4));
  }
}

// A read is drawn at the length that it observed, or at the bound that it implies.
const readLength = (s, n) => (s.most[n] >= 0 ? s.most[n] : s.least[n]);

function paintReads(ctx) {
  const order = readsByCall(log);
  const taken = new Set(); // one mark per three by three pixels
  let lit = null;
  ctx.fillStyle = colors.ink;
  for (let k = 0; k < order.length; k++) {
    const n = order[k], i = log.reads[n];
    if (call[i] > view.to) break;
    if (end[i] < view.from || !shown[i]) continue;
    const length = readLength(log, n);
    if (length < lengthRange.low || length > lengthRange.high) continue;
    const x0 = xOf(call[i]), x1 = Math.max(xOf(end[i]), x0 + 2), y = lengthY(length);
    const cell = Math.floor(x0 / 3) * 4096 + Math.floor(y / 3);
    if (x1 - x0 < 4 && !isCore[i]) {
      if (taken.has(cell)) continue;
      taken.add(cell);
    }
    const bright = !dimmed(i);
    if (bright !== lit) { lit = bright; ctx.globalAlpha = bright ? 0.7 : 0.12; }
    ctx.fillRect(x0, y - 1, x1 - x0, 2);
  }
  ctx.globalAlpha = 1;
}

function paintReadFrame(ctx, i, color) {
  const n = log.reads.indexOf(i), a = n < 0 ? log.appends.indexOf(i) : -1;
  if (n < 0 && a < 0) return;
  const y = lengthY(n >= 0 ? readLength(log, n) : log.positions[a]);
  const x0 = Math.max(xOf(call[i]), GUTTER - 9), x1 = Math.min(ended[i] ? xOf(end[i]) : Infinity, GUTTER + timeWidth + 9);
  if (x1 < GUTTER || x0 > GUTTER + timeWidth) return;
  ctx.strokeStyle = ctx.fillStyle = color;
  ctx.lineWidth = 2;
  ctx.strokeRect(x0 - 3, y - 5, Math.max(x1 - x0, 1) + 6, 10);
  if (!isCore[i]) return;
  const text = `#${columns.index[i]}`, width = ctx.measureText(text).width;
  const below = data.core.indexOf(i) % 2 && y + 21 < LOG_HEIGHT - AXIS; // alternate the labels, but keep them off the axis
  ctx.fillText(text, Math.min(x0, GUTTER + timeWidth - width - 4), y + (below ? 15 : -14));
}

if (log) {
  addChart("log-length", {
    measure: () => LOG_HEIGHT,
    paint(chart) {
      updateLengthRange();
      const step = Math.max(roundStep((lengthRange.high - lengthRange.low) / 5), 1), rules = [];
      for (let n = Math.ceil(lengthRange.low / step) * step; n <= lengthRange.high; n += step) {
        rules.push([lengthY(n), n.toLocaleString("en"), colors.line]);
      }
      paintPlot(chart, rules, (ctx, bottom) => {
        paintLengthBounds(ctx, bottom);
        paintReads(ctx);
      });
    },
    mark: paintReadFrame,
    // Return the operation nearest to the pointer, or else the length bounds at that time.
    hit(chart, x, y) {
      if (x < GUTTER) return null;
      const t = timeAt(x), reach = 5 * perPixel(x);
      let best = -1, bestDistance = 7;
      const consider = (i, length) => {
        if (!shown[i] || call[i] > t + reach || end[i] < t - reach) return;
        const distance = Math.abs(lengthY(length) - y) - (isCore[i] ? 3 : 0);
        if (distance < bestDistance) { best = i; bestDistance = distance; }
      };
      for (let n = 0; n < log.reads.length; n++) consider(log.reads[n], readLength(log, n));
      for (let a = 0; a < log.appends.length; a++) consider(log.appends[a], log.positions[a]);
      if (best >= 0) return { operation: best, others: 0 };
      const certain = certainAt(t), possible = possibleAt(t);
      return { lines: [
        `${log.name} at ${instant(t)}`,
        certain > possible
          ? `at least ${certain.toLocaleString("en")} entries, but at most ${possible.toLocaleString("en")}: impossible`
          : `at least ${certain.toLocaleString("en")} entries, at most ${possible.toLocaleString("en")}`,
      ] };
    },
  });
  byId("log-select").addEventListener("change", (event) => {
    log = logs[Number(event.target.value)];
    repaint();
  });
}

// Draws the length of a log over time: certain up to the lower line, possible up to the upper one, and the reads.
// Both lines rise, so a column of pixels costs two binary searches, however long the log is.

const STAIRS_TALL = 300;
const stairs = (data.stairs ?? []).map((packed) => {
  const sum = (differences) => { let at = 0; return Float64Array.from(differences, (d) => (at += d)); };
  return { ...packed, earliest: sum(packed.earliest), latest: sum(packed.latest) };
});
let stair = stairs[0];
let stairsScale = { low: 0, high: 1 }; // the lengths in view

// Return the number of sorted times that are not after t.
function upTo(ascending, t) {
  let low = 0, high = ascending.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (ascending[middle] <= t) low = middle + 1; else high = middle;
  }
  return low;
}

const certainAt = (t) => upTo(stair.latest, t);
const possibleAt = (t) => stair.free + upTo(stair.earliest, t);

function stairsY(length) {
  const inside = STAIRS_TALL - AXIS - 16;
  return 8 + inside * (1 - (length - stairsScale.low) / (stairsScale.high - stairsScale.low));
}

function scaleStairs() {
  const low = Math.min(certainAt(view.from), possibleAt(view.from)), high = Math.max(possibleAt(view.to), certainAt(view.to));
  const more = Math.max((high - low) * 0.06, 1);
  stairsScale = { low: Math.max(low - more, 0), high: high + more };
}

// Return the runs of positions p with earliest[p] > latest[p]: the contradiction.
function crossings(s) {
  const found = [];
  for (let p = s.free; p < s.latest.length; p++) {
    if (s.earliest[p - s.free] <= s.latest[p]) continue;
    const from = s.latest[p], to = s.earliest[p - s.free];
    const last = found.at(-1);
    if (last && last.until === p) { last.until = p + 1; last.from = Math.min(last.from, from); last.to = Math.max(last.to, to); }
    else found.push({ first: p, until: p + 1, from, to });
  }
  return found;
}

const looksBy = (s) => (s.order ??= Uint32Array.from(s.looks.keys()).sort((a, b) => s.looks[a] - s.looks[b]));

// The two lines, one vertex per column of pixels; the fills leave what lies beneath them visible.
function paintStairs(ctx, chart) {
  const bottom = chart.height - AXIS, columnsOf = Math.ceil(timeWidth);
  const certain = new Float64Array(columnsOf + 1), possible = new Float64Array(columnsOf + 1);
  for (let c = 0; c <= columnsOf; c++) {
    const t = timeAt(GUTTER + c);
    certain[c] = stairsY(certainAt(t));
    possible[c] = stairsY(possibleAt(t));
  }
  const along = (line) => { for (let c = 0; c <= columnsOf; c++) ctx.lineTo(GUTTER + c, line(c)); };
  const back = (line) => { for (let c = columnsOf; c >= 0; c--) ctx.lineTo(GUTTER + c, line(c)); };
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
  paintCrossings(ctx, columnsOf);
}

// Fill the area where the certain length exceeds the possible one, with a minimum visible size.
function paintCrossings(ctx, columnsOf) {
  ctx.globalAlpha = 0.55;
  ctx.fillStyle = colors.arrow;
  for (let c = 0; c < columnsOf; c++) {
    const t = timeAt(GUTTER + c + 0.5), certain = certainAt(t), possible = possibleAt(t);
    if (certain > possible) ctx.fillRect(GUTTER + c, stairsY(certain), 1, stairsY(possible) - stairsY(certain));
  }
  ctx.globalAlpha = 1;
  for (const { first, until, from, to } of (stair.crossings ??= crossings(stair))) {
    const x0 = xOf(from), y1 = stairsY(first), wide = xOf(to) - x0, tall = y1 - stairsY(until);
    if (to < view.from || from > view.to || (wide > 4 && tall > 4)) continue;
    ctx.fillRect(x0 - 1.5, y1 - Math.max(tall, 4), Math.max(wide, 3), Math.max(tall, 4));
  }
}

// A read is drawn at the length that it observed, or at the bound that it implies.
const lookLength = (s, n) => (s.most[n] >= 0 ? s.most[n] : s.least[n]);

function paintLooks(ctx) {
  const order = looksBy(stair);
  const taken = new Set(); // one mark per three by three pixels
  let lit = null;
  ctx.fillStyle = colors.ink;
  for (let k = 0; k < order.length; k++) {
    const n = order[k], i = stair.looks[n];
    if (call[i] > view.to) break;
    if (end[i] < view.from || !shown[i]) continue;
    const length = lookLength(stair, n);
    if (length < stairsScale.low || length > stairsScale.high) continue;
    const x0 = xOf(call[i]), x1 = Math.max(xOf(end[i]), x0 + 2), y = stairsY(length);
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

function paintLookFrame(ctx, i, color) {
  const n = stair.looks.indexOf(i), a = n < 0 ? stair.appends.indexOf(i) : -1;
  if (n < 0 && a < 0) return;
  const y = stairsY(n >= 0 ? lookLength(stair, n) : stair.at[a]);
  const x0 = Math.max(xOf(call[i]), GUTTER - 9), x1 = Math.min(ended[i] ? xOf(end[i]) : Infinity, GUTTER + timeWidth + 9);
  if (x1 < GUTTER || x0 > GUTTER + timeWidth) return;
  ctx.strokeStyle = ctx.fillStyle = color;
  ctx.lineWidth = 2;
  ctx.strokeRect(x0 - 3, y - 5, Math.max(x1 - x0, 1) + 6, 10);
  if (!isCore[i]) return;
  const words = `#${columns.index[i]}`, wide = ctx.measureText(words).width;
  const below = data.core.indexOf(i) % 2; // alternate the labels of neighbors above and below
  ctx.fillText(words, Math.min(x0, GUTTER + timeWidth - wide - 4), y + (below ? 15 : -14));
}

if (stair && byId("stairs-section")) {
  addChart("staircase", {
    tall: () => STAIRS_TALL,
    paint(chart) {
      const { ctx, height } = chart, bottom = height - AXIS;
      scaleStairs();
      paintBands(ctx, 0, bottom);
      paintGrid(ctx, 0, bottom);
      const step = Math.max(roundStep((stairsScale.high - stairsScale.low) / 5), 1);
      ctx.textAlign = "right";
      for (let n = Math.ceil(stairsScale.low / step) * step; n <= stairsScale.high; n += step) {
        const y = Math.round(stairsY(n)) + 0.5;
        ctx.strokeStyle = colors.line;
        ctx.beginPath();
        ctx.moveTo(GUTTER, y);
        ctx.lineTo(GUTTER + timeWidth, y);
        ctx.stroke();
        ctx.fillStyle = colors.soft;
        ctx.fillText(n.toLocaleString("en"), GUTTER - 8, Math.min(Math.max(y, 7), bottom - 6));
      }
      ctx.textAlign = "left";
      ctx.save();
      clipTime(ctx, bottom);
      paintStairs(ctx, chart);
      paintLooks(ctx);
      ctx.restore();
      paintTimes(ctx, bottom);
    },
    marks({ front: ctx, height }) {
      ctx.save();
      clipTime(ctx, height - AXIS);
      for (const i of framed) paintLookFrame(ctx, i, colors.arrow);
      if (hovered >= 0) paintLookFrame(ctx, hovered, colors.soft);
      if (pinned >= 0) paintLookFrame(ctx, pinned, colors.ink);
      ctx.restore();
    },
    // Return the operation nearest to the pointer, or else the length bounds at that time.
    hit(chart, x, y) {
      if (x < GUTTER) return null;
      const t = timeAt(x), reach = 5 * perPixel(x);
      let best = -1, bestAway = 7;
      const look = (i, length) => {
        if (!shown[i] || call[i] > t + reach || end[i] < t - reach) return;
        const away = Math.abs(stairsY(length) - y) - (isCore[i] ? 3 : 0);
        if (away < bestAway) { best = i; bestAway = away; }
      };
      for (let n = 0; n < stair.looks.length; n++) look(stair.looks[n], lookLength(stair, n));
      for (let a = 0; a < stair.appends.length; a++) look(stair.appends[a], stair.at[a]);
      if (best >= 0) return { operation: best, others: 0 };
      const certain = certainAt(t), possible = possibleAt(t);
      return { words: [
        `${stair.name} at ${instant(t)}`,
        certain > possible
          ? `certainly ${certain.toLocaleString("en")} entries, and not more than ${possible.toLocaleString("en")} are possible`
          : `${certain.toLocaleString("en")} entries for certain, ${possible.toLocaleString("en")} at most`,
      ] };
    },
  });
  byId("stairs-log").addEventListener("change", (event) => {
    stair = stairs[Number(event.target.value)];
    repaint();
  });
}

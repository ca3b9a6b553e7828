// Draws the strips of leaders and faults, and one lane of operations per client.

// --- strips ---

const STRIP = 18;
const MAX_STRIP_ROWS = 12; // further faults share the last row, so that the lanes stay on the screen
const stripRows = []; // {name, blocks: [{start, end, source, text, tip, open}]}

(function planStrips() {
  if (data.leaders.length) {
    stripRows.push({
      name: "leader",
      blocks: data.leaders.map((leader) => ({
        start: leader.start, end: leader.end, open: false,
        source: leader,
        text: `node ${leader.node}` + (leader.term === null ? "" : ` · term ${leader.term}`),
        tip: [
          `Leader: node ${leader.node}` + (leader.term === null ? "" : `, term ${leader.term}`),
          `observed from ${instant(leader.start)} to ${instant(leader.end)}`,
        ],
      })),
    });
  }
  const families = new Map();
  for (const fault of data.faults) {
    // Overlapping faults of one family are stacked.
    const rows = families.get(fault.family) ?? families.set(fault.family, []).get(fault.family);
    let row = rows.find((candidate) => candidate.at(-1).end <= fault.start);
    if (!row && rows.length === MAX_STRIP_ROWS) row = rows.at(-1);
    if (!row) rows.push((row = []));
    const until = fault.end === null ? "never ended" : `until ${instant(fault.end)} (${duration(fault.end - fault.start)})`;
    row.push({
      start: fault.start, end: fault.end ?? Infinity, open: fault.end === null,
      source: fault,
      text: fault.description || `${fault.kind} ${fault.nodes}`,
      tip: [`${fault.family}: ${fault.description || fault.kind}`, `${fault.kind}, nodes ${fault.nodes || "–"}`, `from ${instant(fault.start)}, ${until}`],
    });
  }
  for (const [name, rows] of families) rows.forEach((blocks, n) => stripRows.push({ name: n ? "" : name, blocks }));
  if (stripRows.length > MAX_STRIP_ROWS) {
    const others = stripRows.splice(MAX_STRIP_ROWS - 1);
    stripRows.push({ name: "others", blocks: others.flatMap((row) => row.blocks) });
  }
})();

function paintBlock(ctx, block, y) {
  if (block.start > view.to || block.end < view.from) return;
  const x0 = Math.max(xOf(block.start), GUTTER - 4), x1 = Math.min(xOf(Math.min(block.end, runEnd)), GUTTER + timeWidth);
  const width = Math.max(x1 - x0, 2);
  let fill = block.source.fill;
  if (block.open) {
    fill = ctx.createLinearGradient(x1 - 46, 0, x1, 0);
    fill.addColorStop(0, block.source.fill);
    fill.addColorStop(1, "transparent");
  }
  ctx.fillStyle = fill;
  ctx.beginPath();
  ctx.roundRect(x0 + 0.5, y + 1.5, Math.max(width - 1, 1.5), STRIP - 4, 2.5);
  ctx.fill();
  if (width > 40) {
    ctx.fillStyle = colors.paper;
    ctx.fillText(truncated(ctx, block.text, width - 12), Math.max(x0, GUTTER) + 6, y + STRIP / 2);
  }
}

addChart("strips", {
  measure: () => stripRows.length * STRIP + AXIS,
  paint({ ctx, height }) {
    const bottom = stripRows.length * STRIP;
    paintGrid(ctx, bottom);
    stripRows.forEach((row, n) => {
      const y = n * STRIP;
      ctx.fillStyle = colors.soft;
      ctx.fillText(truncated(ctx, row.name, GUTTER - 6), 0, y + STRIP / 2);
      clipped(ctx, height, () => row.blocks.forEach((block) => paintBlock(ctx, block, y)));
    });
    paintTimes(ctx, bottom);
  },
  hit(chart, x, y) {
    const row = stripRows[Math.floor(y / STRIP)];
    const t = timeAt(x), slack = perPixel(x) * 3;
    const block = row?.blocks.find((candidate) => candidate.start - slack <= t && t <= candidate.end + slack);
    return block ? { lines: block.tip } : null;
  },
});

// --- lanes ---

const ROW = 24;
const MAX_LANES_HEIGHT = 620; // must match the stylesheet; taller lanes scroll
const HEIGHTS = [13, 13, 17, 17]; // failures are taller than successes

const lanesScroll = byId("lanes-scroll");
const lanesHeight = data.lanes.length * ROW;

function paintOperation(ctx, i, y, x0, x1, isOverlapping) {
  const height = HEIGHTS[outcome[i]], top = y + (ROW - height) / 2, width = x1 - x0;
  const color = colors.outcome[outcome[i]];
  if (isOverlapping) { // clear the bar beneath, and leave a gap that shows where this one starts
    ctx.fillStyle = colors.paper;
    ctx.fillRect(x0 - 1.5, top, width + 3, height);
  }
  if (outcome[i] === UNKNOWN) {
    const neck = x1 - Math.min(5, width / 2), bottom = top + height;
    strokeLines(ctx, color, 1.6, [neck, top + 1.5, x0 + 1, top + 1.5, x0 + 1, bottom - 1.5, neck, bottom - 1.5]);
    if (width > 7) strokeLines(ctx, color, 1.6, [neck, top - 0.5, x1, top + height / 2, neck, bottom + 0.5]);
  } else if (outcome[i] === REJECTED) {
    ctx.fillStyle = colors.paper;
    ctx.fillRect(x0, top, width, height);
    ctx.strokeStyle = color;
    ctx.lineWidth = 1.5;
    ctx.strokeRect(x0 + 0.75, top + 0.75, Math.max(width - 1.5, 0.5), height - 1.5);
  } else {
    ctx.fillStyle = color;
    ctx.fillRect(x0, top, width, height);
    if (outcome[i] === FAIL && width > 5) {
      for (let x = x0 + 3; x < Math.min(x1, x0 + 30) - 1; x += 7) strokeLines(ctx, colors.paper, 1.5, [x - 2, top + height, x + 3, top]);
    }
  }
}

// Label the part of a bar from x0 to x1.
function paintLabel(ctx, i, y, x0, x1) {
  const from = Math.max(x0, GUTTER) + (outcome[i] === FAIL ? 34 : 5);
  const room = Math.min(x1, GUTTER + timeWidth) - from - 8;
  if (x1 - x0 <= 44 || room <= 24) return;
  const solid = outcome[i] === OK || outcome[i] === FAIL;
  ctx.fillStyle = solid ? colors.paper : colors.ink;
  ctx.fillText(truncated(ctx, room > 150 ? summary(i) : data.kinds[kind[i]], room), from, y + ROW / 2 + 0.5);
}

// Return the first position in a lane whose operation may last until t.
const firstUntil = (list, t) => bisect(list.length, (n) => latestEnd[list[n]] < t);

// Paint the operations that a search has dimmed, or else the others.
function paintLane(ctx, list, y, isDimmed) {
  ctx.globalAlpha = isDimmed ? 0.16 : 1;
  // The operations of a client may overlap. So a bar is labeled when the next one starts, and only up to there.
  let unlabeled = null, paintedUntil = -Infinity;
  const label = (until) => {
    if (unlabeled) paintLabel(ctx, unlabeled.i, y, unlabeled.x0, Math.min(unlabeled.x1, until));
    unlabeled = null;
  };
  let column = -1, worst = -1; // the current pixel column; it shows the greatest outcome
  const flush = () => {
    if (column < 0) return;
    const height = HEIGHTS[worst];
    ctx.fillStyle = colors.outcome[worst];
    const top = y + (ROW - height) / 2;
    if (worst === REJECTED) { // approximate a hollow bar
      ctx.fillRect(column, top, 1, 3.5);
      ctx.fillRect(column, top + height - 3.5, 1, 3.5);
    } else {
      ctx.fillRect(column, top, 1, height);
    }
    column = -1;
  };
  for (let n = firstUntil(list, view.from); n < list.length && call[list[n]] <= view.to; n++) {
    const i = list[n];
    if (!shown[i] || dimmed(i) !== isDimmed || end[i] < view.from) continue;
    const x0 = xOf(call[i]), x1 = xOf(end[i]);
    label(x0);
    if (x1 - x0 < 2) {
      const at = Math.floor(x0);
      if (at !== column) {
        flush();
        column = at;
        worst = outcome[i];
      } else if (outcome[i] > worst) {
        worst = outcome[i];
      }
      continue;
    }
    flush();
    const barStart = Math.max(x0, GUTTER - 6);
    const barEnd = Math.min(x1, GUTTER + timeWidth + 8);
    paintOperation(ctx, i, y, barStart, barEnd, barStart < paintedUntil);
    paintedUntil = Math.max(paintedUntil, barEnd);
    if (!isDimmed) unlabeled = { i, x0: barStart, x1: barEnd };
  }
  flush();
  label(Infinity);
  ctx.globalAlpha = 1;
}

function paintFrame(ctx, i, color, flag) {
  if (end[i] < view.from || call[i] > view.to) return;
  const y = lane[i] * ROW - lanesScroll.scrollTop;
  const x0 = Math.max(xOf(call[i]), GUTTER - 9) - 2.5, x1 = Math.min(xOf(end[i]), GUTTER + timeWidth + 9) + 2.5;
  ctx.strokeStyle = ctx.fillStyle = color;
  ctx.lineWidth = 2;
  ctx.strokeRect(x0, y + 1.5, Math.max(x1 - x0, 7), ROW - 3);
  if (flag) {
    path(ctx, [x0 - 1, y + 0.5, x0 + 11, y + 0.5, x0 - 1, y + 10.5]);
    ctx.fill();
  }
}

const lanesChart = addChart("lanes", {
  measure: () => Math.min(lanesHeight, MAX_LANES_HEIGHT),
  paint({ ctx, height }) {
    const offset = lanesScroll.scrollTop;
    paintBackdrop(ctx, height);
    const first = Math.floor(offset / ROW), last = Math.min(Math.ceil((offset + height) / ROW), data.lanes.length);
    for (let n = first; n < last; n++) {
      const y = n * ROW - offset;
      ctx.fillStyle = filters.lane >= 0 && filters.lane !== n ? colors.faint : colors.soft;
      ctx.fillText(data.lanes[n], 0, y + ROW / 2);
      strokeLines(ctx, colors.line, 1, [0, crisp(y + ROW - 1), GUTTER + timeWidth, crisp(y + ROW - 1)]);
      clipped(ctx, height, () => {
        if (found) paintLane(ctx, laneOperations[n], y, true); // beneath the matches
        paintLane(ctx, laneOperations[n], y, false);
      });
    }
  },
  mark: paintFrame,
  // Return the most notable operation under the pointer, or else the one on top, and the number of others.
  hit(chart, x, y) {
    const list = laneOperations[Math.floor((y + lanesScroll.scrollTop) / ROW)];
    if (!list || x < GUTTER) return null;
    const reach = 4 * perPixel(x), t = timeAt(x);
    let best = -1, bestScore = Infinity, others = -1;
    for (let n = firstUntil(list, t - reach); n < list.length && call[list[n]] <= t + reach; n++) {
      const i = list[n];
      if (!shown[i] || end[i] < t - reach) continue;
      others++;
      const distance = Math.max(call[i] - t, t - end[i], 0) / perPixel(x);
      const score = distance - 1.5 * outcome[i] - (isCore[i] ? 20 : 0) - (found && found[i] ? 10 : 0);
      if (score <= bestScore) { best = i; bestScore = score; }
    }
    return best < 0 ? null : { operation: best, others };
  },
});

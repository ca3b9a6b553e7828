// Event handling: pointer, wheel, keys, filters, search, the tooltip and the pinned operation.

// --- tooltip and pinned operation ---

const tip = byId("tip"), panel = byId("pinned");

function element(name, className, content) {
  const node = document.createElement(name);
  if (className) node.className = className;
  if (content !== undefined) node.textContent = content; // never markup, because history text is untrusted
  return node;
}

// Format the wall-clock time as in the logs, if it was recorded.
function timeOfDay(t) {
  const step = data.utc?.findLast(([from]) => from <= t) ?? data.utc?.[0];
  return step ? new Date(step[1] + (t * TICK_NS) / 1e6).toISOString() : "";
}

function describe(i) {
  const facts = [`from ${instant(call[i])}`, ended[i] ? duration(end[i] - call[i]) : "never completed"];
  if (outcome[i] === UNKNOWN) facts.push("may take effect at any later time");
  if (columns.node?.[i]) facts.push(`node ${columns.node[i]}`);
  if (columns.attempts?.[i] > 1) facts.push(`${columns.attempts[i]} attempts`);
  facts.push(`process ${columns.process[i]}`);
  if (columns.txn?.[i]) facts.push(`transaction ${columns.txn[i]}`);
  if (timeOfDay(call[i])) facts.push(`log time ${timeOfDay(call[i])}`);
  const core = isCore[i] ? ` · ${data.mark ?? "part of the contradiction"}` : "";
  return [
    element("div", "head", `#${columns.index[i]} · ${data.lanes[lane[i]]} · ${data.kinds[kind[i]]} · ${data.outcomes[outcome[i]]}${core}`),
    element("div", "request", columns.request[i]),
    ...(response(i) ? [element("div", "response", `→ ${response(i)}`)] : []),
    element("div", "soft", facts.join(", ")),
  ];
}

function showTip(hit, x, y) {
  if (!hit) { tip.hidden = true; return; }
  const lines = hit.lines
    ? hit.lines.map((content, n) => element("div", n ? "soft" : "head", content))
    : describe(hit.operation);
  if (hit.others > 0) lines.push(element("div", "soft", `and ${hit.others} more here: zoom in`));
  tip.replaceChildren(...lines);
  tip.hidden = false;
  const box = tip.getBoundingClientRect();
  tip.style.left = `${Math.max(8, Math.min(x + 14, innerWidth - box.width - 12))}px`;
  tip.style.top = `${y + 18 + box.height > innerHeight ? Math.max(8, y - box.height - 12) : y + 18}px`;
}

const MESSAGES_LISTED = 200; // the maximum listed for one read

const MAX_WHOLE_CHARACTERS = 2_000_000; // of one text; a browser takes seconds to lay out more

// Replace the abbreviated texts of the pinned operation with the recorded ones.
async function showWhole(i) {
  const { elements, texts } = await wholeValues();
  if (pinned !== i || !texts.has(i)) return;
  const [request, reply] = texts.get(i).map((text) => expanded(text, elements));
  const bounded = (text) => (text.length > MAX_WHOLE_CHARACTERS
    ? `${withoutCutNumber(text, MAX_WHOLE_CHARACTERS)}… (the history has the rest)` : text);
  if (request) panel.querySelector(".request").textContent = bounded(request);
  if (reply) panel.querySelector(".response").textContent = `→ ${bounded(reply)}`;
  if (texts.get(i).some(hasSortedList)) panel.append(element("div", "soft", "Long lists are shown sorted."));
}

// Add an operation's group and client to the filters, which list only the first of very many.
function offerInFilters(i) {
  for (const [name, number, names] of [["group", group[i], data.groups], ["lane", lane[i], data.lanes]]) {
    const select = byId(`filter-${name}`);
    if (number >= 0 && !select.querySelector(`[value="${number}"]`)) select.add(new Option(names[number], number), 1);
  }
}

function pin(i) {
  pinned = i;
  panel.hidden = i < 0;
  if (i >= 0) {
    const close = element("button", "", "close");
    close.type = "button";
    close.addEventListener("click", () => pin(-1));
    panel.replaceChildren(close, ...describe(i));
    const runs = data.saw?.[i] ?? [];
    const rows = runs.flatMap(([first, count]) => data.messages.slice(first, first + count));
    if (rows.length) {
      const table = element("table");
      const head = table.insertRow();
      for (const name of ["position", "kind", "author", "text", "transaction", "message id"]) head.append(element("th", "", name));
      for (const [, seq, id, what, author, txn, text] of rows.slice(0, MESSAGES_LISTED)) {
        const row = table.insertRow();
        for (const content of [seq, what, author, text, txn, id]) row.append(element("td", "", String(content)));
      }
      const scroll = element("div", "scroll");
      scroll.append(table);
      if (rows.length > MESSAGES_LISTED) scroll.append(element("p", "soft", `and ${rows.length - MESSAGES_LISTED} more`));
      panel.append(scroll);
    }
    panel.append(element("div", "soft", `${data.location} ${columns.index[i]}.`));
    offerInFilters(i);
    showWhole(i);
  }
  repaintMarks();
}

function goTo(i) {
  const width = Math.min(view.to - view.from, Math.max((end[i] - call[i]) * 12, runSpan / 60));
  const middle = (call[i] + Math.min(end[i], call[i] + width)) / 2;
  const y = lane[i] * ROW;
  if (y < lanesScroll.scrollTop || y + ROW > lanesScroll.scrollTop + lanesChart.height) {
    lanesScroll.scrollTop = y - lanesChart.height / 2;
  }
  setView(middle - width / 2, middle + width / 2);
  pin(i);
}

function step(by) {
  if (!foundList.length) return;
  const at = foundList.indexOf(pinned);
  const n = at < 0 ? (by > 0 ? 0 : foundList.length - 1) : (at + by + foundList.length) % foundList.length;
  goTo(foundList[n]);
  showMatches();
}

function showMatches() {
  const at = foundList.indexOf(pinned);
  const place = at < 0 ? "" : `${at + 1} of `;
  const omitted = data.whole.omitted ? ` (${data.whole.omitted.toLocaleString("en")} searched only in part)` : "";
  byId("matches").textContent = found ? `${place}${foundList.length.toLocaleString("en")} found${omitted}` : "";
  byId("previous").hidden = byId("next").hidden = !foundList.length;
}

// --- pointer ---

const DRAG_MIN = 4; // pixels; a shorter drag is a click

for (const chart of charts) {
  const { canvas } = chart;
  const place = (event) => {
    const box = canvas.getBoundingClientRect();
    return { x: event.clientX - box.left, y: event.clientY - box.top };
  };
  let drag = null; // {x, time, moving, from, to}

  canvas.addEventListener("pointerdown", (event) => {
    if (event.button !== 0) return;
    const { x } = place(event);
    if (x < GUTTER) return;
    canvas.focus({ preventScroll: true });
    canvas.setPointerCapture(event.pointerId);
    const time = chart.time(x);
    const whole = view.to - view.from >= runSpan;
    const grabbed = chart.id === "overview" && !whole && time > view.from && time < view.to;
    drag = { x, time, moving: event.shiftKey || grabbed, from: view.from, to: view.to };
    showTip(null);
  });
  canvas.addEventListener("pointermove", (event) => {
    const { x, y } = place(event);
    if (drag) {
      if (drag.moving) {
        const pixels = (x - drag.x) / timeWidth;
        if (chart.id === "overview") {
          const bounded = clamp(pixels * runSpan, runStart - drag.from, runEnd - drag.to);
          setView(drag.from + bounded, drag.to + bounded);
        } else {
          view.from = drag.from;
          view.to = drag.to;
          move(-pixels);
        }
      } else if (Math.abs(x - drag.x) >= DRAG_MIN) {
        const inside = (t) => clamp(t, runStart, runEnd);
        selection.from = inside(drag.time);
        selection.to = inside(chart.time(x));
        repaintMarks();
      }
      return;
    }
    const hit = chart.hit(chart, x, y);
    const over = hit?.operation ?? -1;
    if (over !== hovered) { hovered = over; repaintMarks(); }
    canvas.style.cursor = over >= 0 ? "pointer" : "";
    showTip(hit, event.clientX, event.clientY);
  });
  const release = (event, cancelled) => {
    if (!drag) return;
    const { x, y } = place(event);
    const chosen = selection.from !== null;
    const from = Math.min(selection.from, selection.to), to = Math.max(selection.from, selection.to);
    const { moving } = drag;
    drag = null;
    selection.from = selection.to = null;
    if (chosen && !cancelled) setView(from, to);
    else if (!moving && !cancelled) {
      const hit = chart.hit(chart, x, y);
      if (hit?.operation !== undefined) pin(hit.operation === pinned ? -1 : hit.operation);
    }
    repaintMarks();
  };
  canvas.addEventListener("pointerup", (event) => release(event, false));
  canvas.addEventListener("pointercancel", (event) => release(event, true));
  canvas.addEventListener("pointerleave", () => {
    showTip(null);
    if (hovered >= 0) { hovered = -1; repaintMarks(); }
  });
  canvas.addEventListener("dblclick", () => setView(runStart, runEnd));
  canvas.addEventListener("wheel", (event) => {
    const sideways = Math.abs(event.deltaX) > Math.abs(event.deltaY);
    if (sideways) {
      event.preventDefault();
      move(event.deltaX / timeWidth);
    } else if (event.ctrlKey || document.activeElement === canvas) {
      event.preventDefault(); // otherwise the wheel scrolls the page
      const { x } = place(event);
      zoom(Math.exp(clamp(event.deltaY, -200, 200) * 0.003), chart.id === "overview" ? undefined : timeAt(Math.max(x, GUTTER)));
    }
  }, { passive: false });
  canvas.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const act = {
      ArrowLeft: () => move(-0.2), ArrowRight: () => move(0.2), "+": () => zoom(0.6), "=": () => zoom(0.6),
      "-": () => zoom(1 / 0.6), 0: () => setView(runStart, runEnd), Home: () => setView(runStart, runStart + view.to - view.from),
      End: () => setView(runEnd - (view.to - view.from), runEnd),
    }[event.key];
    if (!act) return;
    event.preventDefault();
    act();
  });
}

// These keys need no chart, so they work wherever they would not type text or choose an option.
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("#search, select")) return;
  const act = { n: () => step(1), p: () => step(-1), Escape: () => pin(-1) }[event.key];
  act?.();
});

// --- controls ---

framed.forEach(offerInFilters);

for (const group of document.querySelectorAll("[data-filter]")) {
  const chosen = filters[group.dataset.filter];
  group.addEventListener("change", (event) => {
    const number = Number(event.target.value);
    if (event.target.checked) chosen.add(number); else chosen.delete(number);
    applyFilters();
    showMatches();
  });
}
for (const name of ["group", "lane"]) {
  byId(`filter-${name}`).addEventListener("change", (event) => {
    filters[name] = event.target.value === "" ? -1 : Number(event.target.value);
    applyFilters();
    showMatches();
  });
}

const SEARCH_AFTER_MS = 150; // debounce, so that typing stays responsive with 100,000 operations
let searchTimer = 0;
let searched = ""; // the query of the current matches

async function searchNow() {
  clearTimeout(searchTimer);
  const whole = await wholeValues();
  const query = byId("search").value;
  if (query === searched) return;
  searched = query;
  search(query, whole);
  showMatches();
}

byId("search").addEventListener("input", () => {
  clearTimeout(searchTimer);
  searchTimer = setTimeout(searchNow, SEARCH_AFTER_MS);
});
byId("search").addEventListener("keydown", async (event) => {
  if (event.key !== "Enter") return;
  event.preventDefault();
  await searchNow();
  step(event.shiftKey ? -1 : 1);
  // Leave the box, so that n and p are not typed into it. Enter on the button steps on.
  if (foundList.length) byId(event.shiftKey ? "previous" : "next").focus({ preventScroll: true });
});
byId("next").addEventListener("click", () => step(1));
byId("previous").addEventListener("click", () => step(-1));
byId("zoom-in").addEventListener("click", () => zoom(0.5));
byId("zoom-out").addEventListener("click", () => zoom(2));
byId("zoom-all").addEventListener("click", () => setView(runStart, runEnd));
byId("axis").addEventListener("change", (event) => {
  byOrder = event.target.value === "order";
  repaint();
});
byId("to-core")?.addEventListener("click", () => {
  if (!data.core.length) return; // only the initial value
  const from = Math.min(...data.core.map((i) => call[i])), to = Math.max(...data.core.map((i) => ended[i] ? end[i] : call[i]));
  const padding = Math.max((to - from) * 0.25, SPAN_MIN);
  setView(from - padding, to + padding);
  lanesScroll.scrollTop = Math.min(...framed.map((i) => lane[i])) * ROW; // with many clients, the lanes scroll
});

// --- resizing, color scheme and printing ---

byId("lanes-full").style.height = `${lanesHeight}px`;
lanesScroll.addEventListener("scroll", repaint);

function refresh() {
  readColors();
  fit();
  repaint();
}

addEventListener("resize", refresh);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", refresh);
addEventListener("beforeprint", () => {
  document.documentElement.classList.add("printing");
  refresh();
  paintNow();
});
addEventListener("afterprint", () => {
  document.documentElement.classList.remove("printing");
  refresh();
});
refresh();

(() => {
"use strict";
// Steps through the articles of the page. All content is already in the HTML.
const articles = [...document.querySelectorAll("article.step")];
const rows = new Map([...document.querySelectorAll("a.row")].map((row) => [Number(row.dataset.step), row]));
const diagram = document.querySelector(".diagram");
const all = document.getElementById("all");
const last = articles.length - 1;
let now = 0;
let expanded = false;

function show(step, scroll) {
  now = Math.max(0, Math.min(last, step));
  articles.forEach((article, number) => {
    article.classList.toggle("now", number === now);
    article.hidden = !all.checked && number !== now;
  });
  rows.forEach((row, number) => row.classList.toggle("now", number === now));
  document.getElementById("position").value = `step ${now} of ${last}`;
  document.getElementById("first").disabled = document.getElementById("back").disabled = now === 0;
  document.getElementById("last").disabled = document.getElementById("next").disabled = now === last;
  // No element has this name, so the browser does not scroll to it.
  if (scroll !== "first") history.replaceState(null, "", `#at-${now}`);
  const row = rows.get(now);
  if (scroll && row && diagram) {
    const lane = Number(row.dataset.lane), seen = lane - diagram.scrollLeft;
    if (seen < 20 || seen > diagram.clientWidth - 60) diagram.scrollLeft = lane - diagram.clientWidth / 2;
    const box = row.getBoundingClientRect(), frame = diagram.getBoundingClientRect();
    if (box.top < frame.top + 50 || box.bottom > frame.bottom - 30) {
      diagram.scrollTop += box.top - frame.top - frame.height / 2;
    }
    if (all.checked) articles[now].scrollIntoView({ block: "nearest" });
  }
}

function fold() {
  articles.forEach((article) => { article.querySelector("details.state").open = expanded; });
}

function fromAddress() {
  const found = /^#(?:step|at)-(\d+)$/.exec(location.hash);
  return found ? Number(found[1]) : null;
}

const keys = {
  ArrowRight: () => now + 1, j: () => now + 1, ArrowLeft: () => now - 1, k: () => now - 1,
  Home: () => 0, End: () => last,
};
document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === "s") { expanded = !expanded; fold(); return; }
  if (!Object.hasOwn(keys, event.key)) return;
  event.preventDefault();
  show(keys[event.key](), true);
});
for (const [id, key] of [["first", "Home"], ["back", "k"], ["next", "j"], ["last", "End"]]) {
  document.getElementById(id).addEventListener("click", () => show(keys[key](), true));
}
rows.forEach((row, number) => row.addEventListener("click", (event) => { event.preventDefault(); show(number, false); }));
articles.forEach((article) => article.querySelector("details.state > summary").addEventListener("click", (event) => {
  event.preventDefault();
  expanded = !article.querySelector("details.state").open;
  fold();
}));
all.addEventListener("change", () => show(now, true));
window.addEventListener("hashchange", () => { const step = fromAddress(); if (step !== null) show(step, true); });

document.documentElement.classList.add("scripted");
expanded = window.innerWidth >= 1100;
fold();
show(fromAddress() ?? Number(document.getElementById("steps").dataset.opensAt), "first");
})();

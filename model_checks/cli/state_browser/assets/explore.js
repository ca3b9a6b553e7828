(() => {
"use strict";
// Adds keyboard shortcuts for the links, and scrolls the last row of the diagram into view.
document.documentElement.classList.add("scripted");
const choices = [...document.querySelectorAll("a.choice")];
const diagram = document.querySelector(".diagram");
if (diagram) {
  const rows = [...diagram.querySelectorAll("a.row")];
  const row = rows[rows.length - 1];
  if (row) {
    row.classList.add("now");
    diagram.scrollTop = diagram.scrollHeight;
    const lane = Number(row.dataset.lane);
    if (lane > diagram.clientWidth - 60) diagram.scrollLeft = lane - diagram.clientWidth / 2;
  }
}

function choose(change) {
  const now = choices.indexOf(document.activeElement);
  const next = choices[now < 0 ? (change > 0 ? 0 : choices.length - 1) : Math.max(0, Math.min(choices.length - 1, now + change))];
  if (next) next.focus();
}

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, textarea, select")) return;
  const back = document.getElementById("back");
  if (event.key === "ArrowDown" || event.key === "j") choose(1);
  else if (event.key === "ArrowUp" || event.key === "k") choose(-1);
  else if ((event.key === "ArrowLeft" || event.key === "Backspace") && back) location.assign(back.href);
  else return;
  event.preventDefault();
});
})();

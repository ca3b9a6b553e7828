// Labels each cell with its column name, so that narrow screens can show a row as a list of names and values.
for (const table of document.querySelectorAll(".scroll > table")) {
  const names = [...(table.tHead?.rows ?? [])].at(-1)?.cells;
  if (!names) continue;
  for (const row of table.tBodies[0].rows) {
    for (const cell of row.cells) {
      // A cell that spans the table, such as a fault between the nodes' logs, belongs to no column.
      if (!cell.hasAttribute("colspan")) cell.dataset.name = names[cell.cellIndex].textContent;
    }
  }
  table.classList.add("named");
}

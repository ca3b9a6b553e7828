// Adds copy buttons. Without a script, one click selects the whole text.
document.documentElement.classList.add("scripted");
// Browsers break lines after any hyphen. Keep each word of a command together, unless it is wider than the line.
for (const code of document.querySelectorAll(".replay code")) {
  const word = (textContent) => Object.assign(document.createElement("span"), { textContent });
  code.replaceChildren(...code.textContent.split(/( +)/).map((part) => (part.trim() ? word(part) : part)));
}
for (const button of document.querySelectorAll("[data-copies]")) {
  button.addEventListener("click", async () => {
    const source = document.getElementById(button.dataset.copies);
    try {
      await navigator.clipboard.writeText(source.textContent);
      button.textContent = "copied";
    } catch {
      // No clipboard for pages from disk in some browsers: leave the text selected for the keyboard.
      getSelection().selectAllChildren(source);
      button.textContent = "selected: press Ctrl+C";
    }
    setTimeout(() => { button.textContent = "copy"; }, 2500);
  });
}

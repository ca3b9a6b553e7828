// Line icons, drawn in the color of the surrounding text.

import { h } from "./dom.js";

const SVG = "http://www.w3.org/2000/svg";
const BELL = "M4 11.5V7a4 4 0 0 1 8 0v4.5M2.5 11.5h11M6.8 14h2.4";

/** Paths in a square of 16 units. */
const PATHS = {
  private: "M3.5 7.5h9v6h-9zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5",
  bell: BELL,
  ringing: `${BELL}M1.3 6a6.8 6.8 0 0 1 2-3.8M14.7 6a6.8 6.8 0 0 0-2-3.8`,
  muted: `${BELL}M2 2l12 12`,
  more: "M3 7.5a.5.5 0 1 0 .01 0M8 7.5a.5.5 0 1 0 .01 0M13 7.5a.5.5 0 1 0 .01 0",
  mentions: "M8 5.5a2.5 2.5 0 1 0 .01 0M10.5 5.5V9a1.75 1.75 0 0 0 3.5 0V8a6 6 0 1 0-3 5.2",
  browse: "M6.5 2l-2 12M11.5 2l-2 12M2.8 5.5h11M2.2 10.5h11",
  settings: "M8 3.5a4.5 4.5 0 1 0 .01 0M8 6.5a1.5 1.5 0 1 0 .01 0M8 1.5v2M8 12.5v2M1.5 8h2M12.5 8h2M3.4 3.4l1.4 1.4M11.2 11.2l1.4 1.4M3.4 12.6l1.4-1.4M11.2 4.8l1.4-1.4",
  attach: "M13.5 7.5l-5.3 5.3a3.4 3.4 0 0 1-4.8-4.8l5.4-5.4a2.2 2.2 0 0 1 3.1 3.1L6.6 11a1 1 0 0 1-1.4-1.4L10 4.8",
  file: "M3.5 1.5H9L12.5 5v9.5h-9zM9 1.5V5h3.5",
  download: "M8 2v8.5M4.5 7L8 10.5 11.5 7M3 13.5h10",
  remove: "M4 4l8 8M12 4l-8 8",
  retry: "M13 9a5 5 0 1 1-.8-3.5M12.7 2.5v3.3H9.4",
  bot: "M4.5 5.5h7A1.5 1.5 0 0 1 13 7v5a1.5 1.5 0 0 1-1.5 1.5h-7A1.5 1.5 0 0 1 3 12V7a1.5 1.5 0 0 1 1.5-1.5zM8 5.5v-3H6.5M6 8.8v1.2M10 8.8v1.2M1 8.5v2M15 8.5v2",
  react: "M8 2a6 6 0 1 0 .01 0M6 6.2v.6M10 6.2v.6M5.5 9.7a3 3 0 0 0 5 0",
  list: "M3 4h10M3 8h10M3 12h10",
  reply: "M6 3L2.5 6.5 6 10M2.5 6.5h7a4 4 0 0 1 4 4V13",
  edit: "M2.5 13.5l.7-3.2L11 2.5 13.5 5l-7.8 7.8zM9.3 4.2l2.5 2.5",
  link: "M6 10l4-4M7 4.3l1.3-1.3a3.3 3.3 0 0 1 4.7 4.7L11.7 9M9 11.7L7.7 13A3.3 3.3 0 0 1 3 8.3L4.3 7",
  delete: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.6 9h6.8l.6-9",
  people: "M8 2.5a2.5 2.5 0 1 0 .01 0M3 14a5 4.5 0 0 1 10 0",
};

/** Return an icon. Without a ``label``, it is decoration that screen readers skip. */
export function icon(name, label) {
  const [svg, path] = ["svg", "path"].map((tag) => document.createElementNS(SVG, tag));
  path.setAttribute("d", PATHS[name]);
  const attributes = { class: "icon", viewBox: "0 0 16 16", ...(label ? { role: "img", "aria-label": label } : { "aria-hidden": "true" }) };
  for (const [attribute, value] of Object.entries(attributes)) svg.setAttribute(attribute, value);
  svg.append(path);
  return svg;
}

export const privateMark = () => icon("private", "private");

/** Return the link to the list of chats. It is named by its content, which may gain a badge. */
export function backLink(label) {
  return h("a", { href: "#", className: "back" }, h("span", { role: "img", "aria-label": label }, "‹"));
}

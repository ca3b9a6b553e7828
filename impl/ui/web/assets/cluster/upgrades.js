// Keeps the page's files of one version while the nodes are upgraded. static_files.py generates versions.js.

import { SCRIPT_VERSION, STYLE_VERSIONS } from "../versions.js";
import { h } from "../widgets/dom.js";
import { retryDelayMs, sleep } from "./cluster.js";

const CHECK_INTERVAL_MS = 10 * 60_000;
const CHECK_TIMEOUT_MS = 30_000;
const MAX_STYLE_ATTEMPTS = 30;
const NAMED_VERSION = /main\.js\?v=(\w+)/; // the page of release 0.6 names none, and is no upgrade

/** Call ``offer`` once for each other version that a reload would bring. */
export function watchForUpgrades(offer) {
  const known = new Set([SCRIPT_VERSION]);
  const check = async () => {
    if (document.visibilityState !== "visible") return;
    const version = await servedVersion().catch(() => null); // the next check tries again
    if (!version || known.has(version)) return;
    known.add(version);
    offer();
  };
  document.addEventListener("visibilitychange", check);
  setInterval(check, CHECK_INTERVAL_MS);
}

async function servedVersion() {
  const response = await fetch("/", { signal: AbortSignal.timeout(CHECK_TIMEOUT_MS) });
  return NAMED_VERSION.exec(await response.text())?.[1];
}

/** Load those style sheets again that are missing, or that a proxy has taken from a node of another release. */
export function repairStyles() {
  for (const [name, version] of Object.entries(STYLE_VERSIONS)) repairStyle(`/page/${name}`, version);
}

async function repairStyle(path, version) {
  const isLoaded = () => getComputedStyle(document.documentElement).getPropertyValue(`--version-${version}`);
  const original = document.querySelector(`link[href^="${path}"]`);
  for (let attempt = 0; attempt < MAX_STYLE_ATTEMPTS && !isLoaded(); attempt++) {
    const link = h("link", { rel: "stylesheet", href: `${path}?v=${version}&attempt=${attempt}` }); // a page loads each URL only once
    const settled = new Promise((resolve) => (link.onload = link.onerror = resolve));
    document.head.insertBefore(link, original);
    await settled;
    if (isLoaded()) return original?.remove();

    link.remove();
    await sleep(retryDelayMs(attempt));
  }
}

// Registers the service worker, and acts on its messages.

import { openFragment } from "./notification_display.js";

const SCRIPT = "/page/service_worker.js";

// This policy can name no other script.
const policy = globalThis.trustedTypes?.createPolicy("service-worker", { createScriptURL: () => SCRIPT });

/** Register the worker if necessary, and return its registration once it is active. */
export async function registerWorker() {
  await navigator.serviceWorker.register(policy?.createScriptURL("") ?? SCRIPT, { scope: "/" });
  return navigator.serviceWorker.ready;
}

/** ``renew`` is called when the browser has changed or ended the push subscription. */
export function startWorker(renew) {
  if (!globalThis.navigator?.serviceWorker) return;
  navigator.serviceWorker.onmessage = ({ data }) => {
    if (data.kind === "open") openFragment(data.fragment);
    else if (data.kind === "renew") renew();
  };
  registerWorker().catch(() => {}); // the page works without it, and subscribing tries again
}

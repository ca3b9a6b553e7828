// Limits the requests that hold a connection for long. All tabs share six connections to a node, and messages need theirs.
//
// Web Locks need HTTPS, so each tab lists its next transfers in localStorage, and all tabs admit the same ones from these
// lists. Tabs that start at the same moment see each other late; the surplus is then interrupted, and repeated in its turn.

const MAX_TRANSFERS = 3;
const MAX_PER_DIRECTION = 2; // so that no kind of transfer starves the others
const PREFIX = "telegraft.transfers.";
const RENEW_MS = 2000;
const LEASE_MS = 10_000; // after this time without renewal, a tab counts as gone

/** Return the transfers that may run: urgent ones first, and then the oldest. */
function admit(transfers) {
  const admitted = [];
  for (const transfer of [...transfers].sort((a, b) => b.isUrgent - a.isUrgent || a.at_ms - b.at_ms || a.tab - b.tab)) {
    const alike = admitted.filter(({ kind }) => kind === transfer.kind);
    if (admitted.length < MAX_TRANSFERS && alike.length < MAX_PER_DIRECTION) admitted.push(transfer);
  }
  return admitted;
}

export class Transfers {
  constructor() {
    [this.tab] = crypto.getRandomValues(new Uint32Array(1));
    this.key = PREFIX + this.tab;
    this.turns = new Map(); // {start, interruption} by transfer; the latter is set once it runs
    this.isSuspended = false;

    addEventListener("storage", ({ key }) => key?.startsWith(PREFIX) && this.schedule());
    addEventListener("pagehide", () => this.setSuspended(true));
    addEventListener("pageshow", () => this.setSuspended(false));
    document.addEventListener("freeze", () => this.setSuspended(true));
    document.addEventListener("resume", () => this.setSuspended(false));
  }

  /**
   * Run ``task(signal)`` once a connection is free, and return its result. If the signal interrupts it, it runs again
   * later. ``kind`` is "up", "down" or "health".
   */
  async run(kind, task, { isUrgent = false } = {}) {
    const transfer = { kind, isUrgent, at_ms: Date.now(), tab: this.tab };
    try {
      for (;;) {
        const signal = await new Promise((start) => {
          this.turns.set(transfer, { start, interruption: null });
          this.update();
        });
        try {
          return await task(signal);
        } catch (error) {
          if (!signal.aborted) throw error;
        }
      }
    } finally {
      this.turns.delete(transfer);
      this.update();
    }
  }

  setSuspended(isSuspended) {
    this.isSuspended = isSuspended;
    this.update();
  }

  ownCandidates() {
    return this.isSuspended ? [] : admit(this.turns.keys());
  }

  otherCandidates() {
    const keys = Array.from({ length: localStorage.length }, (_, number) => localStorage.key(number));
    return keys.filter((key) => key?.startsWith(PREFIX) && key !== this.key).flatMap((key) => {
      const { transfers, renewed_ms } = JSON.parse(localStorage.getItem(key) ?? "{}");
      if (Math.abs(Date.now() - renewed_ms) < LEASE_MS) return transfers; // the clock may have been set back
      localStorage.removeItem(key);
      return [];
    });
  }

  update() {
    this.schedule();
    clearTimeout(this.timer);
    const transfers = this.ownCandidates();
    if (!transfers.length) return localStorage.removeItem(this.key);

    this.timer = setTimeout(() => this.update(), RENEW_MS);
    try {
      localStorage.setItem(this.key, JSON.stringify({ transfers, renewed_ms: Date.now() }));
    } catch {
      // The storage is full. The limit still holds within this tab.
    }
  }

  schedule() {
    if (!this.turns.size) return;
    const admitted = admit([...this.ownCandidates(), ...this.otherCandidates()]);
    for (const [transfer, turn] of this.turns) {
      if (!admitted.includes(transfer)) turn.interruption?.abort();
      else if (!turn.interruption) {
        turn.interruption = new AbortController();
        turn.start(turn.interruption.signal);
      }
    }
  }
}

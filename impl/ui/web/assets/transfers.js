// Limits the requests that carry files. A browser opens six connections to a node, and the event stream and messages
// need theirs.

const MAX_TRANSFERS = 3;
export const MAX_PER_DIRECTION = 2; // so that neither direction starves the other

export class Transfers {
  constructor() {
    this.running = { up: 0, down: 0 };
    this.waiting = []; // {direction, start}
  }

  /** Run ``task`` once a connection is free, and return its result. ``direction`` is "up" or "down". */
  async run(direction, task, { isUrgent = false } = {}) {
    await new Promise((start) => {
      if (isUrgent) this.waiting.unshift({ direction, start });
      else this.waiting.push({ direction, start });
      this.startNext();
    });
    try {
      return await task();
    } finally {
      this.running[direction] -= 1;
      this.startNext();
    }
  }

  startNext() {
    const { running, waiting } = this;
    const at = waiting.findIndex(({ direction }) => running[direction] < MAX_PER_DIRECTION);
    if (at < 0 || running.up + running.down >= MAX_TRANSFERS) return;
    const [{ direction, start }] = waiting.splice(at, 1);
    running[direction] += 1;
    start();
  }
}

// Subscribes to new messages with server-sent events, from any available node.
//
// The position is the id of the last message seen. It is valid on every node, so failover neither loses nor duplicates
// messages. EventSource is not used, because it cannot send a token.

import { Refused, pause } from "./group.js";

const SILENCE_MS = 15_000; // longer than a node's keep-alive interval
const PAUSE_MS = 300;
const PAGE = 250;

export class Live {
  constructor(group, { chats, message, people, connected }) {
    this.group = group;
    this.tell = { chats, message, people, connected };
    this.position = null;
    this.ended = new AbortController();
  }

  async start() {
    while (!this.ended.signal.aborted) {
      try {
        await this.listen();
      } catch (error) {
        if (error instanceof Refused) throw error;
      }
      this.tell.connected(false);
      this.group.next();
      await pause(PAUSE_MS);
    }
  }

  stop() {
    this.ended.abort();
  }

  async listen() {
    const silence = new AbortController();
    const headers = this.group.headers(this.position && { "Last-Event-ID": this.position });
    let timer = setTimeout(() => silence.abort(), SILENCE_MS);
    try {
      const signal = AbortSignal.any([this.ended.signal, silence.signal]);
      const answer = await fetch(`${this.group.url}/v1/events?people=true`, { headers, credentials: "omit", signal });
      if (answer.status === 401) throw new Refused(401, await answer.json());
      if (!answer.ok) return;
      let begun = "";
      for (const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader(); ; ) {
        const { value, done } = await reader.read();
        if (done) return;
        clearTimeout(timer);
        timer = setTimeout(() => silence.abort(), SILENCE_MS);
        const events = (begun + value).split("\n\n");
        begun = events.pop();
        for (const event of events) await this.take(fieldsOf(event));
      }
    } finally {
      clearTimeout(timer);
    }
  }

  async take({ event = "message", id, data }) {
    if (data === undefined) return;
    const isFirst = this.position === null;
    if (id) this.position = id;
    if (event === "message") this.tell.message(JSON.parse(data));
    else if (event === "people") this.tell.people(JSON.parse(data));
    else if (event === "position") {
      this.tell.connected(true);
      if (isFirst) await this.refresh();
    } else if (event === "gap") await this.refresh();
  }

  /** Read the list of the user's chats. */
  async refresh() {
    const chats = [];
    for (let after = "0"; after !== null; ) {
      const page = await this.group.ask("GET", `/v1/users/me/chats?after=${after}&limit=${PAGE}`, {
        patience_ms: Infinity,
        signal: this.ended.signal,
      });
      chats.push(...page.items);
      after = page.next;
    }
    this.tell.chats(chats);
  }
}

function fieldsOf(event) {
  const lines = event.split("\n").filter((line) => !line.startsWith(":"));
  return Object.fromEntries(lines.map((line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1).trim()]));
}

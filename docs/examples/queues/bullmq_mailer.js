// The site and the worker of bullmq.toml. A set in Redis stands for the sent mails, so a job may safely run twice.
// Usage: node bullmq_mailer.js site|worker

const http = require("node:http");
const { json } = require("node:stream/consumers");
const bullmq = require("bullmq");
const { Redis } = require("ioredis");

const LEASE_MS = 10_000;
const ATTEMPTS = 100;

const log = (error) => console.error(String(error));
const connection = { host: process.env.REDIS_HOST };
const store = new Redis(connection).on("error", log);

function site() {
  const mails = new bullmq.Queue("mails", { connection }).on("error", log);

  async function answer(request) {
    const newsletter = request.url.replace("/newsletters/", "");
    if (request.method === "GET") {
      const readers = await store.smembers(`sent:${newsletter}`);
      return { sent: readers.map(Number) };
    }
    const { reader } = await json(request);
    const job = await mails.add("send", { newsletter, reader }, { attempts: ATTEMPTS, backoff: 1000 });
    return { job: job.id };
  }

  const server = http.createServer((request, response) =>
    answer(request).then(
      (body) => response.end(JSON.stringify(body)),
      (error) => response.writeHead(500).end(String(error)),
    ),
  );
  server.listen(8000, "0.0.0.0");
}

function worker() {
  const send = ({ data }) => store.sadd(`sent:${data.newsletter}`, data.reader);

  // By default, a dead worker's job returns after up to a minute, and fails for good if that happens twice.
  const leases = { lockDuration: LEASE_MS, stalledInterval: LEASE_MS, maxStalledCount: ATTEMPTS };
  const sender = new bullmq.Worker("mails", send, { connection, concurrency: 8, ...leases }).on("error", log);
  process.once("SIGTERM", () => sender.close().then(() => process.exit()));
}

const roles = { site, worker };
roles[process.argv[2]]();

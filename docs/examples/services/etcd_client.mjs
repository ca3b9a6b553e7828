// The client of etcd_v3.toml, for Node.js 26 or newer.
import { request } from "node:http";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";

async function post(method, body) {
  const options = { host: process.env.HOST, port: process.env.PORT, method: "POST", path: `/v3/${method}` };
  const response = await new Promise((resolve, reject) => {
    request({ ...options, signal: AbortSignal.timeout(2000) }, resolve).on("error", reject).end(JSON.stringify(body));
  });
  const reply = await json(response);
  if (response.statusCode !== 200) throw new Error(reply.message);
  return reply;
}

const pair = (key, value) => ({ key: btoa(key), value: btoa(value) });

const operations = {
  async read(key) {
    const { kvs } = await post("kv/range", { key: btoa(key) });
    return kvs ? Number(atob(kvs[0].value)) : null;
  },
  async write(key, value) {
    await post("kv/put", pair(key, value));
  },
  async cas(key, [old, value]) {
    const compare = [{ ...pair(key, old), target: "VALUE" }];
    const { succeeded } = await post("kv/txn", { compare, success: [{ requestPut: pair(key, value) }] });
    return succeeded ?? false;
  },
  async healthy() {
    await this.read("any");
    return true;
  },
  async leader() {
    const status = await post("maintenance/status", {});
    return status.leader === status.header.member_id;
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const { f, key, value } = JSON.parse(line);
  try {
    console.log(JSON.stringify({ type: "ok", value: await operations[f](key, value) }));
  } catch (error) {
    console.log(JSON.stringify({ type: error.code === "ECONNREFUSED" ? "fail" : "info", error: error.message }));
  }
}

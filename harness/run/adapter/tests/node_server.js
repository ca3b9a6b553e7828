// Serves sets of numbers like engine_server.py, with Node.js's asynchronous file calls: node node_server.js PORT
const fs = require("node:fs/promises");
const net = require("node:net");
const readline = require("node:readline");

async function main() {
  const journal = await fs.open("journal", "a+");
  const directory = await fs.open(".", "r");
  await directory.sync();
  await directory.close();
  const lines = (await fs.readFile("journal", "utf8")).split("\n");
  const pairs = lines.filter(Boolean).map((line) => JSON.parse(line));

  async function answer([key, ...added]) {
    if (!added.length) return pairs.filter((pair) => pair[0] === key).map((pair) => pair[1]);
    await journal.write(JSON.stringify([key, ...added]) + "\n");
    await journal.datasync();
    pairs.push([key, ...added]);
    return null;
  }

  const server = net.createServer((socket) => {
    const requests = readline.createInterface({ input: socket });
    requests.on("error", () => {}); // the client has gone
    socket.on("error", () => {});
    requests.on("line", async (line) => socket.write(JSON.stringify(await answer(JSON.parse(line))) + "\n"));
  });
  server.listen(Number(process.argv[2]), "127.0.0.1");
}

main();

// A web service that caches a slow query, at the first node that answers.

const http = require("node:http");
const { createClient } = require("redis");

const NODES = (process.env.NODES ?? "127.0.0.1:6379,127.0.0.1:6380,127.0.0.1:6381").split(",");
const clients = NODES.map((node) => {
  const client = createClient({ url: `redis://${node}`, disableOfflineQueue: true });
  client.on("error", () => {}); // the client reconnects by itself
  client.connect().catch(() => {});
  return client;
});

// Runs a command at the first node that answers. Any node serves every key.
async function cache(...command) {
  for (const client of clients) {
    try {
      return await client.sendCommand(command);
    } catch {
      // Try the next node.
    }
  }
  return null; // without its cache the service is slow, but works
}

async function loadUser(number) {
  await new Promise((done) => setTimeout(done, 1000)); // a slow database
  return { number, name: `user ${number}` };
}

http.createServer(async (request, response) => {
  const number = request.url.split("/").pop();
  let answer = await cache("GET", `user:${number}`);
  if (answer === null) {
    answer = JSON.stringify(await loadUser(number));
    await cache("SET", `user:${number}`, answer, "EX", "60");
  }
  response.setHeader("Content-Type", "application/json");
  response.end(answer);
}).listen(process.env.PORT ?? 8000, "127.0.0.1");

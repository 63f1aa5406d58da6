// Real nodes, a client, and a Prometheus that discovers the nodes. The ports are fixed, because `run`
// supplies an empty network. The folder `fleet` keeps the logs.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

const admin = (node) => `127.0.0.1:${9400 + node}`;
const peer = (node) => `127.0.0.1:${7500 + node}`;

/** Repeats `check` until it does not throw. */
async function eventually(check) {
  for (const deadline = Date.now() + 120_000; ; await sleep(500)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Returns the series that Prometheus answers to `query` or `query_range`. */
async function ask(path, parameters) {
  const request = { method: "POST", body: new URLSearchParams(parameters) };
  const answer = await (await fetch(`http://127.0.0.1:9090/api/v1/${path}`, request)).json();
  assert.equal(answer.status, "success", answer.error);
  return answer.data.result;
}

class Fleet {
  #processes = new Map();

  /** Runs `test` with three settled nodes. */
  static async run(test) {
    const fleet = new Fleet();
    fs.rmSync("fleet", { recursive: true, force: true });
    fs.mkdirSync("fleet");
    const discovery = [0, 1].map((node) => ({ url: `http://${admin(node)}/v1/sd`, refresh_interval: "2s" }));
    const job = { job_name: "chickadee", scrape_interval: "2s", http_sd_configs: discovery };
    fs.writeFileSync("fleet/prometheus.yml", JSON.stringify({ scrape_configs: [job] }));
    try {
      fleet.#spawn("prometheus", "prometheus", [
        "--config.file=fleet/prometheus.yml",
        "--storage.tsdb.path=fleet/series",
        "--web.listen-address=127.0.0.1:9090",
      ]);
      for (const node of [0, 1, 2]) fleet.start(node);
      await fleet.settle(3);
      await test(fleet);
    } finally {
      for (const child of fleet.#processes.values()) child.kill("SIGKILL");
    }
  }

  #spawn(name, program, words) {
    const log = fs.openSync(`fleet/${name}.log`, "a");
    const child = spawn(program, words, { stdio: ["ignore", log, log], env: { PATH: process.env.PATH } });
    this.#processes.set(name, child);
    return child;
  }

  start(node) {
    const settings = [
      `node.name=n${node}`,
      `node.data_dir=fleet/n${node}`,
      "node.threads=1",
      `cluster.join=${[0, 1, 2].map(peer)}`,
      "cluster.repair_interval=4s",
      "memory.limit=16MiB",
      `client.listen=127.0.0.1:${6400 + node}`,
      `gossip.listen=127.0.0.1:${7400 + node}`,
      `peer.listen=${peer(node)}`,
      `admin.listen=${admin(node)}`,
    ];
    this.#spawn(node, process.env.PROGRAM, ["serve", "--config=/dev/null", ...settings.map((it) => `--set=${it}`)]);
  }

  async stop(node, signal = "SIGTERM") {
    const child = this.#processes.get(node);
    child.kill(signal);
    await once(child, "exit");
  }

  async leave(node) {
    const verb = this.#spawn("leave", process.env.PROGRAM, ["leave", `--socket=fleet/n${node}/admin.sock`]);
    assert.deepEqual(await once(verb, "exit"), [0, null]);
  }

  /** Waits until every slot has its copies, and Prometheus knows just `count` nodes, all ready. */
  settle(count) {
    const since = Date.now() / 1000;
    return eventually(async () => {
      for (const query of ["up", `chickadee_ready == 1 and timestamp(up) > ${since}`]) {
        assert.equal((await ask("query", { query })).length, count, query);
      }
      assert((await (await fetch(`http://${admin(0)}/v1/converged`)).json()).replicated);
    });
  }
}

/** Reads the keys that `nextKey` names at a node, and writes the missing ones, while `work` runs. */
async function lookAside(node, nextKey, work) {
  const socket = net.connect({ host: "127.0.0.1", port: 6400 + node, noDelay: true });
  const replies = readline.createInterface({ input: socket })[Symbol.asyncIterator]();
  const run = async (command) => {
    socket.write(`${command}\r\n`);
    const { value } = await replies.next();
    assert.match(value, /^[:+]/);
    return value;
  };
  let isDone = false;
  const load = async () => {
    // The pause keeps the nodes below their capacity.
    for (; !isDone; await sleep(1)) {
      const key = nextKey();
      if ((await run(`STRLEN ${key}`)) === ":0") await run(`SET ${key} ${"v".repeat(16_000)} EX 86400`);
    }
  };
  await Promise.all([load(), work().finally(() => (isDone = true))]).finally(() => socket.destroy());
}

module.exports = { Fleet, admin, ask, eventually, lookAside };

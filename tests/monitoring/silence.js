// Checks that no alert fires in the routine of a fleet. Prometheus records each event and the steady
// state after it. That state is continued for 45 minutes, and promtool evaluates the unchanged rules.

const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const { randomInt, randomUUID } = require("node:crypto");
const fs = require("node:fs");
const { Fleet, ask, eventually, lookAside } = require("./fleet");

const RULES = `${process.env.DEPLOY}/prometheus/rules.yml`;
const METRICS = ["up", ...new Set(fs.readFileSync(RULES, "utf8").match(/\b(chickadee|process)_\w+/g))];
const STEP_SECONDS = 2;
const STEADY_STEPS = 10;
const CONTINUED_STEPS = (45 * 60) / STEP_SECONDS;

const now = () => Math.floor(Date.now() / 1000);
const until = (query) => eventually(async () => assert((await ask("query", { query })).length > 0, query));
const steadyState = () => until(`min(timestamp(up)) > ${now() + (STEADY_STEPS + 2) * STEP_SECONDS}`);

/** Converts a series to promtool's notation, in which the recording starts at the time 0. */
function continued({ metric: { __name__: name, ...labels }, values }, start, steps) {
  const isTime = /_(timestamp|start_time)_seconds$/.test(name);
  const samples = Array(steps + 1).fill("stale");
  for (const [at, value] of values) {
    samples[(at - start) / STEP_SECONDS] = isTime && value > 0 ? value - start : Number(value);
  }
  const steady = samples.slice(-STEADY_STEPS - 1);
  let growth = 0;
  if (/_(total|bucket)$/.test(name)) growth = steady.at(-1) - steady.find(Number.isFinite);
  if (isTime && steady.at(-1) > steady[0]) growth = STEADY_STEPS * STEP_SECONDS;
  for (let step = 0; step < CONTINUED_STEPS; step++) {
    const earlier = samples.at(-STEADY_STEPS);
    samples.push(earlier === "stale" ? earlier : earlier + growth);
  }
  const selector = Object.entries(labels).map(([label, value]) => `${label}="${value}"`);
  return { series: `${name}{${selector}}`, values: samples.join(" ") };
}

/** Records `event`, and checks that just these alerts ever fire. */
async function expect(situation, alerts, event) {
  const start = now();
  await event();
  const steps = Math.floor((now() - start) / STEP_SECONDS);
  const query = `{__name__=~"${METRICS.join("|")}"}`;
  const series = await ask("query_range", { query, start, end: start + steps * STEP_SECONDS, step: STEP_SECONDS });
  const fired = {
    expr: 'group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))',
    eval_time: `${(steps + CONTINUED_STEPS) * STEP_SECONDS}s`,
    exp_samples: alerts.map((name) => ({ labels: `{alertname="${name}"}`, value: 1 })),
  };
  const test = {
    interval: `${STEP_SECONDS}s`,
    input_series: series.map((it) => continued(it, start, steps)),
    promql_expr_test: [fired],
  };
  const file = `fleet/${situation}.yml`;
  fs.writeFileSync(file, JSON.stringify({ rule_files: [RULES], evaluation_interval: "10s", tests: [test] }));
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", file]);
  console.log(status === 0 ? `ok: the alerts, ${situation}` : `${stdout}${stderr}`);
  if (status !== 0) process.exitCode = 1;
}

// The nodes hold about 1,300 values. A fifth of these reads miss with any amount of memory.
const fitting = () => (randomInt(5) === 0 ? `search:${randomUUID()}` : `page:${randomInt(200)}`);
const tooMany = () => `page:${randomInt(2500)}`;

Fleet.run(async (fleet) => {
  const underLoad = (keys, event) => () => lookAside(0, keys, () => event().then(steadyState));
  const fill = () => until('min(chickadee_evictions_total{reason="memory"}) > 300');
  await expect("an idle cache", [], steadyState);
  await expect("a full cache", [], underLoad(fitting, fill));
  await expect("a rolling restart", [], async () => {
    for (const node of [0, 1, 2]) {
      await lookAside((node + 1) % 3, fitting, async () => {
        await fleet.stop(node);
        fleet.start(node);
        await fleet.settle(3);
      });
    }
    await lookAside(0, fitting, steadyState);
  });
  const join = () => {
    fleet.start(3);
    return fleet.settle(4);
  };
  await expect("a join", [], underLoad(fitting, join));
  await expect("a leave", [], underLoad(fitting, () => fleet.leave(3).then(() => fleet.settle(3))));
  await expect("a cache that is too small", ["ChickadeeEvictingHard"], underLoad(tooMany, steadyState));
});

// Checks the text and the colour of each stat, and of the right edge of each state timeline.
// @grafana/data computes them from the answers of Prometheus. Nothing is rendered.

const assert = require("node:assert/strict");
const { JSDOM } = require("jsdom");
const { Fleet, admin, ask, eventually, lookAside } = require("./fleet");

globalThis.window = new JSDOM("", { url: "http://localhost" }).window;
globalThis.document = window.document;
globalThis.navigator ??= window.navigator;
const grafana = require("@grafana/data");

const theme = grafana.createTheme();
const COLOURS = ["green", "yellow", "orange", "red", "dark-red", "blue"];
const colourName = (code) =>
  code === "#808080" ? "grey" : COLOURS.find((name) => theme.visualization.getColorByName(name) === code);

/** Returns the data frames of a query, with n1 as the selected node. */
async function frames({ expr, instant, legendFormat }, panel) {
  const variables = { $cluster: "chickadee", $instance: admin(1), $__rate_interval: "5m" };
  const query = expr.replace(/\$\w+/g, (name) => variables[name]);
  const end = Date.now() / 1000;
  const start = instant || panel.type === "state-timeline" ? end : end - 3600;
  return (await ask("query_range", { query, start, end, step: 2 })).map(({ metric, values }) => {
    const displayNameFromDS = legendFormat.replace(/{{(\w+)}}/g, (_, label) => metric[label]);
    const config = { ...panel.fieldConfig.defaults, displayNameFromDS };
    const field = { name: "Value", type: "number", config, values: values.map((it) => Number(it[1])) };
    return grafana.createDataFrame({ fields: [field] });
  });
}

async function shown(panel) {
  const { type, targets, options, fieldConfig } = panel;
  // The timeline's own code, which the package lacks, ignores value mappings in this mode.
  if (type === "state-timeline") assert.notEqual(fieldConfig.defaults.color.mode, "thresholds");
  const data = (await Promise.all(targets.map((it) => frames(it, panel)))).flat();
  if (type === "state-timeline" && data.length === 0) return "";
  const reduceOptions = options.reduceOptions ?? { calcs: ["last"] };
  const values = grafana.getFieldDisplayValues({ data, reduceOptions, fieldConfig, theme, replaceVariables: String });
  const texts = values.map(({ display }) => {
    const name = values.length > 1 || options.textMode === "name" ? display.title : undefined;
    return [name, grafana.formattedValueToString(display), colourName(display.color)].filter(Boolean).join(" ");
  });
  return texts.sort().join(", ");
}

/** Waits until the panels show the expected texts or patterns. A stat that is not listed has no data. */
async function expect(situation, dashboards) {
  await eventually(async () => {
    const wrong = [];
    for (const [name, expected] of Object.entries(dashboards)) {
      const { panels } = require(`${process.env.DEPLOY}/grafana/${name}.json`);
      for (const panel of panels.filter(({ type }) => type === "stat" || type === "state-timeline")) {
        const text = await shown(panel);
        const right = expected[panel.title] ?? "no data grey";
        if (!(right.test?.(text) ?? text === right)) wrong.push(`${name}, ${panel.title}: "${text}", not ${right}`);
      }
    }
    assert(wrong.length === 0, [situation, ...wrong].join("\n"));
  });
  console.log(`ok: the panels, ${situation}`);
}

const MEMBERS = "Members, as the others see them";
const HEALTHY = {
  overview: {
    "Nodes that answer": "answer 3 blue, known 3 blue",
    "Not ready": "0 green",
    Placements: "1 green",
    "Slots short of copies": "0 green",
    "Hit ratio": /% green/,
    Commands: /ops\/s blue/,
    "p99 of reads and writes": /\d .?s /,
    [MEMBERS]: "n0 alive green, n1 alive green, n2 alive green",
    "Ready nodes": "n0 ready green, n1 ready green, n2 ready green",
  },
  node: {
    Node: /^n1 /,
    Version: /^\d+\.\d+\.\d+/,
    Ready: "ready green",
    "Up since": /orange/,
    "Primary of": /K blue/,
    "Hit ratio": /% green/,
    Settings: "good green",
    "Snapshot file": "never by this process blue",
    "Size of the snapshot": "0 B blue",
    "Receive buffer": /iB (green|orange)/,
  },
};
const DEAD_NODE = { Ready: "no answer dark-red" };

Fleet.run(async (fleet) => {
  await expect("idle", { node: { ...HEALTHY.node, "Hit ratio": "no reads grey" } });
  let number = 0;
  await lookAside(0, () => `page:${number++ % 50}`, () => expect("healthy", HEALTHY));

  await fleet.stop(1, "SIGKILL");
  await expect("one node dead", {
    overview: {
      ...HEALTHY.overview,
      "Nodes that answer": "answer 2 blue, known 3 blue",
      "Not ready": "1 red",
      "Slots short of copies": /K red/,
      [MEMBERS]: "n0 alive green, n1 dead red, n2 alive green",
      "Ready nodes": "n0 ready green, n1 no answer dark-red, n2 ready green",
    },
    node: DEAD_NODE,
  });

  fleet.start(1);
  await fleet.settle(3);
  for (const node of [1, 0, 2]) await fleet.stop(node);
  await expect("all dead", {
    overview: {
      "Nodes that answer": "answer 0 blue, known 3 blue",
      "Not ready": "3 red",
      [MEMBERS]: "",
      "Ready nodes": "n0 no answer dark-red, n1 no answer dark-red, n2 no answer dark-red",
    },
    node: DEAD_NODE,
  });

  // The rates still include the traffic before the stop.
  fleet.start(1);
  await expect("a wait after a restart", {
    overview: {
      ...HEALTHY.overview,
      "Nodes that answer": "answer 1 blue, known 3 blue",
      "Not ready": "3 red",
      "Slots short of copies": "16.4 K red",
      [MEMBERS]: "",
      "Ready nodes": "n0 no answer dark-red, n1 not ready red, n2 no answer dark-red",
    },
    node: { ...HEALTHY.node, Ready: "not ready red", "Primary of": "0 blue" },
  });
});

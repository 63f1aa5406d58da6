// Compiles the options of the panels against the types of @grafana/schema. That finds unknown names
// and wrong values. Grafana supplies missing options. The package has no type for the list of alerts.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const ts = require("typescript");

const plugin = (name) =>
  `import("@grafana/schema/dist/types/raw/composable/${name.toLowerCase()}/panelcfg/x/${name}PanelCfg_types.gen")`;

// For each kind of panel, its plugin and the type of its custom field options.
const TYPES = {
  stat: [plugin("Stat"), "undefined"],
  table: [plugin("Table"), "schema.TableFieldOptions"],
  timeseries: [plugin("TimeSeries"), "schema.GraphFieldConfig"],
  heatmap: [plugin("Heatmap"), `${plugin("Heatmap")}.FieldConfig`],
  "state-timeline": [plugin("StateTimeline"), `${plugin("StateTimeline")}.FieldConfig`],
};

// `Json` makes all fields optional, and replaces each enum by its strings.
const PRELUDE =
  'import * as schema from "@grafana/schema";' +
  "type Json<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]?: Json<T[K]> } : T;";

function declarations({ type, options, fieldConfig }) {
  const [module, custom] = TYPES[type];
  const overridden = fieldConfig.overrides.flatMap((it) => it.properties).map(({ id, value }) => {
    const [name, part] = id.split(".");
    return part ? [custom, { [part]: value }] : ["schema.FieldConfig", { [name]: value }];
  });
  return [
    [`${module}.Options`, options],
    ["schema.FieldConfigSource", fieldConfig],
    [custom, fieldConfig.defaults.custom],
    ...overridden,
  ].map(([type, value]) => `{ const it: Json<${type}> | undefined = ${JSON.stringify(value)}; }`);
}

function faults(panels) {
  fs.writeFileSync("generated.ts", PRELUDE + panels.map((panel) => declarations(panel).join("")).join("\n"));
  const program = ts.createProgram(["generated.ts"], { strict: true, skipLibCheck: true, types: [] });
  return ts.getPreEmitDiagnostics(program).map(({ file, start, messageText }) => {
    const { title } = panels[file.getLineAndCharacterOfPosition(start).line];
    return `${title}: ${ts.flattenDiagnosticMessageText(messageText, " ")}`;
  });
}

const panels = ["overview", "node"]
  .flatMap((name) => require(`${process.env.DEPLOY}/grafana/${name}.json`).panels)
  .filter(({ type }) => type !== "row" && type !== "alertlist");
assert.deepEqual(faults(panels), []);

const samples = Object.keys(TYPES).map((type) => panels.find((it) => it.type === type));
const wrong = samples.map((it) => ({ ...it, options: { unknown: 1 } }));
wrong.push({ ...samples[0], options: { colorMode: "unknown" } });
assert.equal(faults(wrong).length, wrong.length, "the check can fail");
console.log(`ok: the options of ${panels.length} panels`);

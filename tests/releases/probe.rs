//! Probes a program for its surface: every name that scripts, dashboards and clients can rely on.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use chickadee_node::admin::stats::samples;
use serde_json::Value;

use crate::release::{add_key, ask, cluster_level, cluster_of, doctor, offers, run};
use crate::stored::flatten;
use crate::support::{Cluster, Node, WAIT_TIMEOUT, program_at, wait_for};

/// The routes that return JSON. HTTP cannot list routes, so each is tried to see whether a release
/// has it.
const JSON_ROUTES: &[&str] = &[
    "/v1/status",
    "/v1/overview",
    "/v1/members",
    "/v1/ring",
    "/v1/ring/locate?key=key:0",
    "/v1/explain?key=key:0&db=0",
    "/v1/peers",
    "/v1/slots?from=0&to=99",
    "/v1/slots?role=primary",
    "/v1/slots?role=replica",
    "/v1/stats",
    "/v1/sd",
    "/v1/converged",
    "/v1/cluster",
    "/v1/keys",
    "/v1/largest",
    "/v1/settings",
];

/// The routes that return other content.
const OTHER_ROUTES: &[&str] =
    &["/", "/metrics", "/healthz", "/readyz", "/readyz?majority", "/readyz?serving", "/v1/events"];

/// The routes that change state. A node serves them only on its Unix socket. Over TCP it answers
/// 403, which shows that the release has the route.
const ACTIONS: &[&str] = &[
    "leave",
    "leave/cancel",
    "form",
    "forget",
    "cluster",
    "cluster/upgrade",
    "cluster/merge",
    "reload",
    "keys/add",
    "keys/use",
    "keys/remove",
];

/// Verbs that print JSON. Each is run if the release offers it.
const JSON_VERBS: &[&str] = &[
    "version",
    "status",
    "members",
    "ring",
    "ring locate key:0",
    "peers",
    "explain key:0",
    "cluster show",
    "cluster set ring_grace 40s",
    "keys list",
    "set bird tit --ttl 1h",
    "get bird",
    "ttl bird",
    "scan bird",
    "del bird",
    "del --pattern bird* --dry-run",
    "del --pattern bird*",
    "cluster upgrade",
    "reload",
];

/// The metric labels of which only the name is recorded, because their values depend on the
/// members, the build, or the levels of the lines logged so far.
const OPEN_LABELS: &[&str] =
    &["peer", "node", "addr", "zone", "version", "revision", "protocol", "placement_id", "level"];

/// The number of rows of a list that are searched for fields.
const ROWS_READ: usize = 100;

/// A set of names. A JSON field that was not null also has the type of its value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Surface(pub(crate) BTreeMap<String, String>);

impl Surface {
    /// Probes `program`, and a cluster of two of its nodes.
    pub(crate) fn of(program: &Path) -> Self {
        let mut surface = Self::default();
        surface.add_settings(program);
        surface.add_verbs(&run(program, &["completions", "bash"]));
        surface.add_certificates(program);
        let cluster = cluster_of(program, 2);
        let node = &cluster.nodes[0];
        surface.add_commands(&cluster);
        surface.add_answers_of_verbs(program, node);
        surface.add_routes(node);
        surface.add_metrics(&node.http("/metrics").unwrap().1);
        // These follow the metrics, because the commands that an export sends are no promise.
        if offers(program, "export") {
            surface.add_export_and_import(program, node);
        }
        if offers(program, "usage") {
            surface.add_usage(program, &cluster);
        }
        if offers(program, "slowlog") {
            surface.add_slow_log(program, &cluster);
        }
        if cluster_level(node) >= 6 {
            surface.add_snapshot_import(program, &cluster);
        }
        surface.add_departure(program, &cluster);
        surface
    }

    fn add(&mut self, name: String) {
        self.0.entry(name).or_default();
    }

    fn add_json(&mut self, name: &str, value: &Value) {
        let kind = match value {
            Value::Null => return self.add(name.to_owned()),
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            // A slot move is listed only while it is in progress, so a probe may not see one.
            Value::Array(_) if name.ends_with("present.moves") => "array",
            Value::Array(items) => {
                for item in items.iter().take(ROWS_READ) {
                    self.add_json(&format!("{name}[]"), item);
                }
                "array"
            }
            // The fields of this object are node names, and their values appear only over time. So
            // record only its type.
            Value::Object(_) if name.ends_with("past.nodes") => "object",
            Value::Object(fields) => {
                for (field, value) in fields {
                    self.add_json(&format!("{name}.{field}"), value);
                }
                "object"
            }
        };
        self.0.insert(name.to_owned(), kind.to_owned());
    }

    fn add_output(&mut self, verb: &str, output: &str) {
        self.add_json(&format!("output {verb} $"), &serde_json::from_str(output).unwrap());
    }

    fn add_settings(&mut self, program: &Path) {
        let shown: Value =
            serde_json::from_str(&run(program, &["config", "show", "--json"])).unwrap();
        for (key, setting) in shown.as_object().unwrap() {
            self.add(format!("setting {key}"));
            self.add_json("output config show $.*", setting);
            // If a setting has a shorter flag, such as `--replicas`, the completions omit its full
            // flag, `--cluster-replicas`. So test whether `serve` accepts the full flag.
            let flag = format!("--{}", key.replace(['.', '_'], "-"));
            let mut help = program_at(program);
            help.args(["serve", &format!("{flag}=true"), "--help"]);
            if help.output().unwrap().status.success() {
                self.add(format!("word chickadee serve {flag}"));
            }
        }
    }

    /// Adds the verbs, the flags and the values of flags that the completions for bash offer.
    fn add_verbs(&mut self, script: &str) {
        let mut verb = String::new();
        let mut flag = "";
        for line in script.lines().map(str::trim) {
            let quoted = |prefix| line.strip_prefix(prefix)?.split('"').next();
            if let Some(label) = line.strip_suffix(')').filter(|label| !label.contains(' ')) {
                if label.starts_with("chickadee") {
                    verb = label.replace("__subcmd__", " ");
                }
                flag = label;
            } else if let Some(words) = quoted("opts=\"").filter(|_| !verb.contains(" help")) {
                for word in words.split_whitespace().filter(|word| !word.starts_with(['<', '['])) {
                    self.add(format!("word {verb} {word}"));
                }
            } else if let Some(values) = quoted("COMPREPLY=($(compgen -W \"") {
                for value in values.split_whitespace() {
                    self.add(format!("word {verb} {flag} {value}"));
                }
            }
        }
    }

    fn add_certificates(&mut self, program: &Path) {
        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().to_str().unwrap();
        run(program, &["cert", "ca", "--out", out]);
        run(program, &["cert", "issue", "n0", "--ca", out, "--out", out]);
        let shown = run(program, &["cert", "show", "--json", &format!("{out}/n0.pem")]);
        self.add_output("cert show", &shown);
    }

    /// Adds the commands and the fields of their reports. Some metric series appear only after
    /// their first event, so this also reads and writes keys of both nodes.
    fn add_commands(&mut self, cluster: &Cluster) {
        let mut client = cluster.client(0);
        let mut run = |line: &str| {
            let reply = client.run(&line.split(' ').collect::<Vec<_>>());
            assert!(!reply.is_error(), "{line}: {reply:?}");
            flatten(&reply)
        };
        run(&format!("SET large {}", "x".repeat(2 << 20)));
        for key in 0..64 {
            run(&format!("SET key:{key} value EX 3600"));
            run(&format!("GET key:{key}"));
        }
        let subcommands = run("COMMAND").into_iter().filter(|word| word.contains('|'));
        for command in subcommands.chain(run("COMMAND LIST")) {
            self.add(format!("command {command}"));
        }
        for parameter in run("CONFIG GET *").iter().step_by(2) {
            self.add(format!("field CONFIG GET {parameter}"));
        }
        for report in ["INFO everything", "CLUSTER INFO"] {
            for (field, _) in run(report).concat().lines().filter_map(|line| line.split_once(':')) {
                self.add(format!("field {report} {field}"));
            }
        }
    }

    fn add_answers_of_verbs(&mut self, program: &Path, node: &Node) {
        for verb in JSON_VERBS.iter().filter(|verb| offers(program, verb)) {
            self.add_output(verb, &ask(program, node, &format!("{verb} --json")));
        }
        self.add_json("output doctor $", &doctor(program, &node.socket()));
        self.add_json("output keys add $", &add_key(program, node));
    }

    fn add_export_and_import(&mut self, program: &Path, node: &Node) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("backup.rdb");
        let target = cluster_of(program, 1);
        for (verb, socket) in [("export", node.socket()), ("import", target.nodes[0].socket())] {
            let arguments =
                [verb, file.to_str().unwrap(), "--json", "--socket", socket.to_str().unwrap()];
            self.add_output(verb, &run(program, &arguments));
        }
    }

    /// Adds the description of a node's snapshot, which `import` reads from release 0.6.0 on.
    fn add_snapshot_import(&mut self, program: &Path, cluster: &Cluster) {
        let node = &cluster.nodes[0];
        assert!(!cluster.client(0).run(&["SAVE"]).is_error());
        let line = format!("import {} --dry-run --json", node.data().join("snapshot").display());
        self.add_output("import SNAPSHOT --dry-run", &ask(program, node, &line));
    }

    /// Adds the reports of prefixes and hot keys. They come from samples, so this reads keys until
    /// each of their lists has a row.
    fn add_usage(&mut self, program: &Path, cluster: &Cluster) {
        let node = &cluster.nodes[0];
        let mut client = cluster.client(0);
        let keys = (0..500).flat_map(|it| [format!("page:{it}"), format!("{{hot}}:{}", it % 2)]);
        let pipeline = keys
            .map(|key| format!("SET {key} value\r\nGET {key}\r\n"))
            .collect::<Vec<_>>()
            .concat();
        for (verb, lists) in [
            ("usage", &["/prefixes", "/hit_ratio_curve/points"][..]),
            ("hotkeys", &["/keys", "/keys_by_bytes", "/hash_tags", "/largest"]),
        ] {
            let [answer, output] = wait_for(&format!("{verb} has rows in {lists:?}"), || {
                client.send_raw(pipeline.as_bytes()).unwrap();
                for line in pipeline.lines() {
                    assert!(!client.receive().unwrap().is_error(), "{line}");
                }
                let output = serde_json::from_str(&ask(program, node, &format!("{verb} --json")));
                let reports = [node.json(&format!("/v1/{verb}"))?, output.unwrap()];
                let is_full = |report: &Value| {
                    lists.iter().all(|list| report.pointer(&format!("{list}/0")).is_some())
                };
                reports.iter().all(is_full).then_some(reports)
            });
            self.add_json(&format!("json /v1/{verb} $"), &answer);
            self.add_json(&format!("output {verb} $"), &output);
        }
    }

    /// Adds the slow log, after running a script that is slow enough for it.
    fn add_slow_log(&mut self, program: &Path, cluster: &Cluster) {
        let node = &cluster.nodes[0];
        let answer = wait_for("the slow log has an entry", || {
            assert!(!cluster.client(0).run(&["EVAL", "for n = 1, 3e6 do end", "0"]).is_error());
            node.json("/v1/slowlog?count=1").filter(|log| log["entries"][0].is_object())
        });
        self.add_json("json /v1/slowlog $", &answer);
        self.add_output("slowlog", &ask(program, node, "slowlog --count 1 --json"));
    }

    fn add_routes(&mut self, node: &Node) {
        // These figures appear only a moment after the nodes have connected.
        wait_for("the node has measured its peer", || {
            let peer = node.json("/v1/peers")?[0].take();
            let figures = ["rtt_seconds", "clock_offset_seconds", "last_seen"];
            figures.iter().all(|figure| !peer[figure].is_null()).then_some(())
        });
        wait_for_overview(node, |overview| overview["present"]["nodes"][1]["figures"].is_object());
        for route in JSON_ROUTES {
            if let (200, body) = node.http(route).unwrap() {
                self.add_json(&format!("json {route} $"), &serde_json::from_str(&body).unwrap());
            }
        }
        let admin = node.address("admin");
        for route in OTHER_ROUTES {
            for host in ["localhost", "cache1.example.com"] {
                if status_code(admin, &format!("GET {route}"), host) == 200 {
                    self.add(format!("route GET {host}{route}"));
                }
            }
        }
        for action in ACTIONS {
            if status_code(admin, &format!("POST /v1/{action}"), "localhost") == 403 {
                self.add(format!("route POST /v1/{action}"));
            }
        }
    }

    fn add_metrics(&mut self, text: &str) {
        for family in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
            self.add(format!("metric {family}"));
        }
        for sample in samples(text).filter(|sample| !sample.labels.is_empty()) {
            let label = |&(name, value): &(&str, &str)| {
                if OPEN_LABELS.contains(&name) {
                    name.to_owned()
                } else {
                    format!("{name}={value}")
                }
            };
            // Record each label separately, because a later release may add further labels to the
            // series.
            for label in sample.labels.iter().map(label) {
                self.add(format!("series {}{{{label}}}", sample.name));
            }
        }
    }

    /// Adds the names that appear only when a node leaves.
    fn add_departure(&mut self, program: &Path, cluster: &Cluster) {
        self.add_output("leave", &ask(program, &cluster.nodes[1], "leave --json"));
        let has_event = |overview: &Value| overview["past"]["events"][0].is_object();
        if let Some(overview) = wait_for_overview(&cluster.nodes[0], has_event) {
            self.add_json("json /v1/overview $.past.events", &overview["past"]["events"]);
        }
    }
}

/// Waits for an overview that satisfies `wanted`. Returns `None` if the release has no overview.
pub(crate) fn wait_for_overview(node: &Node, wanted: impl Fn(&Value) -> bool) -> Option<Value> {
    wait_for("the overview is complete", || match node.http("/v1/overview")? {
        (404, _) => Some(None),
        (_, body) => serde_json::from_str(&body).ok().filter(&wanted).map(Some),
    })
}

/// Sends a request with the given `Host` to the admin address, and returns the status code.
fn status_code(admin: SocketAddr, request: &str, host: &str) -> u16 {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

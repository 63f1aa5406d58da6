//! A real Prometheus that discovers the nodes through one of them.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::deployed;
use crate::support::skip::skip;
use crate::support::{free_port, wait_for};

/// A Prometheus process that belongs to this test.
pub(crate) struct Prometheus {
    child: Child,
    port: u16,
    _folder: tempfile::TempDir,
}

impl Prometheus {
    /// Starts Prometheus, or returns `None` if it is not installed. `seed` is the admin address of
    /// the node through which it discovers all nodes. The windows and delays of the deployed rules
    /// are shortened from minutes to seconds.
    pub(crate) fn start(seed: SocketAddr) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let rules = fs::read_to_string(deployed("rules.yml")).unwrap();
        let shortened = rules.lines().map(|line| match line.trim_start().strip_prefix("for: ") {
            Some(_) => "        for: 1s",
            None => line,
        });
        let shortened = shortened.collect::<Vec<_>>().join("\n");
        let shortened = shortened.replace("[5m]", "[10s]").replace("[15m]", "[40s]");
        let shortened = shortened.replace("offset 5m", "offset 10s").replace(" 5 * 60", " 10");
        let shortened = shortened.replace("offset 15m", "offset 40s").replace(" 15 * 60", " 40");
        // `ChickadeeAntiEntropyStalled` now fires after 20 s without a full repair pass. That is
        // several times the nodes' `SHORT_REPAIR_INTERVAL`, so it does not fire for a healthy node.
        let shortened = shortened.replace("_timestamp_seconds > 900", "_timestamp_seconds > 20");
        fs::write(folder.path().join("rules.yml"), shortened).unwrap();
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
             scrape_configs:\n- job_name: chickadee\n  http_sd_configs:\n  \
             - {{url: 'http://{seed}/v1/sd', refresh_interval: 1s}}\n"
        );
        fs::write(folder.path().join("prometheus.yml"), config).unwrap();
        let port = free_port();
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", folder.path().join("prometheus.yml").display()))
            .arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        match child {
            Ok(child) => Some(Self { child, port, _folder: folder }),
            Err(error) => {
                skip(&format!("prometheus does not run ({error})"));
                None
            }
        }
    }

    /// Returns the `data` field of the response to `GET path`, or `None` if there is no response.
    fn data(&self, path: &str) -> Option<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let mut body: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        assert_eq!(body["status"], "success", "{path}: {body}");
        Some(body["data"].take())
    }

    /// Returns the number of series of a query, or `None` if there is no response.
    pub(crate) fn series(&self, query: &str) -> Option<usize> {
        Some(self.answer(query)?.len())
    }

    /// Returns the values of a label in the series of a query, or `None` if there is no response.
    pub(crate) fn values_of(&self, label: &str, query: &str) -> Option<Vec<String>> {
        let value = |series: &Value| Some(series["metric"][label].as_str()?.to_owned());
        Some(self.answer(query)?.iter().filter_map(value).collect())
    }

    fn answer(&self, query: &str) -> Option<Vec<Value>> {
        let escape = |byte: u8| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' => char::from(byte).to_string(),
            _ => format!("%{byte:02x}"),
        };
        let query: String = query.bytes().map(escape).collect();
        let mut data = self.data(&format!("/api/v1/query?query={query}"))?;
        serde_json::from_value(data["result"].take()).ok()
    }

    /// Waits until a query returns `count` series.
    pub(crate) fn wait_series(&self, query: &str, count: usize) {
        wait_for(&format!("{count} series of {query}"), || {
            (self.series(query)? == count).then_some(())
        });
    }

    /// Returns the queries that have no series.
    pub(crate) fn without_series(&self, mut queries: Vec<String>) -> Vec<String> {
        queries.retain(|query| self.series(query).unwrap_or(0) == 0);
        queries
    }

    /// Returns a query for each rule: the name of a recording rule, or the expression of an alert.
    /// Comparisons get the `bool` modifier, so that they filter no series out, and `absent` is
    /// dropped.
    pub(crate) fn rules(&self) -> Vec<String> {
        let data = wait_for("prometheus lists its rules", || {
            let data = self.data("/api/v1/rules")?;
            (data["groups"].as_array()?.len() == 2).then_some(data)
        });
        let groups = data["groups"].as_array().unwrap().iter();
        let rules = groups.flat_map(|group| group["rules"].as_array().unwrap());
        rules.map(|rule| selector(rule["type"] == "recording", rule)).collect()
    }
}

fn selector(recorded: bool, rule: &Value) -> String {
    if recorded {
        return rule["name"].as_str().unwrap().to_owned();
    }
    let mut query = rule["query"].as_str().unwrap().replace("absent(", "(");
    for comparison in [" == ", " != ", " >= ", " <= ", " > ", " < "] {
        query = query.replace(comparison, &format!("{comparison}bool "));
    }
    query
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

//! A private network for one test, in which datagrams can be dropped.
//!
//! The test runs itself again in new network and PID namespaces. Its processes, its network and its
//! firewall rules therefore disappear when it ends, even if it fails or is killed.

use std::io::Write;
use std::process::{Command, Stdio};

use super::skip::skip;

/// The environment variable that is set inside the namespaces.
const INSIDE: &str = "CHICKADEE_INSIDE";

/// The arguments of `unshare` that create the namespaces.
const UNSHARE_ARGS: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// The nftables table, without any rules yet.
const EMPTY_TABLE: &str = "table inet faults {\n counter dropped {}\n chain in {\n \
    type filter hook input priority 0; policy accept;\n }\n}\n";

/// Returns whether this process runs inside the namespaces.
pub(crate) fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Runs the calling test again inside the namespaces, or skips it if they are unavailable.
#[allow(clippy::print_stdout, reason = "the output of the test inside is passed on")]
pub(crate) fn run_inside() {
    if let Some(missing) = missing() {
        skip(&missing);
        return;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the thread of a test has the name of the test");
    let own = std::env::current_exe().expect("the test knows its file");
    let mut command = Command::new("unshare");
    command.args(UNSHARE_ARGS).arg(own);
    command.args(["--exact", test, "--include-ignored", "--nocapture"]).env(INSIDE, "1");
    let output = command.stderr(Stdio::inherit()).output().expect("unshare runs");
    let report = String::from_utf8_lossy(&output.stdout);
    print!("{report}");
    assert!(output.status.success(), "the test failed inside");
    // The test runner also succeeds if no test has that name.
    assert!(report.contains(" 1 passed;"), "{test} did not run inside");
}

/// Returns the reason why this machine cannot run the test, if there is one.
fn missing() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("creating a network namespace requires root".to_owned());
    }
    let runs = |words: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(UNSHARE_ARGS).args(words);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    let rules = format!("{EMPTY_TABLE}{}", rules_for(&[1, 2]));
    let needed: [&[&str]; 4] = [&["true"], &["ip", "link"], &["nft", &rules], &["ss", "-Hunap"]];
    let absent = needed.into_iter().find(|words| !runs(words));
    absent.map(|words| format!("in a network of its own `{}` does not run here", words.join(" ")))
}

/// Brings loopback up and installs the empty rule table.
pub(crate) fn make_ready() {
    let up = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    assert!(up.expect("ip runs").success(), "loopback is up");
    nft(EMPTY_TABLE);
}

/// Returns the ports of all UDP sockets of a process, both listening and outgoing.
pub(crate) fn ports_of(process: u32) -> Vec<u16> {
    let listed = Command::new("ss").arg("-Hunap").output().expect("ss runs").stdout;
    let listed = String::from_utf8_lossy(&listed);
    let owner = format!("pid={process},");
    let port = |line: &str| line.split_whitespace().nth(3)?.rsplit(':').next()?.parse().ok();
    listed.lines().filter(|line| line.contains(&owner)).filter_map(port).collect()
}

/// Drops all datagrams from and to these ports from now on.
pub(crate) fn drop_datagrams(ports: &[u16]) {
    nft(&rules_for(ports));
}

fn rules_for(ports: &[u16]) -> String {
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    let ports = ports.join(", ");
    let rule = |end: &str| {
        format!("add rule inet faults in udp {end} {{ {ports} }} counter name dropped drop\n")
    };
    format!("{}{}", rule("dport"), rule("sport"))
}

/// Stops dropping datagrams.
pub(crate) fn drop_nothing() {
    nft("flush chain inet faults in\n");
}

/// Returns the number of dropped datagrams.
pub(crate) fn dropped() -> u64 {
    let mut listed = Command::new("nft");
    listed.args(["list", "counter", "inet", "faults", "dropped"]);
    let text = listed.output().expect("nft runs").stdout;
    let text = String::from_utf8_lossy(&text);
    let mut words = text.split_whitespace().skip_while(|word| *word != "packets");
    words.nth(1).and_then(|word| word.parse().ok()).expect("nft prints a packet count")
}

fn nft(rules: &str) {
    let mut nft =
        Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("nft runs");
    let mut input = nft.stdin.take().expect("it has an input");
    input.write_all(rules.as_bytes()).expect("nft reads its rules");
    drop(input);
    assert!(nft.wait().expect("nft ends").success(), "nft takes the rules:\n{rules}");
}

//! The operator's views: the status page in a real browser, and `top` on a terminal, while a node
//! dies and the others restore its copies.
//!
//! The browser is Chromium. `tests/system/seen/run` runs the test of the status page, and can
//! update the README's picture.

#![expect(clippy::unwrap_used, reason = "a test whose cluster shows something else has failed")]

mod browser;

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use browser::{Browser, Viewport};

use crate::support::skip::skip;
use crate::support::{Cluster, pause, wait_for};

/// A name that would run a script if it were inserted as markup. No node accepts such a name, so
/// the test injects it into the page's state.
const HOSTILE: &str = "<img src=x onerror=alert(1)>";

/// Clients that read and write as long as the test runs.
struct BackgroundLoad {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl BackgroundLoad {
    fn start(cluster: &Cluster) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let shop = |number: usize| {
            let mut client = cluster.client(number);
            let is_over = Arc::clone(&is_over);
            std::thread::spawn(move || {
                let value = "x".repeat(2_000);
                for number in (0..10_000).cycle() {
                    let key = format!("user:{number}");
                    let _the_node_may_have_died = client.try_run(&["SET", &key, &value]);
                    for _ in 0..9 {
                        let _the_same = client.try_run(&["GET", &key]);
                    }
                    if is_over.load(Ordering::Relaxed) {
                        return;
                    }
                }
            })
        };
        let threads = (0..2).map(shop).collect();
        Self { is_over, threads }
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
    }
}

/// Assigns markup to `field` of the page's state, calls `render`, and checks the element's text.
///
/// This is one evaluation, because the page's next refresh replaces the state.
fn assert_markup_is_text(browser: &mut Browser, field: &str, render: &str, selector: &str) {
    let page = browser.run(&format!(
        "{field} = {HOSTILE:?}; {render}();
         [document.querySelector({selector:?}).textContent, document.images.length]"
    ));
    let text = page[0].as_str().unwrap().replace('\u{a0}', " ");
    assert!(text.contains(HOSTILE), "{selector} does not show {field} as text: {text}");
    assert_eq!(page[1], 0, "{field} has become an image");
}

/// Checks that the page names the largest prefix, and shows a prefix as text.
fn check_usage(browser: &mut Browser) {
    wait_for("the usage is shown", || {
        let said = browser.text("#usage-said");
        let has_total = browser.text("#total").contains("keys in all, not counting replicas");
        (said.starts_with("user: takes") && has_total).then_some(())
    });
    for selector in ["#prefix-rows", "#usage-said"] {
        assert_markup_is_text(browser, "usage.prefixes[0].prefix", "showUsage", selector);
    }
    browser.run("usage.prefixes[0].prefix = 'user:'; showUsage(); 0");
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_follows_a_node_failure_until_recovery() {
    if let Err(error) = Command::new("chromium").arg("--version").output() {
        skip(&format!("chromium does not run ({error})"));
        return;
    }
    let settings = ["cluster.ring_grace=3s", "cluster.name=shop", "memory.limit=64MiB"];
    let mut cluster = Cluster::new(&settings);
    for _ in 0..3 {
        cluster.add(&[]);
    }
    cluster.wait_settled(3);
    let _load = BackgroundLoad::start(&cluster);
    let mut browser = Browser::start();
    browser.open(&format!("http://{}/", cluster.nodes[0].address("admin")));
    let said = |browser: &mut Browser| browser.text("#v-said");
    let until = |browser: &mut Browser, what: &str| {
        wait_for(what, || said(browser).contains(what).then_some(()));
    };
    until(&mut browser, "All well: 3 nodes, every key has 2 copies.");
    // The page agrees with the node's status.
    let status = cluster.nodes[0].status().unwrap();
    assert_eq!(status["verdict"]["said"], "All well: 3 nodes, every key has 2 copies.");
    let serves = browser.text("#ring .node:first-child .safe b").replace(',', "");
    assert_eq!(serves, status["ring"]["slots_primary"].to_string());
    assert_markup_is_text(&mut browser, "present.nodes[1].name", "turn", "#rows");
    check_usage(&mut browser);
    wait_for("the CPU is shown", || browser.text("#rows .c-cpu").ends_with('%').then_some(()));
    browser.run("document.getElementById('key').value = 'user:7'");
    browser.run("document.getElementById('ask').requestSubmit()");
    wait_for("the key is explained", || browser.text("#told").contains("Primary").then_some(()));
    wait_for("the plots begin", || {
        let drawn = "document.querySelector('#plots path.line').getAttribute('d').length > 40";
        (browser.run(drawn) == true).then_some(())
    });
    browser.screenshot("well", Viewport { width: 1280, dark: false });

    cluster.nodes[2].kill();
    until(&mut browser, "n2 does not answer. All data is served.");
    until(&mut browser, "n2 died at");
    assert!(browser.text("#v-advice").contains("Do not restart another node now."));
    let serves = browser.text("#ring .node:first-child .safe b").replace(',', "");
    let status = cluster.nodes[0].status().unwrap();
    assert_eq!(serves, status["ring"]["slots_primary"].to_string(), "includes single-copy slots");
    for (width, dark) in [(1280, false), (1280, true), (700, false), (390, false)] {
        browser.screenshot("killed", Viewport { width, dark });
        let is_wider = "document.documentElement.scrollWidth > innerWidth";
        assert_eq!(browser.run(is_wider), false, "nothing overflows the page at {width}");
    }
    until(&mut browser, "All well: 2 nodes, every key has 2 copies.");
    let events = browser.text("#events");
    for event in ["n2 does not answer.", "took over", "n2 is given up as dead.", "copies again."] {
        assert!(events.contains(event), "{event}: {events}");
    }
    assert_eq!(browser.text("main").matches("n2 is given up as dead.").count(), 1);
    // The page must not keep showing a healthy cluster when its own node stops responding.
    cluster.nodes[0].kill();
    until(&mut browser, "n0 no longer answers this page.");
    assert_eq!(browser.faults(&["ERR_", "Failed to load"]), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_asks_for_the_login_before_it_shows_keys() {
    if let Err(error) = Command::new("chromium").arg("--version").output() {
        skip(&format!("chromium does not run ({error})"));
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "wörd\n").unwrap();
    let cluster =
        Cluster::started(1, &[&format!("client.password_file={}", file.path().display())]);
    let mut browser = Browser::start();
    browser.open(&format!("http://{}/", cluster.nodes[0].address("admin")));
    let until = |browser: &mut Browser, selector: &str, what: &str| {
        wait_for(what, || browser.text(selector).contains(what).then_some(()));
    };
    until(&mut browser, "#login-lead", "need the login");
    for (password, selector, what) in
        [("other", "#login-lead", "is wrong"), ("wörd", "#usage-said", "There are no keys.")]
    {
        browser.run(&format!("at('password').value = '{password}'; at('login').requestSubmit()"));
        until(&mut browser, selector, what);
    }
    browser.run("at('key').value = 'user:7'; at('ask').requestSubmit()");
    until(&mut browser, "#told", "Primary");
    assert_eq!(browser.faults(&["Failed to load"]), [""; 0]);
}

#[test]
fn top_shows_the_cluster_until_a_key_ends_it() {
    if Command::new("script").arg("--version").stdout(Stdio::null()).status().is_err() {
        skip("there is no `script`, which makes a terminal");
        return;
    }
    let mut cluster = Cluster::started(3, &[]);
    let address = cluster.nodes[0].address("admin");
    let line = format!(
        "stty cols 120 rows 40; exec {} top --addr {address}",
        env!("CARGO_BIN_EXE_chickadee")
    );
    let mut terminal = Command::new("script");
    terminal.args(["-qfec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.env("TERM", "xterm-256color").spawn().unwrap();
    let mut output = terminal.stdout.take().unwrap();
    let shown = Arc::new(Mutex::new(Vec::new()));
    let reader = {
        let shown = Arc::clone(&shown);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                shown.lock().unwrap().extend_from_slice(&bytes[..count]);
            }
        })
    };
    let shows = |what: &str| {
        wait_for(what, || screen_after(&shown.lock().unwrap()).contains(what).then_some(()));
    };
    shows("All well: 3 nodes");
    cluster.nodes[2].kill();
    shows("n2");
    shows("answer.");
    pause();
    terminal.stdin.as_mut().unwrap().write_all(b"q").unwrap();
    assert!(terminal.wait().unwrap().success());
    reader.join().unwrap();
}

/// Returns the text on a terminal that has received `output`. Only changed cells are redrawn, so
/// the output itself may have a sentence in fragments.
fn screen_after(output: &[u8]) -> String {
    let mut cells = vec![[' '; 120]; 40];
    let mut row = 0;
    let mut column = 0;
    for sequence in String::from_utf8_lossy(output).split("\x1b[").skip(1) {
        let Some(end) = sequence.find(|it: char| it.is_ascii_alphabetic()) else { continue };
        let (command, text) = sequence.split_at(end + 1);
        if let Some((down, right)) = command.strip_suffix('H').and_then(|it| it.split_once(';')) {
            row = down.parse::<usize>().unwrap() - 1;
            column = right.parse::<usize>().unwrap() - 1;
        }
        for (cell, character) in cells[row].iter_mut().skip(column).zip(text.chars()) {
            *cell = character;
            column += 1;
        }
    }
    cells.iter().flatten().collect()
}

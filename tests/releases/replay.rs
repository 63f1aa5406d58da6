//! A mock node: an admin socket that serves recorded responses.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};

/// The name of the fixture: an object with the answer of each route, by its path.
pub(crate) const FILE: &str = "answers.json";

/// The requests whose answers are recorded.
pub(crate) const ROUTES: &[&str] = &[
    "/v1/status",
    "/v1/overview",
    "/v1/members",
    "/v1/ring",
    "/v1/ring/locate?key=string",
    "/v1/explain?key=string",
    "/v1/peers",
    "/v1/slots?to=2",
    "/v1/stats",
    "/v1/converged",
    "/v1/cluster",
    "/v1/keys",
    "/v1/largest",
    "/v1/usage",
    "/v1/hotkeys",
    "/v1/slowlog",
];

/// Ends the server when the test ends, also by a panic.
struct Stop<'a> {
    stopped: &'a AtomicBool,
    socket: &'a Path,
}

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        UnixStream::connect(self.socket).expect("the listener lives until the test has ended");
    }
}

/// Runs `test` with the path of a socket that serves `answers`. Of the routes without an answer,
/// `/readyz` and `/metrics` get an empty 200, and the others 404.
pub(crate) fn with_answers(answers: &Value, test: impl FnOnce(&Path)) {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("admin.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let stopped = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for stream in listener.incoming().take_while(|_| !stopped.load(Ordering::SeqCst)) {
                answer(&stream.unwrap(), answers).unwrap();
            }
        });
        let _stop = Stop { stopped: &stopped, socket: &socket };
        test(&socket);
    });
}

fn answer(mut stream: &UnixStream, answers: &Value) -> io::Result<()> {
    let lines = BufReader::new(stream).lines();
    let head = lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head = head.collect::<io::Result<Vec<String>>>()?;
    let path = head[0].split([' ', '?']).nth(1).unwrap();
    let (code, body) = match answers.get(path) {
        Some(answer) => (200, answer.to_string()),
        None if matches!(path, "/readyz" | "/metrics") => (200, String::new()),
        None => (404, json!({ "error": "no such path" }).to_string()),
    };
    let length = body.len();
    stream
        .write_all(format!("HTTP/1.1 {code} \r\nContent-Length: {length}\r\n\r\n{body}").as_bytes())
}

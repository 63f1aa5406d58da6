//! Publishes from many clients at once, and checks what subscribers receive.
//!
//! A message begins with the number of its publisher and its sequence number. All messages of a
//! run have the same length, so a subscriber needs no parser and keeps up in any build.

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use super::WAIT_TIMEOUT;
use super::resp::{Client, Reply, ok};

/// The number of publishers.
const PUBLISHERS: u8 = 100;
/// The number of clients that meanwhile write values of the same size.
const WRITERS: usize = 10;
/// The bytes after which a publisher waits for its replies.
const PIPELINE_BYTES: usize = 16 * 1024;

/// The messages of one run.
#[derive(Clone, Copy)]
pub(crate) struct Burst {
    /// The size of a message: at least 5.
    pub(crate) bytes: usize,
    /// The number of messages of each publisher.
    pub(crate) each: u32,
}

impl Burst {
    pub(crate) fn total(self) -> u32 {
        self.each * u32::from(PUBLISHERS)
    }

    /// Publishes at the first node, with a subscriber at each. Returns the number of messages that
    /// each subscriber has received before the first gap.
    pub(crate) fn run(self, nodes: &[SocketAddr]) -> Vec<u32> {
        thread::scope(|scope| {
            let mut subscribers = Vec::new();
            for node in nodes {
                let stream = subscribe(*node);
                subscribers.push(scope.spawn(move || self.receive(stream)));
            }
            for publisher in 0..PUBLISHERS {
                scope.spawn(move || self.publish(nodes[0], publisher));
            }
            for writer in 0..WRITERS {
                scope.spawn(move || self.write(nodes[writer % nodes.len()], writer));
            }
            subscribers.into_iter().map(|it| it.join().expect("the subscriber ends")).collect()
        })
    }

    /// Returns a command or a push with a message, and the offset of that message.
    fn frame(self, word: &str) -> (Vec<u8>, usize) {
        let head = format!("*3\r\n$7\r\n{word}\r\n$4\r\nnews\r\n${}\r\n", self.bytes);
        ([head.as_bytes(), &vec![b'm'; self.bytes], b"\r\n"].concat(), head.len())
    }

    fn publish(self, node: SocketAddr, publisher: u8) {
        let mut client = Client::connect(node);
        let (mut frame, start) = self.frame("PUBLISH");
        frame[start] = publisher;
        let mut pipeline = Vec::new();
        for sequence in 0..self.each {
            frame[start + 1..start + 5].copy_from_slice(&sequence.to_be_bytes());
            pipeline.extend_from_slice(&frame);
            if pipeline.len() >= PIPELINE_BYTES || sequence + 1 == self.each {
                client.send_raw(&pipeline).expect("the node reads");
                for _ in 0..pipeline.len() / frame.len() {
                    let reply = client.receive().expect("the node answers");
                    assert!(matches!(reply, Reply::Int(_)), "{reply:?}");
                }
                pipeline.clear();
            }
        }
    }

    fn write(self, node: SocketAddr, writer: usize) {
        let mut client = Client::connect(node);
        let command = ["SET".to_owned(), format!("page:{writer}"), "p".repeat(self.bytes)];
        for _ in 0..self.each.min(100) {
            assert_eq!(client.run(&command), ok());
        }
    }

    fn receive(self, stream: TcpStream) -> u32 {
        let mut stream = BufReader::with_capacity(1 << 20, stream);
        let (mut frame, start) = self.frame("message");
        let mut sequences = [0_u32; 256];
        for received in 0..self.total() {
            if stream.read_exact(&mut frame).is_err() {
                return received;
            }
            let sequence = &mut sequences[usize::from(frame[start])];
            if frame[start + 1..start + 5] != sequence.to_be_bytes() {
                return received;
            }
            *sequence += 1;
        }
        self.total()
    }
}

fn subscribe(node: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(node).expect("the node accepts clients");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("the timeout is not zero");
    stream.write_all(b"SUBSCRIBE news\r\n").expect("the node reads");
    let expected = *b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n";
    let mut reply = expected;
    stream.read_exact(&mut reply).expect("the node answers");
    assert_eq!(reply, expected);
    stream
}

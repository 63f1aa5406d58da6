//! Delays UDP packets on loopback, as the network between zones does. Its threads end with the
//! process.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::sleep;
use crate::support::now;

const PACKETS_MAX: usize = 16 * 1024;

struct Packet {
    due: Instant,
    bytes: Vec<u8>,
    socket: Arc<UdpSocket>,
    to: SocketAddr,
}

fn bind() -> Arc<UdpSocket> {
    Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free"))
}

/// Calls `receive` with each packet of a socket and its sender, on a new thread.
fn listen(socket: Arc<UdpSocket>, mut receive: impl FnMut(Vec<u8>, SocketAddr) + Send + 'static) {
    thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        loop {
            let (length, from) = socket.recv_from(&mut buffer).expect("the socket is open");
            receive(buffer[..length].to_vec(), from);
        }
    });
}

/// Returns a port that leads to `port`, with `delay` in each direction.
pub(crate) fn delayed_port(port: u16, delay: Duration) -> u16 {
    let (queue, packets) = mpsc::sync_channel::<Packet>(PACKETS_MAX);
    thread::spawn(move || {
        for Packet { due, bytes, socket, to } in packets {
            sleep(due.saturating_duration_since(now()));
            let _a_network_may_lose_it = socket.send_to(&bytes, to);
        }
    });
    let send = move |bytes, socket: &Arc<UdpSocket>, to| {
        let packet = Packet { due: now() + delay, bytes, socket: Arc::clone(socket), to };
        assert!(queue.send(packet).is_ok(), "the sending thread has ended");
    };
    let front = bind();
    let address = front.local_addr().expect("the socket is bound");
    let mut backs = BTreeMap::new();
    listen(Arc::clone(&front), move |bytes, from| {
        let back = backs.entry(from).or_insert_with(|| {
            let back = bind();
            let front = Arc::clone(&front);
            let send = send.clone();
            listen(Arc::clone(&back), move |bytes, _| send(bytes, &front, from));
            back
        });
        send(bytes, back, (Ipv4Addr::LOCALHOST, port).into());
    });
    address.port()
}

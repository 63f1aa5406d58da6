//! The fallbacks for Unix systems other than Linux. `linux` documents each item.

#![cfg_attr(target_os = "linux", expect(unreachable_pub, reason = "only other systems export it"))]
#![cfg_attr(not(target_os = "linux"), expect(missing_docs, reason = "`linux` has them"))]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net as unix;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chickadee_base::types::ByteSize;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use rustix::time::ClockId;
use socket2::Socket;

use super::{AddressState, read_nanos};

/// macOS refuses a destination for a connected socket, and quinn always names one.
pub const HAS_LANE_SOCKETS: bool = false;

/// `OPEN_MAX` of macOS, which may refuse a higher limit even if the hard limit is infinite.
const OPEN_MAX: u64 = 10_240;
/// The memory of a machine that does not report its own.
const ASSUMED_MEMORY: ByteSize = ByteSize(1 << 30);

pub fn unix_address(name: &Path) -> io::Result<unix::SocketAddr> {
    unix::SocketAddr::from_pathname(name)
}

/// On macOS, this clock runs during a suspension. The standard library's does not.
#[inline]
pub(crate) fn uptime_nanos() -> u64 {
    read_nanos(ClockId::Monotonic)
}

pub(crate) const fn coarse_stamp() -> Option<u64> {
    None
}

/// Runs `sysctl`, because the function of that name has no safe binding.
pub fn total_memory() -> ByteSize {
    printed_size(Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]))
}

fn printed_size(command: &mut Command) -> ByteSize {
    let output = command.output().ok().filter(|output| output.status.success());
    let bytes = output.and_then(|output| str::from_utf8(&output.stdout).ok()?.trim().parse().ok());
    bytes.map_or(ASSUMED_MEMORY, ByteSize)
}

pub fn resident_memory() -> Option<ByteSize> {
    metrics_process::collector::collect().resident_memory_bytes.map(ByteSize)
}

pub const fn processor_time() -> Option<(Duration, Duration)> {
    None
}

pub const fn huge_page_mode() -> Option<String> {
    None
}

pub fn open_files_max() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    Some(raised_limit(limit.current?, limit.maximum))
}

fn raised_limit(soft: u64, hard: Option<u64>) -> u64 {
    hard.unwrap_or(OPEN_MAX).min(OPEN_MAX).max(soft)
}

pub const fn route_mtu(_: SocketAddr) -> Option<u32> {
    None
}

pub const fn address_states() -> BTreeMap<IpAddr, AddressState> {
    BTreeMap::new()
}

pub(crate) fn request_buffers(socket: &Socket, bytes: usize) -> io::Result<()> {
    halve_until_accepted(bytes, |bytes| socket.set_recv_buffer_size(bytes))?;
    halve_until_accepted(bytes, |bytes| socket.set_send_buffer_size(bytes))
}

/// The BSDs refuse a buffer above their limit, where Linux reduces it.
fn halve_until_accepted(
    mut bytes: usize,
    mut request: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<()> {
    loop {
        match request(bytes) {
            Err(error) if bytes > 1 && Errno::from_io_error(&error) == Some(Errno::NOBUFS) => {
                bytes /= 2;
            }
            result => return result,
        }
    }
}

pub(crate) fn receive_buffer(socket: &Socket) -> io::Result<usize> {
    socket.recv_buffer_size()
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Type};

    use super::*;

    #[test]
    fn memory_is_what_the_command_prints_or_else_assumed() {
        let size = |script| printed_size(Command::new("sh").args(["-c", script]));
        assert_eq!(size("echo 17179869184"), ByteSize(16 << 30));
        assert_eq!(size("echo 5; exit 1"), ASSUMED_MEMORY);
        assert_eq!(size("echo unknown"), ASSUMED_MEMORY);
        assert_eq!(printed_size(&mut Command::new("/absent")), ASSUMED_MEMORY);
        assert!(resident_memory().is_some_and(|resident| resident.0 > 0));
        assert!(total_memory().0 > 0);
    }

    #[test]
    fn the_limit_of_open_files_rises_to_open_max_and_never_falls() {
        assert_eq!(raised_limit(256, None), OPEN_MAX);
        assert_eq!(raised_limit(256, Some(1 << 20)), OPEN_MAX);
        assert_eq!(raised_limit(256, Some(1024)), 1024);
        assert_eq!(raised_limit(65_536, None), 65_536);
        assert_ne!(open_files_max(), Some(0));
    }

    #[test]
    fn a_refused_buffer_is_halved() {
        let requests = |limit, refusal: Errno| {
            let mut seen = Vec::new();
            let result = halve_until_accepted(4, |bytes| {
                seen.push(bytes);
                if bytes > limit { Err(refusal.into()) } else { Ok(()) }
            });
            (seen, result.is_ok())
        };
        assert_eq!(requests(3, Errno::NOBUFS), (vec![4, 2], true));
        assert_eq!(requests(0, Errno::NOBUFS), (vec![4, 2, 1], false));
        assert_eq!(requests(3, Errno::INVAL), (vec![4], false));

        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
        request_buffers(&socket, 16_384).unwrap();
        assert!(receive_buffer(&socket).unwrap() >= 16_384);
    }

    #[test]
    fn the_uptime_advances() {
        let start = uptime_nanos();
        assert!(std::iter::repeat_with(uptime_nanos).take(1 << 24).any(|now| now > start));
    }

    #[test]
    fn what_only_linux_has_is_absent() {
        const { assert!(!HAS_LANE_SOCKETS) };
        assert!(unix_address(Path::new("@name")).unwrap().as_pathname().is_some());
        assert_eq!(coarse_stamp(), None);
        assert_eq!(processor_time(), None);
        assert_eq!(huge_page_mode(), None);
        assert!(address_states().is_empty());
        assert_eq!(route_mtu(([127, 0, 0, 1], 1).into()), None);
    }
}

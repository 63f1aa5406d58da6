//! What Linux offers: `/proc`, control groups, its clocks and its socket options.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net as unix;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use chickadee_base::types::ByteSize;
use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
use rustix::process::{Resource, getrlimit};
use rustix::time::ClockId;
use socket2::Socket;

use super::{AddressState, read_nanos};

/// Whether an incoming lane can have a connected socket of its own on the peer port.
pub const HAS_LANE_SOCKETS: bool = true;

/// The mount point of the control groups.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The file with the mode of transparent huge pages.
const HUGE_PAGES: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// Returns the address of a Unix socket. A leading `@` selects the abstract namespace.
pub fn unix_address(name: &Path) -> io::Result<unix::SocketAddr> {
    match name.as_os_str().as_encoded_bytes() {
        [b'@', name @ ..] => unix::SocketAddr::from_abstract_name(name),
        _ => unix::SocketAddr::from_pathname(name),
    }
}

/// Returns the nanoseconds since a fixed moment, including suspensions of the machine.
#[inline]
pub(crate) fn uptime_nanos() -> u64 {
    read_nanos(ClockId::Boottime)
}

/// Returns a value that is cheap to read, and changes with each tick and each suspension.
#[inline]
#[expect(clippy::unnecessary_wraps, reason = "other systems have none")]
pub(crate) fn coarse_stamp() -> Option<u64> {
    Some(read_nanos(ClockId::RealtimeCoarse))
}

/// Returns the resident memory of this process; `None` if it cannot be read.
pub fn resident_memory() -> Option<ByteSize> {
    let pages = fs::read_to_string("/proc/self/statm").ok()?;
    let resident: u64 = pages.split(' ').nth(1)?.parse().ok()?;
    Some(ByteSize(resident.saturating_mul(rustix::param::page_size() as u64)))
}

/// Returns the user and system CPU time of this process; `None` if they cannot be read.
pub fn processor_time() -> Option<(Duration, Duration)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program may have spaces; it ends with the last parenthesis.
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut ticks = fields.split(' ').skip(11).map(str::parse::<u64>);
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    let mut next = || Some(Duration::from_millis(ticks.next()?.ok()? * 1_000 / per_second));
    Some((next()?, next()?))
}

/// Returns the machine's memory, or the control group's limit if that is lower. `/proc/meminfo` is
/// not used, because a hardened service unit may hide it.
pub fn total_memory() -> ByteSize {
    let info = rustix::system::sysinfo();
    let unit = u64::from(info.mem_unit.max(1));
    #[expect(clippy::useless_conversion, reason = "narrower than u64 on 32-bit machines")]
    let machine = u64::from(info.totalram).saturating_mul(unit);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = group_limit(Path::new(CGROUP_ROOT), &groups);
    ByteSize(limit.map_or(machine, |limit| limit.min(machine)))
}

/// Returns the lowest memory limit of the groups in `/proc/self/cgroup` and their ancestors.
/// Supports version 2 (`0::/path`) and version 1 (`n:memory:/path`).
///
/// `memory.high` counts as a limit too: above it a process is not killed, but throttled so much
/// that its peers consider it dead. In a container, version 1 shows the limits of outer groups only
/// in `memory.stat`.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (mount, files) = match controllers {
            "" => (root.to_owned(), ["memory.max", "memory.high"]),
            list if list.split(',').any(|name| name == "memory") => {
                (root.join("memory"), ["memory.limit_in_bytes", "memory.stat"])
            }
            _ => continue,
        };
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            limits.extend(files.iter().filter_map(|file| limit_in(&mount.join(group).join(file))));
        }
    }
    limits.into_iter().min()
}

/// Returns the limit in a control group's file, or `None` if the file is missing or says `max`.
fn limit_in(file: &Path) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let in_statistics =
        text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    in_statistics.unwrap_or(&text).trim().parse().ok()
}

/// Returns the mode of transparent huge pages; `None` if it cannot be read.
pub fn huge_page_mode() -> Option<String> {
    chosen(&fs::read_to_string(HUGE_PAGES).ok()?)
}

/// Returns the word in brackets from a text like `always [madvise] never`.
fn chosen(text: &str) -> Option<String> {
    Some(text.split_once('[')?.1.split_once(']')?.0.to_owned())
}

/// Returns the highest limit of open files that this process can set; `None` if it is unlimited.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// Returns the MTU of the route to an address; `None` without a route. No packet is sent.
pub fn route_mtu(to: SocketAddr) -> Option<u32> {
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(to).ok()?;
    if to.is_ipv4() { ip_mtu(&socket) } else { ipv6_mtu(&socket) }.ok()
}

/// Returns the states of the host's IPv6 addresses; none if they cannot be read.
pub fn address_states() -> BTreeMap<IpAddr, AddressState> {
    /// The flags of `linux/if_addr.h`. The first that is set counts.
    const FLAGS: [(u32, AddressState); 3] = [
        (0x40, AddressState::Tentative),
        (0x01, AddressState::Temporary),
        (0x20, AddressState::Deprecated),
    ];
    let parse = |line: &str| {
        let mut fields = line.split_whitespace();
        let ip = IpAddr::V6(u128::from_str_radix(fields.next()?, 16).ok()?.into());
        let flags = u32::from_str_radix(fields.nth(3)?, 16).ok()?;
        let state = FLAGS.iter().find(|(flag, _)| flags & flag != 0);
        Some((ip, state.map_or(AddressState::Stable, |(_, state)| *state)))
    };
    let table = fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    table.lines().filter_map(parse).collect()
}

/// Requests a buffer of `bytes` in each direction. The system may grant less.
pub(crate) fn request_buffers(socket: &Socket, bytes: usize) -> io::Result<()> {
    socket.set_recv_buffer_size(bytes)?;
    socket.set_send_buffer_size(bytes)
}

/// Returns the granted size of the receive buffer. Linux reports twice that size, because it counts
/// its own overhead.
pub(crate) fn receive_buffer(socket: &Socket) -> io::Result<usize> {
    Ok(socket.recv_buffer_size()? / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chosen_word_is_that_in_brackets() {
        assert_eq!(chosen("always [madvise] never\n").as_deref(), Some("madvise"));
        assert_eq!(chosen("always"), None);
    }

    #[test]
    fn the_lowest_limit_of_all_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let groups = "0::/a/b\n5:cpu,memory:/c\n6:cpu:/d\nnonsense\n";
        for (file, text, expected) in [
            ("a/b/memory.max", "max\n", None),
            ("d/memory.max", "1\n", None),
            ("a/memory.max", "900\n", Some(900)),
            ("a/b/memory.high", "800\n", Some(800)),
            ("memory.high", "850\n", Some(800)),
            ("memory/c/memory.limit_in_bytes", "700\n", Some(700)),
            ("memory/memory.stat", "cache 5\nhierarchical_memory_limit 600\nrss 4\n", Some(600)),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(group_limit(root.path(), groups), expected, "{file}");
        }
    }
}

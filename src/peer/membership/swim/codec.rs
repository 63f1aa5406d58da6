//! The bytes of a gossip packet, before it is encrypted.
//!
//! Two thirds of the packets of an idle cluster consist of only a header, so the header is kept
//! small. The receiver knows its own identity, so the header names the receiver with only eight
//! bytes: the tag of its node id, and a digest of the identity that the sender knows for it. In the
//! layouts, integers are little-endian and `v` is LEB128. In the flags, 8 and 16 are the values of
//! single bits:
//!
//! ```text
//! identity  flags u8 (phase 3 bits | v6 8 | zone 16), node 16 B, ip 4 or 16 B, port u16,
//!           generation v, revision v, weight u8, [zone u32]
//! member    identity, incarnation v, state u8
//! header    identity of the sender, its incarnation v, receiver tag u32, receiver digest u32,
//!           kind u8, [probe number u8], [identity of a third party]
//! ```

#![cfg_attr(not(test), warn(clippy::indexing_slicing, clippy::arithmetic_side_effects))]

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::{Buf, BufMut};
use chickadee_base::types::{Generation, Identity, NodeId, Phase, Weight};
use foca::{Codec, Header, Member, Message, State};
use smallvec::SmallVec;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::membership::swim::backchannel::{Backchannel, SharedBackchannel};

/// An error in encoding or decoding a packet. Nothing was written to the packet's buffer, or
/// consumed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(super) enum CodecError {
    /// The packet is full; foca sends the rest with the next one.
    #[error("the packet is full")]
    Full,
    /// The bytes end within an item.
    #[error("the packet ends within an item")]
    Short,
    /// A field has an invalid value.
    #[error("a field has an impossible value: {0}")]
    Field(&'static str),
}

/// A buffer for the largest item, a header with a third party on IPv6.
type Scratch = SmallVec<[u8; 128]>;

const PHASE_MASK: u8 = 7;
const V6: u8 = 8;
const ZONE: u8 = 16;

/// The receiver's name in a packet: the tag of its node id, and a digest of its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShortName {
    tag: u32,
    digest: u32,
}

impl ShortName {
    /// Returns the short name of an identity.
    pub(super) fn of(identity: &Identity) -> Self {
        let mut bytes = Scratch::new();
        put_identity(&mut bytes, identity);
        let [a, b, c, d, ..] = xxh3_64(&bytes).to_le_bytes();
        Self { tag: identity.node.tag(), digest: u32::from_le_bytes([a, b, c, d]) }
    }

    /// Returns `own` if `self` is the short name of `own`. Otherwise returns a placeholder: a
    /// different identity of the same node if the tag matches, or that of a different node. The
    /// real identity cannot be recovered from a short name, and foca only compares the result with
    /// its own identity, to decide whether to accept the packet.
    fn resolve(self, own: &Identity, own_name: Self) -> Identity {
        if self == own_name {
            own.clone()
        } else if self.tag == own_name.tag {
            Identity { revision: own.revision.wrapping_add(1), ..own.clone() }
        } else {
            Identity { node: NodeId(!own.node.0), ..own.clone() }
        }
    }
}

/// foca's codec. It reports the packets to the *engine*, the state machine that wraps foca, through
/// the *backchannel*, a record that the codec and the engine share.
#[derive(Debug)]
pub(super) struct PacketCodec {
    back: SharedBackchannel,
}

impl PacketCodec {
    pub(super) const fn new(back: SharedBackchannel) -> Self {
        Self { back }
    }
}

impl Codec<Identity> for PacketCodec {
    type Error = CodecError;

    fn encode_header(
        &mut self,
        header: &Header<Identity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        self.back.with(|back| back.sending(header));
        let mut bytes = Scratch::new();
        put_header(&mut bytes, header);
        put_all(buf, &bytes)
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Identity>, CodecError> {
        let (own, own_name) = self.back.with(|back| back.own());
        let (header, used) = read(buf.chunk(), |bytes| get_header(bytes, &own, own_name))?;
        buf.advance(used);
        self.back.with(|back| back.received(&header));
        Ok(header)
    }

    fn encode_member(
        &mut self,
        member: &Member<Identity>,
        buf: impl BufMut,
    ) -> Result<(), CodecError> {
        self.back.with(Backchannel::changed);
        let mut bytes = Scratch::new();
        put_identity(&mut bytes, member.id());
        put_varint(&mut bytes, u64::from(member.incarnation()));
        let is_doubted =
            member.id().phase != Phase::Leaving && self.back.with(|back| back.doubts_deaths());
        bytes.push(match member.state() {
            State::Alive => 0,
            State::Down if !is_doubted => 2,
            State::Suspect | State::Down => 1,
        });
        put_all(buf, &bytes)
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<Identity>, CodecError> {
        let (member, used) = read(buf.chunk(), |bytes| {
            let identity = get_identity(bytes)?;
            let incarnation = get_u16(bytes)?;
            let state = match get_u8(bytes)? {
                0 => State::Alive,
                1 => State::Suspect,
                2 => State::Down,
                _ => return Err(CodecError::Field("state")),
            };
            Ok(Member::new(identity, incarnation, state))
        })?;
        buf.advance(used);
        Ok(member)
    }
}

/// Encodes a header, for the acknowledgement that the engine passes to foca when a member has
/// answered a probe over QUIC instead of gossip.
pub(super) fn header_bytes(header: &Header<Identity>) -> Vec<u8> {
    let mut bytes = Scratch::new();
    put_header(&mut bytes, header);
    bytes.to_vec()
}

/// Returns the sender of a packet, if that is an announcement.
pub(super) fn announcer(mut packet: &[u8], own: &Identity) -> Option<NodeId> {
    let header = get_header(&mut packet, own, ShortName::of(own)).ok()?;
    matches!(header.message, Message::Announce).then_some(header.src.node)
}

fn put_all(mut buf: impl BufMut, bytes: &[u8]) -> Result<(), CodecError> {
    if buf.remaining_mut() < bytes.len() {
        return Err(CodecError::Full);
    }
    buf.put_slice(bytes);
    Ok(())
}

fn put_varint(out: &mut Scratch, mut value: u64) {
    while value >= 0x80 {
        let [low, ..] = value.to_le_bytes();
        out.push(low | 0x80);
        value >>= 7;
    }
    let [low, ..] = value.to_le_bytes();
    out.push(low);
}

fn put_identity(out: &mut Scratch, identity: &Identity) {
    let phase = match identity.phase {
        Phase::Joining => 0,
        Phase::Returning => 1,
        Phase::Active => 2,
        Phase::Paused => 3,
        Phase::Leaving => 4,
    };
    let v6 = if identity.gossip.is_ipv6() { V6 } else { 0 };
    let zone = if identity.zone == 0 { 0 } else { ZONE };
    out.push(phase | v6 | zone);
    out.extend_from_slice(&identity.node.0.to_le_bytes());
    match identity.gossip.ip() {
        IpAddr::V4(ip) => out.extend_from_slice(&ip.octets()),
        IpAddr::V6(ip) => out.extend_from_slice(&ip.octets()),
    }
    out.extend_from_slice(&identity.gossip.port().to_le_bytes());
    put_varint(out, identity.generation.0);
    put_varint(out, u64::from(identity.revision));
    out.push(identity.weight.get());
    if identity.zone != 0 {
        out.extend_from_slice(&identity.zone.to_le_bytes());
    }
}

fn put_header(out: &mut Scratch, header: &Header<Identity>) {
    put_identity(out, &header.src);
    put_varint(out, u64::from(header.src_incarnation));
    let to = ShortName::of(&header.dst);
    out.extend_from_slice(&to.tag.to_le_bytes());
    out.extend_from_slice(&to.digest.to_le_bytes());
    let (kind, number, third) = match &header.message {
        Message::Ping(number) => (0, Some(*number), None),
        Message::Ack(number) => (1, Some(*number), None),
        Message::PingReq { target, probe_number } => (2, Some(*probe_number), Some(target)),
        Message::IndirectPing { origin, probe_number } => (3, Some(*probe_number), Some(origin)),
        Message::IndirectAck { target, probe_number } => (4, Some(*probe_number), Some(target)),
        Message::ForwardedAck { origin, probe_number } => (5, Some(*probe_number), Some(origin)),
        Message::Announce => (6, None, None),
        Message::Feed => (7, None, None),
        Message::Gossip => (8, None, None),
        Message::Broadcast => (9, None, None),
        Message::TurnUndead => (10, None, None),
    };
    out.push(kind);
    out.extend(number);
    if let Some(identity) = third {
        put_identity(out, identity);
    }
}

/// Runs a reader on the start of `bytes`. Returns its value and the number of bytes consumed.
fn read<T>(
    bytes: &[u8],
    reader: impl FnOnce(&mut &[u8]) -> Result<T, CodecError>,
) -> Result<(T, usize), CodecError> {
    let mut rest = bytes;
    let value = reader(&mut rest)?;
    Ok((value, bytes.len().saturating_sub(rest.len())))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], CodecError> {
    let (head, rest) = bytes.split_first_chunk::<N>().ok_or(CodecError::Short)?;
    *bytes = rest;
    Ok(*head)
}

fn get_u8(bytes: &mut &[u8]) -> Result<u8, CodecError> {
    take::<1>(bytes).map(|[byte]| byte)
}

fn get_varint(bytes: &mut &[u8]) -> Result<u64, CodecError> {
    let mut value = 0_u64;
    for shift in (0..64_u32).step_by(7) {
        let byte = get_u8(bytes)?;
        let part = u64::from(byte & 0x7f);
        if part.leading_zeros() < shift {
            return Err(CodecError::Field("integer"));
        }
        value |= part << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(CodecError::Field("integer"))
}

fn get_u16(bytes: &mut &[u8]) -> Result<u16, CodecError> {
    u16::try_from(get_varint(bytes)?).map_err(|_| CodecError::Field("integer"))
}

fn get_identity(bytes: &mut &[u8]) -> Result<Identity, CodecError> {
    let flags = get_u8(bytes)?;
    if flags & !(PHASE_MASK | V6 | ZONE) != 0 {
        return Err(CodecError::Field("flags"));
    }
    let phase = match flags & PHASE_MASK {
        0 => Phase::Joining,
        1 => Phase::Returning,
        2 => Phase::Active,
        3 => Phase::Paused,
        4 => Phase::Leaving,
        _ => return Err(CodecError::Field("phase")),
    };
    let node = NodeId(u128::from_le_bytes(take(bytes)?));
    let ip = if flags & V6 == 0 {
        IpAddr::V4(Ipv4Addr::from(take::<4>(bytes)?))
    } else {
        IpAddr::V6(Ipv6Addr::from(take::<16>(bytes)?))
    };
    let port = u16::from_le_bytes(take(bytes)?);
    let generation = Generation(get_varint(bytes)?);
    let revision = get_u16(bytes)?;
    let weight = Weight::new(get_u8(bytes)?).ok_or(CodecError::Field("weight"))?;
    let zone = if flags & ZONE == 0 { 0 } else { u32::from_le_bytes(take(bytes)?) };
    Ok(Identity {
        node,
        gossip: SocketAddr::new(ip, port),
        generation,
        revision,
        phase,
        weight,
        zone,
    })
}

fn get_header(
    bytes: &mut &[u8],
    own: &Identity,
    own_name: ShortName,
) -> Result<Header<Identity>, CodecError> {
    let src = get_identity(bytes)?;
    let src_incarnation = get_u16(bytes)?;
    let tag = u32::from_le_bytes(take(bytes)?);
    let digest = u32::from_le_bytes(take(bytes)?);
    let dst = ShortName { tag, digest }.resolve(own, own_name);
    let message = match get_u8(bytes)? {
        0 => Message::Ping(get_u8(bytes)?),
        1 => Message::Ack(get_u8(bytes)?),
        2 => {
            let probe_number = get_u8(bytes)?;
            Message::PingReq { target: get_identity(bytes)?, probe_number }
        }
        3 => {
            let probe_number = get_u8(bytes)?;
            Message::IndirectPing { origin: get_identity(bytes)?, probe_number }
        }
        4 => {
            let probe_number = get_u8(bytes)?;
            Message::IndirectAck { target: get_identity(bytes)?, probe_number }
        }
        5 => {
            let probe_number = get_u8(bytes)?;
            Message::ForwardedAck { origin: get_identity(bytes)?, probe_number }
        }
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        9 => Message::Broadcast,
        10 => Message::TurnUndead,
        _ => return Err(CodecError::Field("kind")),
    };
    Ok(Header { src, src_incarnation, dst, message })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::membership::swim::backchannel::SharedBackchannel;

    fn identity() -> impl Strategy<Value = Identity> {
        let addr = (any::<IpAddr>(), any::<u16>()).prop_map(|(ip, port)| SocketAddr::new(ip, port));
        let phase = prop_oneof![
            Just(Phase::Joining),
            Just(Phase::Returning),
            Just(Phase::Active),
            Just(Phase::Paused),
            Just(Phase::Leaving),
        ];
        let weight = (0..=100_u8).prop_map(|weight| Weight::new(weight).unwrap());
        (any::<u128>(), addr, any::<u64>(), any::<u16>(), phase, weight, any::<u32>()).prop_map(
            |(node, gossip, generation, revision, phase, weight, zone)| Identity {
                node: NodeId(node),
                gossip,
                generation: Generation(generation),
                revision,
                phase,
                weight,
                zone,
            },
        )
    }

    proptest! {
        #[test]
        fn headers_and_members_round_trip(
            own in identity(), src in identity(), third in identity(), incarnation: u16, number: u8,
        ) {
            let mut codec = PacketCodec::new(SharedBackchannel::new(own.clone()));
            let message = Message::PingReq { target: third.clone(), probe_number: number };
            let header = Header { src, src_incarnation: incarnation, dst: own, message };
            let mut bytes = Vec::new();
            codec.encode_header(&header, &mut bytes).unwrap();
            let member = Member::new(third, incarnation, State::Suspect);
            codec.encode_member(&member, &mut bytes).unwrap();
            let mut rest = bytes.as_slice();
            prop_assert_eq!(codec.decode_header(&mut rest).unwrap(), header);
            prop_assert_eq!(codec.decode_member(&mut rest).unwrap(), member);
            prop_assert!(rest.is_empty());
        }

        #[test]
        fn any_bytes_are_read_or_refused(own in identity(), bytes: Vec<u8>) {
            let mut codec = PacketCodec::new(SharedBackchannel::new(own));
            let _either = codec.decode_header(bytes.as_slice());
            let _either = codec.decode_member(bytes.as_slice());
        }

        #[test]
        fn a_packet_for_another_identity_is_not_for_us(own in identity(), other in identity()) {
            prop_assume!(own != other);
            let mut codec = PacketCodec::new(SharedBackchannel::new(own.clone()));
            let header = Header {
                src: other.clone(), src_incarnation: 0, dst: other, message: Message::Gossip,
            };
            let mut bytes = Vec::new();
            codec.encode_header(&header, &mut bytes).unwrap();
            prop_assert_ne!(codec.decode_header(bytes.as_slice()).unwrap().dst, own);
        }
    }
}

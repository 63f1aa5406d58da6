//! The version numbers, value types and opcodes of the RDB format.
//!
//! Redis and Valkey share them up to version 11. Types from 22 on and opcode 243 mean different
//! things in the two. Neither server ever changes the meaning of one of its own numbers, so this
//! module also accepts versions that are newer than it knows, up to `VERSION_MAX`. Such a file
//! fails only if it contains something unknown, such as a new value type.

/// The maximum length of a string in a file, which is also Redis's default limit.
pub const STRING_MAX: usize = 512 * 1024 * 1024;

/// The first version with a checksum at the end of the file.
pub(crate) const VERSION_CHECKSUM: u16 = 5;
/// The first of Valkey's own versions.
pub(crate) const VERSION_VALKEY: u16 = 80;
/// The highest version that is accepted.
pub(crate) const VERSION_MAX: u16 = 99;

/// A string.
pub const TYPE_STRING: u8 = 0;
/// A list, item by item.
pub const TYPE_LIST: u8 = 1;
/// A set, member by member.
pub const TYPE_SET: u8 = 2;
pub(crate) const TYPE_SORTED_TEXT: u8 = 3;
pub(crate) const TYPE_HASH: u8 = 4;
/// A sorted set with binary scores.
pub const TYPE_SORTED: u8 = 5;
pub(crate) const TYPE_MODULE: u8 = 7;
pub(crate) const TYPE_HASH_ZIPMAP: u8 = 9;
pub(crate) const TYPE_LIST_ZIPLIST: u8 = 10;
pub(crate) const TYPE_SET_INTSET: u8 = 11;
pub(crate) const TYPE_SORTED_ZIPLIST: u8 = 12;
pub(crate) const TYPE_HASH_ZIPLIST: u8 = 13;
pub(crate) const TYPE_LIST_ZIPLISTS: u8 = 14;
/// A stream in its first encoding.
pub const TYPE_STREAM: u8 = 15;
pub(crate) const TYPE_HASH_LISTPACK: u8 = 16;
pub(crate) const TYPE_SORTED_LISTPACK: u8 = 17;
pub(crate) const TYPE_LIST_NODES: u8 = 18;
/// A stream that also counts its added and read entries.
pub const TYPE_STREAM_2: u8 = 19;
pub(crate) const TYPE_SET_LISTPACK: u8 = 20;
pub(crate) const TYPE_STREAM_3: u8 = 21;
pub(crate) const TYPE_VALKEY_HASH_EXPIRING: u8 = 22;
/// The release candidates of Redis 7.4 write these two, which lack the hash's earliest expiry.
pub(crate) const TYPE_HASH_EXPIRING_EARLY: u8 = 22;
pub(crate) const TYPE_HASH_LISTPACK_EXPIRING_EARLY: u8 = 23;
/// A hash with expiring fields.
pub const TYPE_HASH_EXPIRING: u8 = 24;
pub(crate) const TYPE_HASH_LISTPACK_EXPIRING: u8 = 25;
pub(crate) const TYPE_STREAM_4: u8 = 26;
pub(crate) const TYPE_STREAM_5: u8 = 27;
pub(crate) const TYPE_ARRAY: u8 = 28;

/// In Redis, the metadata that modules attach to a key. In Valkey, a slot import in progress.
pub const OP_KEY_METADATA: u8 = 243;
pub(crate) const OP_SLOT_SIZES: u8 = 244;
/// The source of a function library.
pub const OP_FUNCTION: u8 = 245;
pub(crate) const OP_MODULE_DATA: u8 = 247;
pub(crate) const OP_IDLE: u8 = 248;
pub(crate) const OP_FREQUENCY: u8 = 249;
pub(crate) const OP_AUX: u8 = 250;
pub(crate) const OP_SIZES: u8 = 251;
/// The expiry of the next key, in milliseconds.
pub const OP_EXPIRY_MILLIS: u8 = 252;
pub(crate) const OP_EXPIRY_SECONDS: u8 = 253;
/// The database of the following keys.
pub const OP_DATABASE: u8 = 254;
/// The end of the file, before its checksum.
pub const OP_END: u8 = 255;

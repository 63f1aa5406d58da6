//! Reads one value of any type, step by step.

use chickadee_base::types::WallMillis;

use super::error::Fault;
use super::format::{self, VERSION_VALKEY};
use super::input::Input;
use super::item::{Item, ModuleName, ValueKind, Visitor};
use super::packed::{Element, Elements, Packing};
use super::stream::StreamReader;

const BAD_SCORE: Fault = Fault::Malformed("score");

/// The position within a value.
///
/// Call [`step`](Self::step) until [`is_finished`](Self::is_finished). A step that returns
/// [`Fault::Truncated`] has not changed the reader, but may have advanced its `Input`. It can be
/// repeated with a longer input that starts at the same position.
#[derive(Debug)]
pub(super) enum ValueReader {
    Parts { layout: Layout, remaining: u64 },
    Stream(Box<StreamReader>),
    Module { is_finished: bool },
}

/// The layout of each part of a value. A *part* is what one step reads: a string, one item of a
/// collection, or one packed string (a listpack, ziplist, zipmap or intset) of many items.
#[derive(Clone, Copy, Debug)]
pub(super) enum Layout {
    String,
    Element,
    Member,
    TextScore,
    BinaryScore,
    Field,
    /// An expiry relative to the earliest expiry in the hash, then a field.
    FieldAfterExpiry {
        least: u64,
    },
    /// A field, then its expiry.
    FieldBeforeExpiry,
    /// A tag, then one element of a list or a listpack of elements.
    ListNode,
    Packed(Packing, Row),
    ArrayElement,
}

/// The meaning of consecutive elements of a packed string.
#[derive(Clone, Copy, Debug)]
pub(super) enum Row {
    Element,
    Member,
    Scored,
    Field,
    ExpiringField,
}

impl ValueReader {
    /// Reads what precedes the parts of a value of the given type.
    pub(super) fn open(
        type_byte: u8,
        version: u16,
        input: &mut Input<'_>,
    ) -> Result<(ValueKind, Self), Fault> {
        let is_valkey = version >= VERSION_VALKEY;
        let (kind, layout) = match type_byte {
            format::TYPE_VALKEY_HASH_EXPIRING if is_valkey => {
                (ValueKind::Hash, Layout::FieldBeforeExpiry)
            }
            format::TYPE_VALKEY_HASH_EXPIRING.. if is_valkey => {
                return Err(Fault::UnknownType(type_byte));
            }
            format::TYPE_STRING => {
                return Ok((
                    ValueKind::String,
                    Self::Parts { layout: Layout::String, remaining: 1 },
                ));
            }
            format::TYPE_MODULE => {
                return Ok((ValueKind::Module(ModuleName(input.length()?)), Self::module()));
            }
            format::TYPE_STREAM
            | format::TYPE_STREAM_2
            | format::TYPE_STREAM_3
            | format::TYPE_STREAM_4
            | format::TYPE_STREAM_5 => {
                let stream = StreamReader::new(type_byte, input.length()?);
                return Ok((ValueKind::Stream, Self::Stream(Box::new(stream))));
            }
            format::TYPE_LIST => (ValueKind::List, Layout::Element),
            format::TYPE_LIST_NODES => (ValueKind::List, Layout::ListNode),
            format::TYPE_LIST_ZIPLISTS => {
                (ValueKind::List, Layout::Packed(Packing::Ziplist, Row::Element))
            }
            format::TYPE_SET => (ValueKind::Set, Layout::Member),
            format::TYPE_SORTED_TEXT => (ValueKind::Sorted, Layout::TextScore),
            format::TYPE_SORTED => (ValueKind::Sorted, Layout::BinaryScore),
            format::TYPE_HASH => (ValueKind::Hash, Layout::Field),
            format::TYPE_HASH_EXPIRING_EARLY => {
                (ValueKind::Hash, Layout::FieldAfterExpiry { least: 1 })
            }
            format::TYPE_HASH_EXPIRING => {
                (ValueKind::Hash, Layout::FieldAfterExpiry { least: input.time()?.0 })
            }
            format::TYPE_ARRAY => (ValueKind::Array, Layout::ArrayElement),
            _ => return Self::open_packed(type_byte, input),
        };
        let remaining = input.length()?;
        // An array may have an insertion cursor.
        if kind == ValueKind::Array && input.length()? != 0 {
            input.length()?;
        }
        Ok((kind, Self::Parts { layout, remaining }))
    }

    /// Opens a value that is a single packed string.
    fn open_packed(type_byte: u8, input: &mut Input<'_>) -> Result<(ValueKind, Self), Fault> {
        let (kind, packing, row) = match type_byte {
            format::TYPE_LIST_ZIPLIST => (ValueKind::List, Packing::Ziplist, Row::Element),
            format::TYPE_SET_INTSET => (ValueKind::Set, Packing::Intset, Row::Member),
            format::TYPE_SET_LISTPACK => (ValueKind::Set, Packing::Listpack, Row::Member),
            format::TYPE_SORTED_ZIPLIST => (ValueKind::Sorted, Packing::Ziplist, Row::Scored),
            format::TYPE_SORTED_LISTPACK => (ValueKind::Sorted, Packing::Listpack, Row::Scored),
            format::TYPE_HASH_ZIPMAP => (ValueKind::Hash, Packing::Zipmap, Row::Field),
            format::TYPE_HASH_ZIPLIST => (ValueKind::Hash, Packing::Ziplist, Row::Field),
            format::TYPE_HASH_LISTPACK => (ValueKind::Hash, Packing::Listpack, Row::Field),
            format::TYPE_HASH_LISTPACK_EXPIRING_EARLY => {
                (ValueKind::Hash, Packing::Listpack, Row::ExpiringField)
            }
            format::TYPE_HASH_LISTPACK_EXPIRING => {
                input.time()?;
                (ValueKind::Hash, Packing::Listpack, Row::ExpiringField)
            }
            _ => return Err(Fault::UnknownType(type_byte)),
        };
        Ok((kind, Self::Parts { layout: Layout::Packed(packing, row), remaining: 1 }))
    }

    /// Returns a reader that skips the data of a module.
    pub(super) fn module() -> Self {
        Self::Module { is_finished: false }
    }

    pub(super) fn is_finished(&self) -> bool {
        match self {
            Self::Parts { remaining, .. } => *remaining == 0,
            Self::Stream(stream) => stream.is_finished(),
            Self::Module { is_finished } => *is_finished,
        }
    }

    pub(super) fn step(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Fault> {
        match self {
            Self::Parts { layout, remaining } => {
                read_part(*layout, input, visit)?;
                *remaining = remaining.saturating_sub(1);
            }
            Self::Stream(stream) => stream.step(input, visit)?,
            Self::Module { is_finished } => *is_finished = !input.skip_module_datum()?,
        }
        Ok(())
    }
}

fn read_part(layout: Layout, input: &mut Input<'_>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
    match layout {
        Layout::String => visit(Item::String(&input.string()?.decode()?)),
        Layout::Element => visit(Item::Element(&input.string()?.decode()?)),
        Layout::Member => visit(Item::Member(&input.string()?.decode()?)),
        Layout::TextScore => {
            let member = input.string()?;
            let score = match input.byte()? {
                253 => return Err(BAD_SCORE),
                254 => f64::INFINITY,
                255 => f64::NEG_INFINITY,
                length => parse_score(input.bytes(length.into())?)?,
            };
            visit(Item::Scored { member: &member.decode()?, score })
        }
        Layout::BinaryScore => {
            let member = input.string()?;
            let score = f64::from_le_bytes(input.array()?);
            if score.is_nan() {
                return Err(BAD_SCORE);
            }
            visit(Item::Scored { member: &member.decode()?, score })
        }
        Layout::Field | Layout::FieldAfterExpiry { .. } | Layout::FieldBeforeExpiry => {
            read_field(layout, input, visit)
        }
        Layout::ListNode => match input.length()? {
            1 => read_part(Layout::Element, input, visit),
            2 => read_part(Layout::Packed(Packing::Listpack, Row::Element), input, visit),
            _ => Err(Fault::Malformed("list node")),
        },
        Layout::Packed(packing, row) => {
            let packed = input.string()?.decode()?;
            read_rows(row, Elements::new(packing, &packed)?, visit)
        }
        Layout::ArrayElement => {
            let _index = input.length()?;
            match input.length()? {
                0 | 3 => input.string().map(drop),
                1 | 2 => input.bytes(8).map(drop),
                _ => Err(Fault::Malformed("array element")),
            }
        }
    }
}

fn read_field(layout: Layout, input: &mut Input<'_>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
    let mut expires_at = None;
    if let Layout::FieldAfterExpiry { least } = layout {
        // Zero means no expiry, so the offsets from the earliest expiry start at one.
        expires_at = input.length()?.checked_sub(1).map(|later| least.saturating_add(later));
    }
    let name = input.string()?;
    let value = input.string()?;
    if let Layout::FieldBeforeExpiry = layout {
        expires_at = u64::try_from(i64::from_le_bytes(input.array()?)).ok();
    }
    let expires_at = expires_at.map(WallMillis);
    visit(Item::Field { name: &name.decode()?, value: &value.decode()?, expires_at })
}

fn read_rows(row: Row, mut elements: Elements<'_>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
    while let Some(first) = elements.next()? {
        let first = first.text();
        match row {
            Row::Element => visit(Item::Element(&first)),
            Row::Member => visit(Item::Member(&first)),
            Row::Scored => {
                let score = match elements.required()? {
                    #[expect(clippy::cast_precision_loss, reason = "it was a double before")]
                    Element::Integer(number) => number as f64,
                    Element::Bytes(text) => parse_score(text)?,
                };
                visit(Item::Scored { member: &first, score })
            }
            Row::Field | Row::ExpiringField => {
                let value = elements.required()?.text();
                let at = if let Row::ExpiringField = row { elements.integer()? } else { 0 };
                let at = u64::try_from(at).map_err(|_| Fault::Malformed("field expiry"))?;
                let expires_at = (at > 0).then_some(WallMillis(at));
                visit(Item::Field { name: &first, value: &value, expires_at })
            }
        }?;
    }
    Ok(())
}

fn parse_score(text: &[u8]) -> Result<f64, Fault> {
    let score = str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    score.filter(|score| !score.is_nan()).ok_or(BAD_SCORE)
}

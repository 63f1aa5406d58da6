//! Deserializes a struct from JSON that another release has produced, and whose fields may differ.
//!
//! A missing field gets a blank value (zero, empty, false), and an unknown value of an enum becomes
//! its first variant. Each such field is returned as a *gap*, except that a missing `Option` is
//! simply `None`. The caller must report the gaps to the user, because the node did not send these
//! values. Subcommands that only display a response use the module `cli::answer` instead, which
//! reads the JSON field by field.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value};

/// Reads a `T` and adds to `gaps` the fields that were missing or had an unknown value.
pub(super) fn read<T: DeserializeOwned>(
    json: &Value,
    gaps: &mut BTreeSet<String>,
) -> Result<T, Error> {
    // Try the strict deserializer first. If it succeeds, there are no gaps, even if it has used the
    // defaults that the struct declares for missing fields.
    T::deserialize(json).or_else(|_| {
        let found = RefCell::default();
        let read = T::deserialize(Lenient { value: Some(json), name: "", gaps: &found })?;
        gaps.append(&mut found.into_inner());
        Ok(read)
    })
}

/// A deserializer for a JSON value that may be missing.
#[derive(Clone, Copy)]
struct Lenient<'a> {
    value: Option<&'a Value>,
    /// The name of the field that holds it.
    name: &'a str,
    gaps: &'a RefCell<BTreeSet<String>>,
}

impl Lenient<'_> {
    fn note_missing(self) {
        self.gaps.borrow_mut().insert(format!("{} is missing", self.name));
    }
}

impl<'a> IntoDeserializer<'a, Error> for Lenient<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Defines methods that pass the given blank value to the visitor if the JSON value is missing.
macro_rules! or_blank {
    ($($($method:ident)+ => $blank:expr;)+) => {$($(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            if self.value.is_some() {
                return self.deserialize_any(visitor);
            }
            self.note_missing();
            Value::from($blank).deserialize_any(visitor)
        }
    )+)+};
}

impl<'a> Deserializer<'a> for Lenient<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let inner = |value| Self { value: Some(value), ..self };
        match self.value {
            Some(Value::Array(items)) => {
                visitor.visit_seq(SeqDeserializer::new(items.iter().map(inner)))
            }
            Some(Value::Object(fields)) => {
                let fields = fields.iter().map(|(name, value)| (name.as_str(), inner(value)));
                visitor.visit_map(MapDeserializer::new(fields))
            }
            Some(value) => value.deserialize_any(visitor),
            None => Err(serde::de::Error::custom(format!("{} is missing", self.name))),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            None | Some(Value::Null) => visitor.visit_none(),
            Some(_) => visitor.visit_some(self),
        }
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let field = |&name: &&'static str| {
            (name, Self { value: self.value.and_then(|object| object.get(name)), name, ..self })
        };
        visitor.visit_map(MapDeserializer::new(fields.iter().map(field)))
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.value {
            Some(Value::String(text)) if !variants.contains(&text.as_str()) => {
                self.gaps.borrow_mut().insert(format!("{} is {text:?}", self.name));
            }
            Some(value) => return value.deserialize_enum(name, variants, visitor),
            None => self.note_missing(),
        }
        visitor.visit_enum(variants.first().copied().unwrap_or_default().into_deserializer())
    }

    or_blank! {
        deserialize_bool => false;
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 => 0;
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 => 0;
        deserialize_f32 deserialize_f64 => 0;
        deserialize_str deserialize_string => "";
        deserialize_seq => Vec::<Value>::new();
        deserialize_map => serde_json::Map::new();
    }

    forward_to_deserialize_any! {
        <W: Visitor<'a>>
        char bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct identifier
        ignored_any
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Phase;
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Row {
        phase: Phase,
        keys: u64,
        zone: Option<String>,
        #[serde(default)]
        notes: Vec<String>,
    }

    #[test]
    fn an_answer_that_fits_has_no_gaps() {
        let mut gaps = BTreeSet::new();
        let row: Row = read(&json!({ "phase": "active", "keys": 1, "new": 2 }), &mut gaps).unwrap();
        assert_eq!((row.phase, row.keys, gaps.len()), (Phase::Active, 1, 0));
    }

    #[test]
    fn missing_fields_and_unknown_values_are_gaps() {
        let json = json!([
            { "phase": "draining", "keys": 7, "zone": "a", "notes": ["x"], "new": 2 },
            { "phase": "paused", "notes": [] },
        ]);
        let mut gaps = BTreeSet::new();
        let rows: Vec<Row> = read(&json, &mut gaps).unwrap();
        assert_eq!((rows[0].keys, rows[0].zone.as_deref()), (7, Some("a")));
        assert_eq!(rows[1].phase, Phase::Paused);
        assert_eq!(Vec::from_iter(gaps), ["keys is missing", "phase is \"draining\""]);
    }

    #[test]
    fn a_value_of_another_type_is_an_error() {
        let json = json!({ "phase": "active", "keys": "many" });
        assert!(read::<Row>(&json, &mut BTreeSet::new()).is_err());
    }
}

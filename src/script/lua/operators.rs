//! The general case of operators: coercion of non-numbers, and metamethods.

use super::error::Error;
use super::heap;
use super::library::MetaEvent;
use super::run::modulo;
use super::table::TableSetError;
use super::text::Text;
use super::value::Value;
use super::vm::{Outcome, Vm};

/// The maximum length of an `__index` or `__newindex` chain.
const HOPS_MAX: usize = 100;

impl Value {
    /// Returns a field of a table without calling a metamethod. Returns `None` if `__index` may
    /// apply: if this value is not a table, or if the table lacks the field and has a metatable.
    pub(super) fn field(&self, key: &Self) -> Option<Self> {
        let Self::Table(table) = self else { return None };
        let value = match key {
            Self::Text(name) => table.get_text(name),
            key => table.get(key),
        };
        (!value.is_nil() || !table.has_metatable()).then_some(value)
    }
}

impl Vm<'_> {
    /// Returns a value's metamethod for `event`, or `nil`.
    pub(super) fn metamethod(&self, value: &Value, event: MetaEvent) -> Value {
        let name = self.library.name_of(event);
        match value {
            Value::Table(table) => {
                table.metatable().map_or(Value::Nil, |metatable| metatable.get_text(name))
            }
            Value::Text(_) => self.library.string_metatable.get_text(name),
            _ => Value::Nil,
        }
    }

    /// Creates a runtime error. It includes the source location, unless a native function is
    /// running.
    pub(super) fn runtime_error(&self, text: &str) -> Error {
        if self.is_native() { text.into() } else { self.error(text) }
    }

    /// Creates the error for an operation that the type of `value` does not support. `operand` is
    /// the position of `value` among the operands of the current instruction, by which the message
    /// finds the name of its variable or field.
    pub(super) fn type_error(&self, action: &str, value: &Value, operand: u8) -> Error {
        let name = match self.calls.frames.last() {
            Some(frame) if !self.is_native() => {
                frame.function.code.name_of(frame.next.wrapping_sub(1), operand)
            }
            _ => String::new(),
        };
        let kind = value.type_name();
        self.runtime_error(&if name.is_empty() {
            format!("attempt to {action} a {kind} value")
        } else {
            format!("attempt to {action}{name} (a {kind} value)")
        })
    }

    /// Returns a field of a value.
    ///
    /// # Errors
    /// The value cannot be indexed, or its metamethod raised an error.
    pub(crate) fn index(&mut self, of: &Value, key: &Value) -> Result<Value, Error> {
        let mut of = of.clone();
        for _ in 0..HOPS_MAX {
            if let Some(value) = of.field(key) {
                return Ok(value);
            }
            let next = self.metamethod(&of, MetaEvent::Index);
            match next {
                Value::Nil if matches!(of, Value::Table(_)) => return Ok(Value::Nil),
                Value::Nil => return Err(self.type_error("index", &of, 0)),
                Value::Function(_) | Value::Native(_) => {
                    return self.call_for_one(&next, &[of, key.clone()]);
                }
                next => of = next,
            }
        }
        Err(self.runtime_error("loop in gettable"))
    }

    /// Sets a field of a value.
    ///
    /// # Errors
    /// The value cannot be indexed or is read-only, the key is invalid, or a metamethod raised an
    /// error.
    pub(crate) fn set_index(&mut self, of: &Value, key: Value, value: Value) -> Outcome {
        let mut of = of.clone();
        for _ in 0..HOPS_MAX {
            let next = match &of {
                Value::Table(table) => {
                    let is_new = table.has_metatable() && table.get(&key).is_nil();
                    let next =
                        if is_new { self.metamethod(&of, MetaEvent::NewIndex) } else { Value::Nil };
                    if next.is_nil() {
                        return table
                            .set(key, value)
                            .map_err(|refused| self.runtime_error(refused.text()));
                    }
                    next
                }
                _ => self.metamethod(&of, MetaEvent::NewIndex),
            };
            match next {
                Value::Nil => return Err(self.type_error("index", &of, 0)),
                Value::Function(_) | Value::Native(_) => {
                    return self.call_for_one(&next, &[of, key, value]).map(drop);
                }
                next => of = next,
            }
        }
        Err(self.runtime_error("loop in settable"))
    }

    /// Applies an arithmetic operator to two values.
    pub(super) fn arithmetic(
        &mut self,
        event: MetaEvent,
        one: &Value,
        other: &Value,
    ) -> Result<Value, Error> {
        if let (Some(one), Some(other)) = (one.to_number(), other.to_number()) {
            return Ok(Value::Number(match event {
                MetaEvent::Add => one + other,
                MetaEvent::Subtract => one - other,
                MetaEvent::Multiply => one * other,
                MetaEvent::Divide => one / other,
                MetaEvent::Modulo => modulo(one, other),
                _ => one.powf(other),
            }));
        }
        let operator = self.binary_metamethod(event, one, other);
        if operator.is_nil() {
            let (wrong, operand) = if one.to_number().is_none() { (one, 0) } else { (other, 1) };
            return Err(self.type_error("perform arithmetic on", wrong, operand));
        }
        self.call_for_one(&operator, &[one.clone(), other.clone()])
    }

    fn binary_metamethod(&self, event: MetaEvent, one: &Value, other: &Value) -> Value {
        let first = self.metamethod(one, event);
        if first.is_nil() { self.metamethod(other, event) } else { first }
    }

    pub(super) fn minus(&mut self, value: &Value) -> Result<Value, Error> {
        if let Some(number) = value.to_number() {
            return Ok(Value::Number(-number));
        }
        let operator = self.metamethod(value, MetaEvent::Minus);
        if operator.is_nil() {
            return Err(self.type_error("perform arithmetic on", value, 0));
        }
        self.call_for_one(&operator, &[value.clone(), value.clone()])
    }

    pub(super) fn length(&mut self, value: &Value) -> Result<Value, Error> {
        match value {
            Value::Table(table) => Ok(table.len().into()),
            Value::Text(text) => Ok(text.len().into()),
            _ => Err(self.type_error("get length of", value, 0)),
        }
    }

    /// Concatenates `count` consecutive stack values, starting at `first`.
    pub(super) fn concat(&mut self, first: usize, count: usize) -> Result<Value, Error> {
        let values = self.calls.stack.get(first..first + count).unwrap_or_default();
        let texts: Option<Vec<Text>> = values.iter().map(Value::to_text).collect();
        if let Some(texts) = texts {
            self.reserve(texts.iter().map(|text| text.len()).sum())?;
            let texts: Vec<&[u8]> = texts.iter().map(|text| &**text).collect();
            return Ok(Value::from(texts.concat()));
        }
        // Concatenates in pairs from right to left, so that metamethods apply.
        let mut joined = self.at(first + count - 1).clone();
        for number in (0..count - 1).rev() {
            let one = self.at(first + number).clone();
            joined = match (one.to_text(), joined.to_text()) {
                (Some(one), Some(other)) => {
                    self.reserve(one.len() + other.len())?;
                    Value::from([&*one, &*other].concat())
                }
                (text, _) => {
                    let operator = self.binary_metamethod(MetaEvent::Concat, &one, &joined);
                    if operator.is_nil() {
                        let place = if text.is_none() { number } else { number + 1 };
                        let wrong = if text.is_none() { &one } else { &joined };
                        let operand = u8::try_from(place).unwrap_or(u8::MAX);
                        return Err(self.type_error("concatenate", wrong, operand));
                    }
                    self.call_for_one(&operator, &[one, joined])?
                }
            };
        }
        Ok(joined)
    }

    /// Returns whether two values are equal. Two distinct tables are compared with `__eq` if both
    /// have the same such metamethod.
    pub(super) fn equals(&mut self, one: &Value, other: &Value) -> Result<bool, Error> {
        if one.raw_equals(other) {
            return Ok(true);
        }
        if !matches!((one, other), (Value::Table(_), Value::Table(_))) {
            return Ok(false);
        }
        self.call_comparison(MetaEvent::Equal, one, other).map(|answer| answer.unwrap_or(false))
    }

    /// Calls the comparison metamethod if both values have the same one.
    fn call_comparison(
        &mut self,
        event: MetaEvent,
        one: &Value,
        other: &Value,
    ) -> Result<Option<bool>, Error> {
        let operator = self.metamethod(one, event);
        if operator.is_nil() || !operator.raw_equals(&self.metamethod(other, event)) {
            return Ok(None);
        }
        let answer = self.call_for_one(&operator, &[one.clone(), other.clone()])?;
        Ok(Some(answer.is_true()))
    }

    /// Returns whether one value is less than another.
    ///
    /// # Errors
    /// The values cannot be compared.
    pub(crate) fn is_less(&mut self, one: &Value, other: &Value) -> Result<bool, Error> {
        match (one, other) {
            (Value::Number(one), Value::Number(other)) => Ok(one < other),
            (Value::Text(one), Value::Text(other)) => Ok(**one < **other),
            _ => match self.call_comparison(MetaEvent::Less, one, other)? {
                Some(answer) => Ok(answer),
                None => Err(self.incomparable(one, other)),
            },
        }
    }

    pub(super) fn is_less_or_equal(&mut self, one: &Value, other: &Value) -> Result<bool, Error> {
        match (one, other) {
            (Value::Number(one), Value::Number(other)) => Ok(one <= other),
            (Value::Text(one), Value::Text(other)) => Ok(**one <= **other),
            _ => match self.call_comparison(MetaEvent::LessEqual, one, other)? {
                Some(answer) => Ok(answer),
                None => match self.call_comparison(MetaEvent::Less, other, one)? {
                    Some(answer) => Ok(!answer),
                    None => Err(self.incomparable(one, other)),
                },
            },
        }
    }

    fn incomparable(&self, one: &Value, other: &Value) -> Error {
        let one = one.type_name();
        let other = other.type_name();
        self.runtime_error(&if one == other {
            format!("attempt to compare two {one} values")
        } else {
            format!("attempt to compare {one} with {other}")
        })
    }

    /// Converts a value to a string, as `tostring` does.
    ///
    /// # Errors
    /// The `__tostring` metamethod raised an error, or returned no string.
    pub(crate) fn text_of(&mut self, value: &Value) -> Result<Text, Error> {
        let writer = self.metamethod(value, MetaEvent::Text);
        if !writer.is_nil() {
            let text = self.call_for_one(&writer, std::slice::from_ref(value))?;
            return text
                .to_text()
                .ok_or_else(|| self.error("'tostring' must return a string to 'print'"));
        }
        Ok(match value {
            Value::Nil => "nil".into(),
            Value::Boolean(is) => if *is { "true" } else { "false" }.into(),
            Value::Null => "userdata: NULL".into(),
            _ => value.to_text().unwrap_or_else(|| {
                // A hash that looks like an address. Real addresses must not leak to scripts.
                let number = heap::hash_number(value.address().unwrap_or_default() as u64) >> 16;
                format!("{}: {number:#x}", value.type_name()).into()
            }),
        })
    }
}

impl TableSetError {
    /// Returns Lua's message for this error.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::NilKey => "table index is nil",
            Self::NanKey => "table index is NaN",
            Self::ReadOnly => "Attempt to modify a readonly table",
        }
    }
}

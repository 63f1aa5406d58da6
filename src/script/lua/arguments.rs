//! What functions of this program ask of their arguments. Errors have the texts of Lua 5.1.

use std::rc::Rc;

use super::error::Error;
use super::table::Table;
use super::text::Text;
use super::value::Value;
use super::vm::{Arguments, Vm};

impl Vm<'_> {
    /// The error of an argument, which is counted from 0.
    pub(crate) fn bad_argument(&self, number: usize, why: &str) -> Error {
        let called = self.calls.frames.last().filter(|_| self.is_direct());
        let called =
            called.and_then(|frame| frame.function.code.called(frame.next.wrapping_sub(1)));
        let is_method = called.is_some_and(|called| called.kind == "method");
        let name = called.map_or(&b"?"[..], |called| &called.text);
        let name = String::from_utf8_lossy(name);
        let text = match (is_method, number) {
            (true, 0) => format!("calling '{name}' on bad self ({why})"),
            (true, number) => format!("bad argument #{number} to '{name}' ({why})"),
            (false, number) => format!("bad argument #{} to '{name}' ({why})", number + 1),
        };
        self.error(&text)
    }

    /// The error of an argument of another type.
    pub(crate) fn wrong_type(
        &self,
        arguments: Arguments<'_>,
        number: usize,
        wanted: &str,
    ) -> Error {
        let value = self.argument(arguments, number);
        let kind = if number < arguments.count { value.kind() } else { "no value" };
        self.bad_argument(number, &format!("{wanted} expected, got {kind}"))
    }

    /// An argument that must be there.
    ///
    /// # Errors
    /// It is not.
    pub(crate) fn any(&self, arguments: Arguments<'_>, number: usize) -> Result<Value, Error> {
        if number >= arguments.count {
            return Err(self.bad_argument(number, "value expected"));
        }
        Ok(self.argument(arguments, number))
    }

    /// A number, or a text that says one.
    ///
    /// # Errors
    /// It is neither.
    pub(crate) fn number(&self, arguments: Arguments<'_>, number: usize) -> Result<f64, Error> {
        let value = self.argument(arguments, number).to_number();
        value.ok_or_else(|| self.wrong_type(arguments, number, "number"))
    }

    /// A number without its fraction.
    ///
    /// # Errors
    /// It is no number.
    #[expect(clippy::cast_possible_truncation, reason = "it is cut off")]
    pub(crate) fn integer(&self, arguments: Arguments<'_>, number: usize) -> Result<i64, Error> {
        self.number(arguments, number).map(|number| number as i64)
    }

    /// The same, or something else where there is none.
    ///
    /// # Errors
    /// It is there, and no number.
    pub(crate) fn integer_or(
        &self,
        arguments: Arguments<'_>,
        number: usize,
        otherwise: i64,
    ) -> Result<i64, Error> {
        if self.argument(arguments, number).is_nil() {
            return Ok(otherwise);
        }
        self.integer(arguments, number)
    }

    /// A text, or a number as text.
    ///
    /// # Errors
    /// It is neither.
    pub(crate) fn text(&self, arguments: Arguments<'_>, number: usize) -> Result<Text, Error> {
        let value = self.argument(arguments, number).to_text();
        value.ok_or_else(|| self.wrong_type(arguments, number, "string"))
    }

    /// A table.
    ///
    /// # Errors
    /// It is none.
    pub(crate) fn table_at(
        &self,
        arguments: Arguments<'_>,
        number: usize,
    ) -> Result<Rc<Table>, Error> {
        match self.argument(arguments, number) {
            Value::Table(table) => Ok(table),
            _ => Err(self.wrong_type(arguments, number, "table")),
        }
    }

    /// A function.
    ///
    /// # Errors
    /// It is none.
    pub(crate) fn function_at(
        &self,
        arguments: Arguments<'_>,
        number: usize,
    ) -> Result<Value, Error> {
        match self.argument(arguments, number) {
            function @ (Value::Function(_) | Value::Native(_)) => Ok(function),
            _ => Err(self.wrong_type(arguments, number, "function")),
        }
    }
}

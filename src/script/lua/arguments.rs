//! Argument checks for native functions. Error messages match Lua 5.1.

use std::rc::Rc;

use super::error::Error;
use super::table::Table;
use super::text::Text;
use super::value::Value;
use super::vm::{Arguments, Vm};

impl Vm<'_> {
    /// Creates the error for an invalid argument. `number` counts from 0.
    pub(crate) fn bad_argument(&self, number: usize, why: &str) -> Error {
        let called = self.calls.frames.last().filter(|_| self.is_direct());
        let called =
            called.and_then(|frame| frame.function.code.callee_name(frame.next.wrapping_sub(1)));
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

    /// Creates the error for an argument of the wrong type.
    pub(crate) fn wrong_type(
        &self,
        arguments: Arguments<'_>,
        number: usize,
        wanted: &str,
    ) -> Error {
        let value = self.argument(arguments, number);
        let kind = if number < arguments.count { value.type_name() } else { "no value" };
        self.bad_argument(number, &format!("{wanted} expected, got {kind}"))
    }

    /// Returns a required argument of any type.
    ///
    /// # Errors
    /// The argument is missing.
    pub(crate) fn any(&self, arguments: Arguments<'_>, number: usize) -> Result<Value, Error> {
        if number >= arguments.count {
            return Err(self.bad_argument(number, "value expected"));
        }
        Ok(self.argument(arguments, number))
    }

    /// Returns an argument as a number. A numeric string is converted.
    ///
    /// # Errors
    /// The argument is neither a number nor a numeric string.
    pub(crate) fn number(&self, arguments: Arguments<'_>, number: usize) -> Result<f64, Error> {
        let value = self.argument(arguments, number).to_number();
        value.ok_or_else(|| self.wrong_type(arguments, number, "number"))
    }

    /// Returns a numeric argument, truncated to an integer.
    ///
    /// # Errors
    /// The argument is not numeric.
    #[expect(clippy::cast_possible_truncation, reason = "the truncation is intended")]
    pub(crate) fn integer(&self, arguments: Arguments<'_>, number: usize) -> Result<i64, Error> {
        self.number(arguments, number).map(|number| number as i64)
    }

    /// Returns a numeric argument, truncated to an unsigned integer. A negative number is in two's
    /// complement.
    ///
    /// # Errors
    /// The argument is not numeric.
    #[expect(clippy::cast_possible_truncation, reason = "the truncation is intended")]
    #[expect(clippy::cast_sign_loss, reason = "the sign is checked")]
    pub(crate) fn unsigned(&self, arguments: Arguments<'_>, number: usize) -> Result<u64, Error> {
        let value = self.number(arguments, number)?;
        Ok(if value < 0.0 { (value as i64).cast_unsigned() } else { value as u64 })
    }

    /// Returns an optional integer argument, or `otherwise` if it is missing or `nil`.
    ///
    /// # Errors
    /// The argument is present but not numeric.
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

    /// Returns an argument as a string. A number is converted.
    ///
    /// # Errors
    /// The argument is neither a string nor a number.
    pub(crate) fn text(&self, arguments: Arguments<'_>, number: usize) -> Result<Text, Error> {
        let value = self.argument(arguments, number).to_text();
        value.ok_or_else(|| self.wrong_type(arguments, number, "string"))
    }

    /// Returns a table argument.
    ///
    /// # Errors
    /// The argument is not a table.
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

    /// Returns a function argument.
    ///
    /// # Errors
    /// The argument is not a function.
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

//! The settings of a `cjson` instance, and the functions that read and change them.
//!
//! The functions of an instance share a table of numbers as their upvalue. A setting that is
//! missing from the table has its default. The settings of the global instance last only until the
//! script ends, so that one client's script never affects another's.

use crate::lua::{Arguments, Error, Outcome, Table, Value, Vm};

/// The largest value of a numeric setting.
const SETTING_MAX: usize = 0x7fff_ffff;

/// A setting. Its number is its index in the table.
#[derive(Clone, Copy)]
pub(super) enum Setting {
    /// Whether an excessively sparse array is encoded as an object.
    SparseConvert = 1,
    /// The maximum ratio of an array's length to its number of values; 0 for no limit.
    SparseRatio,
    /// The length up to which an array is exempt from the ratio.
    SparseSafe,
    EncodeDepth,
    DecodeDepth,
    /// The significant digits of an encoded number.
    Precision,
    /// Has no effect.
    KeepBuffer,
    /// How infinity and NaN are encoded: 0 raises an error, 1 writes them as numbers (which is not
    /// valid JSON), and 2 writes `null`.
    EncodeInvalid,
    /// Whether infinity, NaN and hexadecimal numbers are decoded.
    DecodeInvalid,
}

const DEFAULTS: [usize; 9] = [0, 2, 10, 1_000, 1_000, 14, 1, 0, 1];

/// The values of all settings.
#[derive(Clone, Copy)]
pub(super) struct Settings([usize; DEFAULTS.len()]);

impl Settings {
    /// Reads the settings of the instance to which the called function belongs.
    pub(super) fn of(arguments: Arguments<'_>) -> Self {
        let mut values = DEFAULTS;
        if let Some(Value::Table(table)) = arguments.native.upvalues.borrow().first()
            && !table.is_empty()
        {
            for (index, value) in (1..).zip(&mut values) {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "stored from a usize"
                )]
                if let Value::Number(number) = table.get_at(index) {
                    *value = number as usize;
                }
            }
        }
        Self(values)
    }

    pub(super) fn get(&self, setting: Setting) -> usize {
        self.0.get(setting as usize - 1).copied().unwrap_or_default()
    }
}

/// Restores the defaults.
pub(super) fn reset(table: &Table) {
    if table.is_empty() {
        return;
    }
    for index in 1..=DEFAULTS.len() {
        let _table_is_writable = table.set(Value::from(index), Value::Nil);
    }
}

/// The values that a setting takes.
#[derive(Clone, Copy)]
enum Domain {
    /// One of these words, stored as its index, or a boolean, stored as 0 or 1.
    Words(&'static [&'static str]),
    Integers {
        min: usize,
        max: usize,
    },
}

const SWITCH: Domain = Domain::Words(&["off", "on"]);
const DEPTH: Domain = Domain::Integers { min: 1, max: SETTING_MAX };

/// Changes each setting whose argument is not `nil`, and returns the values of all of them.
fn access(vm: &mut Vm<'_>, arguments: Arguments<'_>, settings: &[(Setting, Domain)]) -> Outcome {
    if arguments.count > settings.len() {
        return Err(vm.bad_argument(settings.len(), "found too many arguments"));
    }
    for (number, (setting, domain)) in settings.iter().copied().enumerate() {
        if !vm.argument(arguments, number).is_nil() {
            let value = parse(vm, arguments, number, domain)?;
            if let Some(Value::Table(table)) = arguments.native.upvalues.borrow().first() {
                let _table_is_writable = table.set(Value::from(setting as usize), value.into());
            }
        }
        match (domain, Settings::of(arguments).get(setting)) {
            (Domain::Words(_), value @ (0 | 1)) => vm.push_result(value == 1),
            (Domain::Words(words), value) => vm.push_result(*words.get(value).unwrap_or(&"")),
            (Domain::Integers { .. }, value) => vm.push_result(value),
        }
    }
    Ok(())
}

fn parse(
    vm: &Vm<'_>,
    arguments: Arguments<'_>,
    number: usize,
    domain: Domain,
) -> Result<usize, Error> {
    match (domain, vm.argument(arguments, number)) {
        (Domain::Words(_), Value::Boolean(is_on)) => Ok(usize::from(is_on)),
        (Domain::Words(words), _) => {
            let text = vm.text(arguments, number)?;
            let text = String::from_utf8_lossy(&text);
            let position = words.iter().position(|word| *word == text);
            position.ok_or_else(|| vm.bad_argument(number, &format!("invalid option '{text}'")))
        }
        (Domain::Integers { min, max }, _) => {
            let value = usize::try_from(vm.integer(arguments, number)?).ok();
            value.filter(|value| (min..=max).contains(value)).ok_or_else(|| {
                // Like lua-cjson, the error names the first argument, regardless of which argument
                // is wrong.
                vm.bad_argument(0, &format!("expected integer between {min} and {max}"))
            })
        }
    }
}

pub(super) fn encode_sparse_array(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let any = Domain::Integers { min: 0, max: SETTING_MAX };
    let settings =
        [(Setting::SparseConvert, SWITCH), (Setting::SparseRatio, any), (Setting::SparseSafe, any)];
    access(vm, arguments, &settings)
}

pub(super) fn encode_max_depth(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    access(vm, arguments, &[(Setting::EncodeDepth, DEPTH)])
}

pub(super) fn decode_max_depth(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    access(vm, arguments, &[(Setting::DecodeDepth, DEPTH)])
}

pub(super) fn encode_number_precision(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    access(vm, arguments, &[(Setting::Precision, Domain::Integers { min: 1, max: 14 })])
}

pub(super) fn encode_keep_buffer(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    access(vm, arguments, &[(Setting::KeepBuffer, SWITCH)])
}

pub(super) fn encode_invalid_numbers(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    access(vm, arguments, &[(Setting::EncodeInvalid, Domain::Words(&["off", "on", "null"]))])
}

pub(super) fn decode_invalid_numbers(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    access(vm, arguments, &[(Setting::DecodeInvalid, SWITCH)])
}

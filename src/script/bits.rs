//! The `bit` library: bitwise operations as in `LuaJIT`.

use crate::lua::{Arguments, Error, Library, Outcome, Vm};

/// The bias 2^52 + 2^51. Adding it rounds a number to an integer, and leaves that integer in the
/// lowest bits of the float.
const ROUNDING_BIAS: f64 = 6_755_399_441_055_744.0;

/// Registers the library.
pub(super) fn add(library: &Library) {
    library.add(
        "bit",
        &[
            ("arshift", |vm, it| {
                shift(vm, it, |bits, by| (bits.cast_signed() >> by).cast_unsigned())
            }),
            ("band", |vm, it| combine(vm, it, |one, other| one & other)),
            ("bnot", |vm, it| change(vm, it, |bits| !bits)),
            ("bor", |vm, it| combine(vm, it, |one, other| one | other)),
            ("bswap", |vm, it| change(vm, it, u32::swap_bytes)),
            ("bxor", |vm, it| combine(vm, it, |one, other| one ^ other)),
            ("lshift", |vm, it| shift(vm, it, |bits, by| bits << by)),
            ("rol", |vm, it| shift(vm, it, u32::rotate_left)),
            ("ror", |vm, it| shift(vm, it, u32::rotate_right)),
            ("rshift", |vm, it| shift(vm, it, |bits, by| bits >> by)),
            ("tobit", |vm, it| change(vm, it, |bits| bits)),
            ("tohex", to_hex),
        ],
    );
}

/// Rounds an argument to an integer and returns its lowest 32 bits.
fn bits(vm: &Vm<'_>, arguments: Arguments<'_>, number: usize) -> Result<u32, Error> {
    let moved = vm.number(arguments, number)? + ROUNDING_BIAS;
    #[expect(clippy::cast_possible_truncation, reason = "the truncation is intended")]
    Ok(moved.to_bits() as u32)
}

fn push_bits(vm: &mut Vm<'_>, bits: u32) {
    vm.push_result(f64::from(bits.cast_signed()));
}

fn change(vm: &mut Vm<'_>, arguments: Arguments<'_>, change: fn(u32) -> u32) -> Outcome {
    let bits = bits(vm, arguments, 0)?;
    push_bits(vm, change(bits));
    Ok(())
}

fn combine(vm: &mut Vm<'_>, arguments: Arguments<'_>, combine: fn(u32, u32) -> u32) -> Outcome {
    let mut all = bits(vm, arguments, 0)?;
    for number in 1..arguments.count {
        all = combine(all, bits(vm, arguments, number)?);
    }
    push_bits(vm, all);
    Ok(())
}

fn shift(vm: &mut Vm<'_>, arguments: Arguments<'_>, shift: fn(u32, u32) -> u32) -> Outcome {
    let value = bits(vm, arguments, 0)?;
    let by = bits(vm, arguments, 1)?;
    push_bits(vm, shift(value, by & 31));
    Ok(())
}

fn to_hex(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = bits(vm, arguments, 0)?;
    let digits = vm.integer_or(arguments, 1, 8)?;
    let text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    let count = usize::try_from(digits.unsigned_abs()).unwrap_or(8).min(8);
    vm.push_result(text.get(8 - count..).unwrap_or_default());
    Ok(())
}

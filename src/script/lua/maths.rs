//! The `math` library.

use std::f64::consts::PI;
use std::rc::Rc;

use super::library::Library;
use super::value::{Native, NativeFn, Value};
use super::vm::{Arguments, Outcome, Vm};

/// The constants of POSIX's `lrand48`, which Redis uses. A script that seeds it, for example to put
/// users into groups, therefore gets the same numbers here.
const MULTIPLIER: u64 = 0x0005_deec_e66d;
const INCREMENT: u64 = 0xb;
const STATE_MASK: u64 = (1 << 48) - 1;
/// The bits of the state below a seed.
const SEED_PADDING: u64 = 0x330e;

macro_rules! of_one {
    ($(($name:literal, $function:expr)),+) => {
        [$(($name, {
            fn run(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
                let function: fn(f64) -> f64 = $function;
                let number = vm.number(arguments, 0)?;
                vm.push_result(function(number));
                Ok(())
            }
            run as NativeFn
        })),+]
    };
}

/// Registers the library, and returns the function `math.random`.
pub(super) fn add(library: &Library) -> Rc<Native> {
    let functions = of_one![
        ("abs", f64::abs),
        ("acos", f64::acos),
        ("asin", f64::asin),
        ("atan", f64::atan),
        ("ceil", f64::ceil),
        ("cos", f64::cos),
        ("cosh", f64::cosh),
        ("deg", |it| it / (PI / 180.0)),
        ("exp", f64::exp),
        ("floor", f64::floor),
        ("log", f64::ln),
        ("log10", f64::log10),
        ("rad", |it| it * (PI / 180.0)),
        ("sin", f64::sin),
        ("sinh", f64::sinh),
        ("sqrt", f64::sqrt),
        ("tan", f64::tan),
        ("tanh", f64::tanh)
    ];
    let table = library.add("math", &functions);
    let others: [(&'static str, NativeFn); 9] = [
        ("atan2", atan2),
        ("fmod", remainder),
        ("mod", remainder),
        ("frexp", frexp),
        ("ldexp", ldexp),
        ("max", max),
        ("min", min),
        ("modf", modf),
        ("pow", pow),
    ];
    for (name, run) in others {
        table.define(name, Value::Native(Native::new(name, run)));
    }
    let generator = Native::with_upvalues("random", random, vec![Value::Number(0.0)]);
    let state = Value::Native(Rc::clone(&generator));
    table.define("random", state.clone());
    table.define(
        "randomseed",
        Value::Native(Native::with_upvalues("randomseed", seed, vec![state])),
    );
    table.define("pi", PI);
    table.define("huge", f64::INFINITY);
    generator
}

fn of_two(vm: &mut Vm<'_>, arguments: Arguments<'_>, run: fn(f64, f64) -> f64) -> Outcome {
    let one = vm.number(arguments, 0)?;
    let other = vm.number(arguments, 1)?;
    vm.push_result(run(one, other));
    Ok(())
}

fn atan2(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    of_two(vm, arguments, f64::atan2)
}

fn pow(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    of_two(vm, arguments, f64::powf)
}

fn remainder(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    of_two(vm, arguments, |one, other| one % other)
}

fn frexp(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let number = vm.number(arguments, 0)?;
    let mut part = number;
    let mut exponent = 0.0;
    if number != 0.0 && number.is_finite() {
        while part.abs() >= 1.0 {
            part /= 2.0;
            exponent += 1.0;
        }
        while part.abs() < 0.5 {
            part *= 2.0;
            exponent -= 1.0;
        }
    }
    vm.push_result(part);
    vm.push_result(exponent);
    Ok(())
}

fn ldexp(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let number = vm.number(arguments, 0)?;
    let exponent = vm.integer(arguments, 1)?;
    vm.push_result(super::number::scaled(number, exponent));
    Ok(())
}

fn extreme(vm: &mut Vm<'_>, arguments: Arguments<'_>, is_better: fn(f64, f64) -> bool) -> Outcome {
    let mut best = vm.number(arguments, 0)?;
    for number in 1..arguments.count {
        let other = vm.number(arguments, number)?;
        if is_better(other, best) {
            best = other;
        }
    }
    vm.push_result(best);
    Ok(())
}

fn max(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    extreme(vm, arguments, |one, other| one > other)
}

fn min(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    extreme(vm, arguments, |one, other| one < other)
}

fn modf(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let number = vm.number(arguments, 0)?;
    vm.push_result(number.trunc());
    vm.push_result(if number.is_infinite() { 0.0 } else { number.fract() });
    Ok(())
}

/// Sets the state of `math.random`.
pub(super) fn seed_random(generator: &Native, seed: u64) {
    if let Some(state) = generator.upvalues.borrow_mut().first_mut() {
        *state = Value::Number(f64::from_bits(seed & STATE_MASK));
    }
}

/// Returns the next random number in `[0, 1)`. The state is the generator's only upvalue.
fn draw(generator: &Native) -> f64 {
    let mut kept = generator.upvalues.borrow_mut();
    let Some(Value::Number(state)) = kept.first_mut() else { return 0.0 };
    let next = state.to_bits().wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & STATE_MASK;
    *state = f64::from_bits(next);
    let drawn = i32::try_from(next >> 17).expect("31 bits remain");
    f64::from(drawn % i32::MAX) / f64::from(i32::MAX)
}

fn random(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let drawn = draw(arguments.native);
    let (from, to) = match arguments.count {
        0 => {
            vm.push_result(drawn);
            return Ok(());
        }
        1 => (1.0, vm.number(arguments, 0)?.trunc()),
        2 => (vm.number(arguments, 0)?.trunc(), vm.number(arguments, 1)?.trunc()),
        _ => return Err(vm.error("wrong number of arguments")),
    };
    if from > to {
        let number = usize::from(arguments.count > 1);
        return Err(vm.bad_argument(number, "interval is empty"));
    }
    vm.push_result((drawn * (to - from + 1.0)).floor() + from);
    Ok(())
}

fn seed(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let number = vm.number(arguments, 0)?;
    // As in C, only the low 32 bits count, and they are 0 for a number beyond 64 bits.
    #[expect(clippy::cast_possible_truncation, reason = "the fraction is dropped on purpose")]
    let whole = if number.abs() < 2_f64.powi(63) { number as i64 } else { 0 };
    if let Some(Value::Native(generator)) = arguments.native.upvalues.borrow().first() {
        seed_random(generator, (whole.cast_unsigned() << 16) | SEED_PADDING);
    }
    Ok(())
}

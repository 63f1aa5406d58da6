//! The `table` library.

use super::error::Error;
use super::heap;
use super::library::Library;
use super::table::Table;
use super::value::Value;
use super::vm::{Arguments, Outcome, Vm};

/// Registers the library.
pub(super) fn add(library: &Library) {
    library.add(
        "table",
        &[
            ("concat", concat),
            ("foreach", for_each),
            ("foreachi", for_each_index),
            ("getn", length),
            ("insert", insert),
            ("maxn", greatest),
            ("remove", remove),
            ("setn", set_length),
            ("sort", sort),
        ],
    );
}

fn concat(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let separator = match vm.argument(arguments, 1) {
        Value::Nil => "".into(),
        _ => vm.text(arguments, 1)?,
    };
    let length = i64::try_from(table.len()).unwrap_or(i64::MAX);
    let from = vm.integer_or(arguments, 2, 1)?;
    let to = vm.integer_or(arguments, 3, length)?;
    let mut joined = Vec::new();
    for index in from..=to {
        let value = super::base::value_at(&table, index);
        let Some(text) = value.to_text() else {
            let kind = value.type_name();
            let text = format!("invalid value ({kind}) at index {index} in table for 'concat'");
            return Err(vm.error(&text));
        };
        if joined.len() + text.len() + separator.len() > joined.capacity() {
            vm.reserve(2 * (joined.len() + text.len() + separator.len()))?;
        }
        vm.charge(1)?;
        joined.extend_from_slice(&text);
        if index != to {
            joined.extend_from_slice(&separator);
        }
    }
    vm.push_result(joined);
    Ok(())
}

fn for_each(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let function = vm.function_at(arguments, 1)?;
    vm.charge_gaps(&table)?;
    let mut key = Value::Nil;
    while let Some((next, value)) = table.next(&key).filter(|(next, _)| !next.is_nil()) {
        let answer = vm.call_for_one(&function, &[next.clone(), value])?;
        if !answer.is_nil() {
            vm.push_result(answer);
            break;
        }
        key = next;
    }
    Ok(())
}

fn for_each_index(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let function = vm.function_at(arguments, 1)?;
    for index in 1..=table.len() {
        let answer = vm.call_for_one(&function, &[Value::from(index), table.get_at(index)])?;
        if !answer.is_nil() {
            vm.push_result(answer);
            break;
        }
    }
    Ok(())
}

fn length(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let length = vm.table_at(arguments, 0)?.len();
    vm.push_result(length);
    Ok(())
}

fn set_length(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    vm.table_at(arguments, 0)?;
    Err(vm.error("'setn' is obsolete"))
}

fn greatest(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let mut greatest = 0.0;
    vm.charge_gaps(&table)?;
    let mut key = Value::Nil;
    while let Some((next, _)) = table.next(&key).filter(|(next, _)| !next.is_nil()) {
        if let Value::Number(number) = next {
            greatest = f64::max(greatest, number);
        }
        vm.charge(1)?;
        key = next;
    }
    vm.push_result(greatest);
    Ok(())
}

fn set(vm: &Vm<'_>, table: &Table, index: i64, value: Value) -> Outcome {
    #[expect(clippy::cast_precision_loss, reason = "table keys are floats")]
    let key = Value::Number(index as f64);
    table.set(key, value).map_err(|refused| vm.runtime_error(refused.text()))
}

fn insert(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let end = i64::try_from(table.len()).unwrap_or(i64::MAX).saturating_add(1);
    match arguments.count {
        2 => {
            let value = vm.argument(arguments, 1);
            set(vm, &table, end, value)
        }
        3 => {
            let at = vm.integer(arguments, 1)?;
            let value = vm.argument(arguments, 2);
            if table.is_read_only() {
                return Err(vm.runtime_error("Attempt to modify a readonly table"));
            }
            let place = usize::try_from(at.saturating_sub(1)).ok().filter(|_| at < end);
            vm.charge(usize::try_from(end.saturating_sub(at)).unwrap_or(0) / 16 + 1)?;
            if at < 1 {
                return insert_before_first(vm, &table, at, value);
            }
            match place {
                Some(place) if table.splice(place, Some(value.clone())).is_some() => Ok(()),
                _ => set(vm, &table, at, value),
            }
        }
        _ => Err(vm.error("wrong number of arguments to 'insert'")),
    }
}

/// Inserts at an index below 1. As in Lua 5.1, every element from that index on moves up by one.
fn insert_before_first(vm: &mut Vm<'_>, table: &Table, at: i64, value: Value) -> Outcome {
    let last = i64::try_from(table.len()).unwrap_or(i64::MAX);
    for index in (at..=last).rev() {
        vm.charge(1)?;
        set(vm, table, index.saturating_add(1), super::base::value_at(table, index))?;
    }
    set(vm, table, at, value)
}

fn remove(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let last = i64::try_from(table.len()).unwrap_or(i64::MAX);
    let at = vm.integer_or(arguments, 1, last)?;
    if !(1..=last).contains(&at) {
        return Ok(());
    }
    if table.is_read_only() {
        return Err(vm.runtime_error("Attempt to modify a readonly table"));
    }
    vm.charge(usize::try_from(last - at).unwrap_or(0) / 16 + 1)?;
    let removed = usize::try_from(at - 1).ok().and_then(|place| table.splice(place, None));
    vm.push_result(removed.unwrap_or_default());
    Ok(())
}

fn sort(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let order = match vm.argument(arguments, 1) {
        Value::Nil => Value::Nil,
        _ => vm.function_at(arguments, 1)?,
    };
    if table.is_read_only() {
        return Err(vm.runtime_error("Attempt to modify a readonly table"));
    }
    // The copy stays charged during the sort, because the order function may start another one.
    let bytes = table.len() * size_of::<Value>();
    vm.reserve(bytes)?;
    heap::charge(bytes);
    let mut values = table.array().to_vec();
    let sorted = Sort { order, values: &mut values }.run(vm);
    heap::release(bytes);
    // Store the values even if the sort has failed, which leaves the table partially sorted.
    table.set_list(0, values.into_iter());
    sorted
}

/// The quicksort of Lua 5.1. Equal values end up in the same order as in the reference interpreter.
struct Sort<'v> {
    order: Value,
    values: &'v mut [Value],
}

impl Sort<'_> {
    fn run(&mut self, vm: &mut Vm<'_>) -> Outcome {
        let mut open = vec![(0, self.values.len())];
        while let Some((mut low, end)) = open.pop() {
            // `high` is inclusive.
            let Some(mut high) = end.checked_sub(1) else { continue };
            while low < high {
                self.order_pair(vm, low, high)?;
                if high - low == 1 {
                    break;
                }
                let middle = low.midpoint(high);
                if self.is_less(vm, middle, low)? {
                    self.values.swap(middle, low);
                } else {
                    self.order_pair(vm, middle, high)?;
                }
                if high - low == 2 {
                    break;
                }
                let pivot = self.at(middle);
                self.values.swap(middle, high - 1);
                let middle = self.partition(vm, low, high, &pivot)?;
                // Sorts the shorter part first, and defers the other.
                if middle - low < high - middle {
                    open.push((middle + 1, high + 1));
                    high = middle.saturating_sub(1);
                    if middle == 0 {
                        break;
                    }
                } else {
                    open.push((low, middle));
                    low = middle + 1;
                }
            }
        }
        Ok(())
    }

    fn at(&self, place: usize) -> Value {
        self.values.get(place).cloned().unwrap_or_default()
    }

    fn order_pair(&mut self, vm: &mut Vm<'_>, low: usize, high: usize) -> Outcome {
        if self.is_less(vm, high, low)? {
            self.values.swap(low, high);
        }
        Ok(())
    }

    fn is_less(&self, vm: &mut Vm<'_>, one: usize, other: usize) -> Result<bool, Error> {
        let one = self.at(one);
        let other = self.at(other);
        self.compare(vm, &one, &other)
    }

    fn compare(&self, vm: &mut Vm<'_>, one: &Value, other: &Value) -> Result<bool, Error> {
        vm.charge(1)?;
        if self.order.is_nil() {
            return vm.is_less(one, other);
        }
        Ok(vm.call_for_one(&self.order, &[one.clone(), other.clone()])?.is_true())
    }

    /// Partitions the range around the pivot, and returns the pivot's index.
    fn partition(
        &mut self,
        vm: &mut Vm<'_>,
        low: usize,
        high: usize,
        pivot: &Value,
    ) -> Result<usize, Error> {
        let mut from = low;
        let mut to = high - 1;
        loop {
            from += 1;
            while self.compare(vm, &self.at(from), pivot)? {
                if from > high {
                    return Err(vm.error("invalid order function for sorting"));
                }
                from += 1;
            }
            if from > high {
                return Err(vm.error("invalid order function for sorting"));
            }
            to -= 1;
            while self.compare(vm, pivot, &self.at(to))? {
                if to <= low {
                    return Err(vm.error("invalid order function for sorting"));
                }
                to -= 1;
            }
            if to < from {
                break;
            }
            self.values.swap(from, to);
        }
        self.values.swap(high - 1, from);
        Ok(from)
    }
}

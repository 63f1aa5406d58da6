//! The `coroutine` library.

use std::mem;
use std::rc::Rc;

use super::code::OPEN;
use super::coroutine::{Coroutine, Status};
use super::error::Error;
use super::library::Library;
use super::value::{Native, Value};
use super::vm::{Arguments, Outcome, Vm};

/// Maximum nesting depth of active coroutines.
const RUNNING_MAX: usize = 100;

/// Registers the library.
pub(super) fn add(library: &Library) {
    library.add(
        "coroutine",
        &[
            ("create", create),
            ("resume", resume),
            ("running", running),
            ("status", status),
            ("wrap", wrap),
            ("yield", yield_values),
        ],
    );
}

fn create(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let Value::Function(function) = vm.argument(arguments, 0) else {
        return Err(vm.bad_argument(0, "Lua function expected"));
    };
    let coroutine = vm.coroutine(Value::Function(function));
    vm.push_result(Value::Coroutine(coroutine));
    Ok(())
}

fn wrap(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    create(vm, arguments)?;
    let coroutine = vm.results.pop().unwrap_or_default();
    vm.push_result(Value::Native(Native::with_upvalues("wrap", resume_wrapped, vec![coroutine])));
    Ok(())
}

fn coroutine_at(vm: &Vm<'_>, arguments: Arguments<'_>) -> Result<Rc<Coroutine>, Error> {
    match vm.argument(arguments, 0) {
        Value::Coroutine(coroutine) => Ok(coroutine),
        _ => Err(vm.bad_argument(0, "coroutine expected")),
    }
}

fn resume(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let coroutine = coroutine_at(vm, arguments)?;
    let passed = vm.arguments(arguments, 1);
    match vm.resume(&coroutine, passed) {
        Ok(results) => {
            vm.push_result(true);
            vm.results.extend(results);
        }
        Err(Error::Raised(value)) => {
            vm.failed_at = None;
            vm.push_result(false);
            vm.push_result(value);
        }
        Err(stopped) => return Err(stopped),
    }
    Ok(())
}

fn resume_wrapped(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let kept = arguments.native.upvalues.borrow().first().cloned();
    let Some(Value::Coroutine(coroutine)) = kept else { return Ok(()) };
    let passed = vm.arguments(arguments, 0);
    match vm.resume(&coroutine, passed) {
        Ok(results) => {
            vm.results.extend(results);
            Ok(())
        }
        Err(Error::Raised(Value::Text(text))) => {
            let place = vm.location(1);
            Err(Error::Raised(Value::from([place.as_bytes(), &text].concat())))
        }
        Err(error) => Err(error),
    }
}

fn running(vm: &mut Vm<'_>, _: Arguments<'_>) -> Outcome {
    let running = vm.running.last().cloned();
    vm.push_result(running.map_or(Value::Nil, Value::Coroutine));
    Ok(())
}

fn status(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let status = coroutine_at(vm, arguments)?.status.get();
    vm.push_result(match status {
        Status::Suspended => "suspended",
        Status::Running => "running",
        Status::Normal => "normal",
        Status::Dead => "dead",
    });
    Ok(())
}

fn yield_values(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if vm.running.is_empty() || vm.depth != vm.resume_depth || !vm.is_direct() {
        return Err("attempt to yield across metamethod/C-call boundary".into());
    }
    vm.yielded = vm.arguments(arguments, 0);
    Err(Error::Yielded)
}

impl Vm<'_> {
    /// Resumes a coroutine until it yields or returns, and returns the values that it passes back.
    fn resume(
        &mut self,
        coroutine: &Rc<Coroutine>,
        passed: Vec<Value>,
    ) -> Result<Vec<Value>, Error> {
        match coroutine.status.get() {
            Status::Suspended => {}
            Status::Dead => return Err("cannot resume dead coroutine".into()),
            Status::Running => return Err("cannot resume running coroutine".into()),
            Status::Normal => return Err("cannot resume non-suspended coroutine".into()),
        }
        if self.running.len() >= RUNNING_MAX {
            return Err("C stack overflow".into());
        }
        if let Some(resumer) = self.running.last() {
            resumer.status.set(Status::Normal);
        }
        coroutine.status.set(Status::Running);
        let outer = mem::replace(&mut self.calls, coroutine.calls.take());
        let top = self.top;
        let floor = self.resume_depth;
        let is_direct = self.is_direct();
        self.running.push(Rc::clone(coroutine));
        self.depth += 1;
        self.resume_depth = self.depth;
        let outcome = self.run_coroutine(coroutine, passed);
        let line = self.calls.frames.last().map(|frame| frame.function.code.line(frame.next));
        coroutine.status.set(match outcome {
            Err(Error::Yielded) => Status::Suspended,
            _ => Status::Dead,
        });
        self.depth -= 1;
        (self.top, self.resume_depth) = (top, floor);
        self.set_direct(is_direct);
        self.running.pop();
        coroutine.calls.replace(mem::replace(&mut self.calls, outer));
        if let Some(resumer) = self.running.last() {
            resumer.status.set(Status::Running);
        }
        match outcome {
            Err(Error::Yielded) => Ok(mem::take(&mut self.yielded)),
            Err(error) => {
                self.failed_at = self.failed_at.or(line);
                coroutine.break_cycles();
                Err(error)
            }
            outcome => outcome,
        }
    }

    fn run_coroutine(
        &mut self,
        coroutine: &Coroutine,
        passed: Vec<Value>,
    ) -> Result<Vec<Value>, Error> {
        let function = coroutine.function.take();
        if let Some((at, wanted)) = self.calls.pending_yield.take() {
            let since = self.results.len();
            self.results.extend(passed);
            self.place_results(at, wanted, since)?;
        } else {
            self.ensure_stack(passed.len() + 1)?;
            self.put(0, function);
            let count = passed.len();
            for (place, value) in (1..).zip(passed) {
                self.put(place, value);
            }
            self.call_at(0, count, OPEN)?;
            if let Some(frame) = self.calls.frames.last_mut() {
                frame.is_entry = true;
            }
        }
        let (at, count) = self.run()?;
        let results = self.calls.stack.get_mut(at..at + count).unwrap_or_default();
        Ok(results.iter_mut().map(mem::take).collect())
    }
}

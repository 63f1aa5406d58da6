//! Finds call cycles among the files of a module. Files in a cycle have no reading order.
//!
//! Imports miss these cycles if a type has its methods in many files. So calls are read from the
//! source text: `self.name(…)` within a type's own methods, `Self::name`, `object.name(…)` where
//! the variable is named after the type, and functions that are imported from another file.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{Source, is_word, word_positions};

/// The functions that each file calls in each other file. Paths are those of the flat tree.
type Calls = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

/// The word that replaces a field access such as `.cache`, so that calls on the field are found
/// like calls on a variable. It occurs in none of the checked files.
const FIELD: &str = "FIELD_OF_THAT_TYPE";

/// Types whose variables and fields usually have another name than the type.
const USUAL_NAMES: [(&str, &str); 2] = [("ClusterState", "shared"), ("ClusterHandle", "cache")];

/// The file that defines each method, by type and name.
type Methods<'s> = BTreeMap<(String, String), &'s str>;

/// Returns a message for each pair of `files` in which the first calls the second, and the second
/// calls back, directly or through others of `files`.
pub(crate) fn call_faults(files: &[&Source]) -> Vec<String> {
    let calls = calls(files);
    let reaches = |from: &str| {
        let mut seen = BTreeSet::new();
        let mut next = vec![from.to_owned()];
        while let Some(file) = next.pop() {
            for called in calls.get(&file).into_iter().flat_map(BTreeMap::keys) {
                if seen.insert(called.clone()) {
                    next.push(called.clone());
                }
            }
        }
        seen
    };
    let reached: BTreeMap<&String, BTreeSet<String>> =
        calls.keys().map(|file| (file, reaches(file))).collect();
    let mut faults = Vec::new();
    for (from, called) in &calls {
        for (to, names) in called {
            if reached.get(to).is_some_and(|back| back.contains(from)) {
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                faults.push(format!("{from}: a circle of calls by {} of {to}", names.join(", ")));
            }
        }
    }
    faults
}

fn calls(files: &[&Source]) -> Calls {
    let mut methods = Methods::new();
    for file in files {
        for (object, body) in objects(&file.code) {
            for name in functions(body) {
                methods.insert((object.to_owned(), name), file.flat_path());
            }
        }
    }
    // Two types of the same name cannot be distinguished here, so the methods of both are ignored.
    let mut unique: BTreeSet<String> = methods.keys().map(|(object, _)| object.clone()).collect();
    let declared: Vec<BTreeSet<String>> =
        files.iter().map(|file| declared_types(&file.code)).collect();
    unique.retain(|object| declared.iter().filter(|it| it.contains(object)).count() == 1);
    methods.retain(|(object, _), _| unique.contains(object));
    let defined: Vec<(&Source, BTreeSet<String>)> =
        files.iter().map(|file| (*file, functions(&file.code).collect())).collect();
    let types: BTreeSet<&String> = methods.keys().map(|(object, _)| object).collect();
    let mut calls = Calls::new();
    for file in files {
        let own = calls.entry(file.flat_path().to_owned()).or_default();
        let mut note = |object: &str, name: String| {
            let there = methods.get(&(object.to_owned(), name.clone()));
            if let Some(there) = there.filter(|there| **there != file.flat_path()) {
                own.entry((*there).to_owned()).or_default().insert(name);
            }
        };
        for (object, body) in objects(&file.code) {
            called(body, "self").for_each(|name| note(object, name));
            called(body, "Self").for_each(|name| note(object, name));
        }
        let words: BTreeSet<&str> = file.code.split(|c| !is_word(c)).collect();
        for object in &types {
            let is_named = words.contains(object.as_str());
            if is_named {
                called(&file.code, object).for_each(|name| note(object, name));
            }
            // If the file does not mention the type, a variable with the type's usual name may have
            // another type. A field or an accessor with that name is always taken to have this
            // type.
            for variable in variable_names(object).into_iter().filter(|it| words.contains(&**it)) {
                let fields = file.code.replace(&format!(".{variable}()"), &format!(".{variable}"));
                let fields = fields.replace(&format!(".{variable}"), &format!(" {FIELD}"));
                called(&fields, FIELD).for_each(|name| note(object, name));
                called(&file.code, &variable)
                    .filter(|_| is_named)
                    .for_each(|name| note(object, name));
            }
        }
        for (there, name) in imported(file, &defined) {
            own.entry(there).or_default().insert(name);
        }
    }
    calls
}

/// Returns the names by which a variable or field is taken to be of this type.
fn variable_names(object: &str) -> BTreeSet<String> {
    let mut snake_case = String::new();
    for letter in object.chars() {
        if letter.is_uppercase() && !snake_case.is_empty() {
            snake_case.push('_');
        }
        snake_case.push(letter.to_ascii_lowercase());
    }
    let usual = USUAL_NAMES.iter().filter(|(of, _)| *of == object).map(|(_, name)| (*name).into());
    usual.chain([object.to_lowercase(), snake_case]).collect()
}

/// Returns the type and the body of each top-level inherent `impl` block.
fn objects(code: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = code.split("\nimpl").skip(1).filter_map(|block| {
        let (head, body) = block.split_once('{')?;
        let head = head.trim_start();
        let head = if head.starts_with('<') { head.split_once("> ")?.1 } else { head };
        let name = head.split(['<', ' ']).next().filter(|_| !head.contains(" for "))?;
        Some((name, body.split("\n}").next()?))
    });
    blocks.filter(|(name, _)| name.starts_with(char::is_uppercase))
}

/// Returns the names of the structs and enums that a text defines.
fn declared_types(text: &str) -> BTreeSet<String> {
    let names = |kind: &'static str| {
        word_positions(text, kind).map(move |at| word(&text[at + kind.len()..]))
    };
    names("struct ").chain(names("enum ")).collect()
}

/// Returns the names of the functions that a text defines.
fn functions(text: &str) -> impl Iterator<Item = String> {
    word_positions(text, "fn ").map(|at| word(&text[at + 3..]))
}

/// Returns the functions that are called as `name.f(` or `name::f`, also across a line break.
fn called<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    word_positions(text, name).filter_map(move |at| {
        let rest = text[at + name.len()..].trim_start();
        let is_method = rest.starts_with('.');
        let rest = rest.strip_prefix('.').or_else(|| rest.strip_prefix("::"))?.trim_start();
        let called = word(rest);
        let is_call = !is_method || rest[called.len()..].starts_with(['(', ':']);
        (is_call && called.starts_with(char::is_lowercase)).then_some(called)
    })
}

fn word(text: &str) -> String {
    text.chars().take_while(|c| is_word(*c)).collect()
}

/// Returns the functions that a file imports from other files and calls.
fn imported(file: &Source, defined: &[(&Source, BTreeSet<String>)]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let imports: Vec<&str> =
        file.code.split("\nuse ").skip(1).filter_map(|rest| rest.split(';').next()).collect();
    for (other, functions) in defined.iter().filter(|(other, _)| other.path != file.path) {
        let path = other.module_path();
        let module = path.rsplit('/').next().unwrap_or(path);
        let here = format!("crate::{}::", path.replace('/', "::"));
        let folder = |path: &str| path.rsplit_once('/').map(|(folder, _)| folder.to_owned());
        let beside = format!("super::{module}::");
        let is_beside = folder(path) == folder(file.flat_path());
        for import in &imports {
            let names = import.strip_prefix(&*here);
            let names = names.or_else(|| import.strip_prefix(&*beside).filter(|_| is_beside));
            for name in names.into_iter().flat_map(|names| names.split(['{', '}', ',', ' ', '\n']))
            {
                let is_function = functions.contains(name);
                let is_called = || file.code.contains(&format!("{name}("));
                if is_function && is_called() {
                    found.push((other.flat_path().to_owned(), name.to_owned()));
                }
            }
        }
    }
    found
}

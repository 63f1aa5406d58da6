//! Translates the answers of a node that knows only the deprecated names of fields.

use serde_json::{Map, Value};

/// Deprecated names of fields, each with its current name.
type Names = &'static [(&'static str, &'static str)];

const SLOT_COUNTS: Names = &[
    ("slots_owned", "slots_preferred"),
    ("slots_acting", "slots_primary"),
    ("slots_incomplete", "slots_out_of_sync"),
];

const COPY: Names = &[("complete", "in_sync")];

/// Adds the current field names to the response to `path`. A field that is already present under
/// its current name is left unchanged.
pub(super) fn translate(path: &str, answer: &mut Value) {
    let route = path.split_once('?').map_or(path, |(route, _)| route);
    let (part, names) = match route {
        "/v1/status" => ("ring", SLOT_COUNTS),
        "/v1/ring" => ("nodes", SLOT_COUNTS),
        "/v1/ring/locate" => ("replicas", COPY),
        "/v1/slots" => ("slots", COPY),
        _ => return,
    };
    let objects = match answer.get_mut(part) {
        Some(Value::Array(rows)) => rows.as_mut_slice(),
        Some(object) => std::slice::from_mut(object),
        None => return,
    };
    for object in objects.iter_mut().filter_map(Value::as_object_mut) {
        for (alias, name) in names {
            if let Some(value) = object.get(*alias).cloned() {
                object.entry(*name).or_insert(value);
            }
        }
        translate_role(object);
    }
}

/// Derives the current `role` and `preferred` for a row from an older node, which lacks
/// `preferred`. In such a row, `role` is the position in the replica set (`owner` or `replica`),
/// and `acting` says whether the node is the primary.
fn translate_role(row: &mut Map<String, Value>) {
    let Some(acting) = row.get("acting").and_then(Value::as_bool) else { return };
    if row.contains_key("preferred") {
        return;
    }
    let place = row.get("role").and_then(Value::as_str);
    let preferred = place == Some("owner");
    let role = if acting { Some("primary") } else { place.map(|_| "replica") };
    row.insert("preferred".to_owned(), preferred.into());
    row.insert("role".to_owned(), role.into());
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_count_is_found_under_its_deprecated_name() {
        let mut status = json!({ "ring": { "slots_owned": 1, "slots_acting": 2 } });
        translate("/v1/status", &mut status);
        assert_eq!(status["ring"]["slots_preferred"], 1);
        assert_eq!(status["ring"]["slots_primary"], 2);
        assert_eq!(status["ring"].get("slots_out_of_sync"), None);
    }

    #[test]
    fn the_acting_node_is_the_primary_and_the_owner_is_preferred() {
        let mut answer = json!({ "slots": [
            { "role": "owner", "acting": false, "complete": false },
            { "role": "replica", "acting": true, "complete": true },
            { "role": null, "acting": false, "complete": true },
            { "role": "witness", "preferred": true, "acting": false, "in_sync": true },
        ]});
        translate("/v1/slots?from=0", &mut answer);
        let row = |row: &Value| format!("{} {} {}", row["role"], row["preferred"], row["in_sync"]);
        let rows: Vec<String> = answer["slots"].as_array().unwrap().iter().map(row).collect();
        let expected = [
            r#""replica" true false"#,
            r#""primary" false true"#,
            "null false true",
            r#""witness" true true"#,
        ];
        assert_eq!(rows, expected);
    }
}

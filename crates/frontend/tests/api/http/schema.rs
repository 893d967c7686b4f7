//! A minimal JSON Schema validator that covers what the OpenAPI spec uses. It is stricter than the standard, because a
//! field that the schema does not list is a violation.

use serde_json::{Map, Value};

/// Keywords that this validator does not check.
const IGNORED_KEYWORDS: [&str; 4] = ["description", "default", "maximum", "maxItems"];

/// Returns the first violation of `schema`, or `None` if the value is valid.
pub(super) fn find_violation(root: &Value, schema: &Value, value: &Value, path: &str) -> Option<String> {
    let schema = schema.as_object().unwrap_or_else(|| panic!("{path}: no schema: {schema}"));
    let mut violations = schema.iter().map(|(keyword, rule)| match (keyword.as_str(), rule) {
        ("$ref", rule) => {
            let named = root.pointer(rule.as_str()?.trim_start_matches('#'));
            find_violation(root, named.unwrap_or_else(|| panic!("{rule} not found")), value, path)
        }
        ("oneOf", Value::Array(choices)) => {
            let violations: Vec<_> =
                choices.iter().filter_map(|choice| find_violation(root, choice, value, path)).collect();
            (violations.len() + 1 != choices.len())
                .then(|| format!("{path}: not one of {}: {violations:?}", choices.len()))
        }
        ("const", rule) => (rule != value).then(|| format!("{path}: {value} is not {rule}")),
        ("enum", Value::Array(variants)) => (!variants.contains(value)).then(|| format!("{path}: {value} is new")),
        ("type", Value::Array(types)) => {
            (!types.iter().any(|name| has_type(value, name))).then(|| format!("{path}: {value} is none of {types:?}"))
        }
        ("type", name) => (!has_type(value, name)).then(|| format!("{path}: {value} is no {name}")),
        ("pattern", Value::String(pattern)) if pattern == "^[0-9]+$" => {
            let text = value.as_str()?;
            let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            (!is_number).then(|| format!("{path}: {text} is no number"))
        }
        ("items", rule) => {
            let items = value.as_array()?.iter().enumerate();
            items
                .map(|(at, item)| find_violation(root, rule, item, &format!("{path}[{at}]")))
                .find_map(|violation| violation)
        }
        ("required", Value::Array(names)) => {
            let object = value.as_object()?;
            let missing = names.iter().find(|name| !object.contains_key(name.as_str().unwrap()));
            missing.map(|name| format!("{path}: {name} is missing"))
        }
        ("properties", Value::Object(known)) => find_property_violation(root, known, value.as_object()?, path),
        ("additionalProperties", Value::Bool(false)) => None,
        (annotation, _) if IGNORED_KEYWORDS.contains(&annotation) => None,
        (other, _) => panic!("{path}: unknown keyword {other}"),
    });
    violations.find_map(|violation| violation)
}

fn find_property_violation(
    root: &Value,
    known: &Map<String, Value>,
    object: &Map<String, Value>,
    path: &str,
) -> Option<String> {
    object.iter().find_map(|(name, value)| match known.get(name) {
        Some(schema) => find_violation(root, schema, value, &format!("{path}.{name}")),
        None => Some(format!("{path}: {name} is not described")),
    })
}

fn has_type(value: &Value, name: &Value) -> bool {
    match name.as_str().unwrap() {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("unknown type {other}"),
    }
}

#[test]
fn schema_violations_are_detected() {
    let root = serde_json::json!({"a": {"type": "object", "required": ["n"], "properties": {"n": {"type": ["integer", "null"]}}}});
    let found = |value: &str| {
        find_violation(&root, &serde_json::json!({"$ref": "#/a"}), &serde_json::from_str(value).unwrap(), "x")
    };
    assert_eq!((found(r#"{"n": 1}"#), found(r#"{"n": null}"#)), (None, None));
    for wrong in ["[]", "{}", r#"{"n": "1"}"#, r#"{"n": 1, "m": 1}"#] {
        assert!(found(wrong).is_some(), "{wrong}");
    }
}

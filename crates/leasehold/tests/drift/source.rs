//! Extracts fields and constants, with their doc comments, from rustfmt-formatted Rust sources.

/// A field or a constant.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SourceItem<'a> {
    pub(crate) name: &'a str,
    /// The text after the colon: the type and, for a constant, its value.
    pub(crate) type_and_value: &'a str,
    /// The doc comment, joined into one line and with link brackets removed.
    pub(crate) doc: String,
}

/// Returns the items in `lines` that `match_declaration` recognizes.
fn parse_items<'a>(
    lines: impl Iterator<Item = &'a str>,
    match_declaration: fn(&'a str) -> Option<&'a str>,
) -> Vec<SourceItem<'a>> {
    let (mut items, mut doc) = (Vec::new(), Vec::new());
    for line in lines.map(str::trim).filter(|line| !line.starts_with("#[")) {
        if let Some(text) = line.strip_prefix("/// ") {
            doc.push(text);
            continue;
        }
        let line = line.strip_prefix("pub").and_then(|line| line.split_once(' ')).map_or(line, |(_, rest)| rest);
        let doc = std::mem::take(&mut doc).join(" ").replace("[`", "`").replace("`]", "`");
        if let Some((name, rest)) = match_declaration(line).and_then(|declaration| declaration.split_once(": ")) {
            items.push(SourceItem { name, type_and_value: rest.trim_end_matches([',', ';']), doc });
        }
    }
    items
}

pub(crate) fn parse_struct_fields<'a>(source: &'a str, name: &str) -> Vec<SourceItem<'a>> {
    let head = format!("struct {name} {{");
    let body = source.lines().skip_while(|line| !line.ends_with(&head)).skip(1).take_while(|line| *line != "}");
    parse_items(body, |line| Some(line).filter(|line| !line.starts_with("//")))
}

/// Returns the constants that are declared on a single line.
pub(crate) fn parse_constants(source: &str) -> Vec<SourceItem<'_>> {
    parse_items(source.lines(), |line| line.strip_prefix("const "))
}

/// Evaluates an integer literal such as `1_024`, or a product or left shift of such literals.
pub(crate) fn eval_int_expr(expression: &str) -> Option<u64> {
    if let Some((value, bits)) = expression.split_once(" << ") {
        return Some(eval_int_expr(value)? << eval_int_expr(bits)?);
    }
    expression.split(" * ").map(|factor| factor.replace('_', "").parse::<u64>().ok()).product()
}

/// Returns `source` without its unit test module.
pub(crate) fn strip_tests(source: &str) -> &str {
    source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
}

#[test]
fn fields_and_constants_are_parsed_with_doc_comments() {
    let source = "/// Up to\n/// [`B`].\npub const A: u8 = 4 << 2;\nstruct S {\n    /// One.\n    #[x]\n    \
                  pub(super) a: u8,\n    b: Vec<T>,\n}\n";
    let item = |name, type_and_value, doc: &str| SourceItem { name, type_and_value, doc: doc.to_owned() };
    assert_eq!(parse_constants(source), [item("A", "u8 = 4 << 2", "Up to `B`.")]);
    assert_eq!(parse_struct_fields(source, "S"), [item("a", "u8", "One."), item("b", "Vec<T>", "")]);
    assert_eq!(["4 << 2", "2 * 1_024", "B"].map(eval_int_expr), [Some(16), Some(2_048), None]);
}

//! Reads fields and constants, with their doc comments, from Rust sources that rustfmt has formatted.

/// A field or a constant.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Item<'a> {
    pub(crate) name: &'a str,
    /// What follows the colon: the type, and the value of a constant.
    pub(crate) rest: &'a str,
    /// The doc comment on one line, without the brackets of links.
    pub(crate) doc: String,
}

/// The items that `declared` recognizes among these lines.
fn items<'a>(lines: impl Iterator<Item = &'a str>, declared: fn(&'a str) -> Option<&'a str>) -> Vec<Item<'a>> {
    let (mut items, mut doc) = (Vec::new(), Vec::new());
    for line in lines.map(str::trim).filter(|line| !line.starts_with("#[")) {
        if let Some(text) = line.strip_prefix("/// ") {
            doc.push(text);
            continue;
        }
        let line = line.strip_prefix("pub").and_then(|line| line.split_once(' ')).map_or(line, |(_, rest)| rest);
        let doc = std::mem::take(&mut doc).join(" ").replace("[`", "`").replace("`]", "`");
        if let Some((name, rest)) = declared(line).and_then(|declaration| declaration.split_once(": ")) {
            items.push(Item { name, rest: rest.trim_end_matches([',', ';']), doc });
        }
    }
    items
}

/// The fields of a struct.
pub(crate) fn fields<'a>(source: &'a str, name: &str) -> Vec<Item<'a>> {
    let head = format!("struct {name} {{");
    let body = source.lines().skip_while(|line| !line.ends_with(&head)).skip(1).take_while(|line| *line != "}");
    items(body, |line| Some(line).filter(|line| !line.starts_with("//")))
}

/// The constants that fit on one line.
pub(crate) fn constants(source: &str) -> Vec<Item<'_>> {
    items(source.lines(), |line| line.strip_prefix("const "))
}

/// The value of a number such as `1_024`, or of a product or shift of such numbers.
pub(crate) fn evaluate(expression: &str) -> Option<u64> {
    if let Some((value, bits)) = expression.split_once(" << ") {
        return Some(evaluate(value)? << evaluate(bits)?);
    }
    expression.split(" * ").map(|factor| factor.replace('_', "").parse::<u64>().ok()).product()
}

/// The source without its unit tests.
pub(crate) fn without_tests(source: &str) -> &str {
    source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
}

#[test]
fn fields_and_constants_are_read_with_their_comments() {
    let source = "/// Up to\n/// [`B`].\npub const A: u8 = 4 << 2;\nstruct S {\n    /// One.\n    #[x]\n    \
                  pub(super) a: u8,\n    b: Vec<T>,\n}\n";
    let item = |name, rest, doc: &str| Item { name, rest, doc: doc.to_owned() };
    assert_eq!(constants(source), [item("A", "u8 = 4 << 2", "Up to `B`.")]);
    assert_eq!(fields(source, "S"), [item("a", "u8", "One."), item("b", "Vec<T>", "")]);
    assert_eq!(["4 << 2", "2 * 1_024", "B"].map(evaluate), [Some(16), Some(2_048), None]);
}

//! Redis's glob patterns: `*`, `?`, classes such as `[a-c]` or `[^ab]`, and `\` as the escape character.

/// Returns whether `pattern` matches all of `text`, in time proportional to the product of their lengths.
#[must_use]
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // The pattern after the last `*`, and the text that this `*` has not consumed.
    let mut backtrack = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            backtrack = Some((pattern, text));
            continue;
        }
        let [byte, remaining @ ..] = text else { return pattern.is_empty() };
        if let Some(rest) = match_byte(pattern, *byte) {
            (pattern, text) = (rest, remaining);
        } else if let Some((rest, [_, remaining @ ..])) = backtrack {
            (pattern, text) = (rest, remaining);
            backtrack = Some((pattern, text));
        } else {
            return false;
        }
    }
}

/// Returns the rest of the pattern if its first element matches `byte`.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_negated, mut class) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => return Some(rest),
        [b'[', b'^', class @ ..] => (true, class),
        [b'[', class @ ..] => (false, class),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => return (*literal == byte).then_some(rest),
    };
    let mut is_member = false;
    loop {
        let (first, last, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (is_member != is_negated).then_some(rest),
            [first, b'-', last, rest @ ..] if *first != b'\\' => (first, last, rest),
            [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (*first.min(last)..=*first.max(last)).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_text() {
        for pattern in ["+sdown", "*", "**n*", "[-+]sdown", "?[t-r]d*", "[^-]*down", r"\+sdow[\n]", "+sdow[n"] {
            assert!(matches(pattern.as_bytes(), b"+sdown"), "{pattern}");
        }
        for pattern in ["", "sdown", "+sdow", "+sdown?", "*d", "[-+]odown", "[^+]*", r"\*", "[]*", "[", "\\"] {
            assert!(!matches(pattern.as_bytes(), b"+sdown"), "{pattern}");
        }
    }
}

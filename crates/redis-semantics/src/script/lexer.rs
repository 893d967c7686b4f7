//! The lexer for scripts.

use bytes::Bytes;

use super::number;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token {
    /// A keyword or symbol.
    Reserved(&'static str),
    Name(String),
    String(Bytes),
    Number(f64),
    /// The end of the input.
    End,
}

/// A syntax error or unsupported construct, with its line number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParseError {
    pub(super) line: u32,
    pub(super) message: String,
    /// The description of the string or number at the error, which `message` may contain. Empty for other tokens.
    pub(super) literal: String,
}

const KEYWORDS: [&str; 21] = [
    "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local", "nil", "not", "or",
    "repeat", "return", "then", "true", "until", "while",
];

/// Longer symbols come first, so that the longest match wins.
const SYMBOLS: [&str; 26] = [
    "...", "..", "==", "~=", "<=", ">=", "+", "-", "*", "/", "%", "^", "#", "<", ">", "=", "(", ")", "{", "}", "[",
    "]", ";", ":", ",", ".",
];

/// Returns all tokens with their line numbers. The last token is always `End`.
pub(super) fn tokenize(body: &[u8]) -> Result<Vec<(Token, u32)>, ParseError> {
    let mut lexer = Lexer { rest: body, line: 1 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_whitespace_and_comments()?;
        let line = lexer.line;
        let token = lexer.next_token()?;
        let is_end = token == Token::End;
        tokens.push((token, line));
        if is_end {
            return Ok(tokens);
        }
    }
}

struct Lexer<'a> {
    rest: &'a [u8],
    line: u32,
}

impl<'a> Lexer<'a> {
    fn error<T>(&self, message: impl Into<String>) -> Result<T, ParseError> {
        Err(ParseError { line: self.line, message: message.into(), literal: String::new() })
    }

    /// Consumes this many bytes and updates the line number.
    fn take(&mut self, bytes: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        let breaks = taken.iter().filter(|byte| **byte == b'\n').count();
        self.line = self.line.saturating_add(u32::try_from(breaks).unwrap_or(u32::MAX));
        taken
    }

    fn take_while(&mut self, predicate: impl Fn(u8) -> bool) -> &'a [u8] {
        let end = self.rest.iter().position(|byte| !predicate(*byte)).unwrap_or(self.rest.len());
        self.take(end)
    }

    fn skip_whitespace_and_comments(&mut self) -> Result<(), ParseError> {
        loop {
            self.take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r'));
            if !self.rest.starts_with(b"--") {
                return Ok(());
            }
            self.take(2);
            if self.read_long_bracket()?.is_none() {
                self.take_while(|byte| byte != b'\n');
            }
        }
    }

    fn next_token(&mut self) -> Result<Token, ParseError> {
        let Some(first) = self.rest.first().copied() else { return Ok(Token::End) };
        let second = self.rest.get(1).copied().unwrap_or_default();
        match first {
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => {
                let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                let word = String::from_utf8_lossy(word);
                let keyword = KEYWORDS.iter().find(|keyword| **keyword == word);
                Ok(keyword.map_or_else(|| Token::Name(word.into_owned()), |keyword| Token::Reserved(keyword)))
            }
            b'0'..=b'9' => self.read_number(),
            b'.' if second.is_ascii_digit() => self.read_number(),
            b'"' | b'\'' => self.read_quoted_string(first).map(Token::String),
            b'[' if matches!(second, b'[' | b'=') => match self.read_long_bracket()? {
                Some(text) => Ok(Token::String(text)),
                None => self.error("'['"),
            },
            _ => {
                let Some(symbol) = SYMBOLS.iter().find(|symbol| self.rest.starts_with(symbol.as_bytes())) else {
                    return self.error(format!("'{}'", first.escape_ascii()));
                };
                self.take(symbol.len());
                Ok(Token::Reserved(symbol))
            }
        }
    }

    fn read_number(&mut self) -> Result<Token, ParseError> {
        let from = self.rest;
        self.take_while(|byte| byte.is_ascii_digit() || byte == b'.');
        if let [b'e' | b'E', b'+' | b'-', ..] = self.rest {
            self.take(2);
        }
        self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let text = &from[..from.len() - self.rest.len()];
        match number::parse(text) {
            Some(number) => Ok(Token::Number(number)),
            None => {
                let literal = format!("the number '{}'", crate::text::to_printable(text));
                Err(ParseError { line: self.line, message: literal.clone(), literal })
            }
        }
    }

    fn read_quoted_string(&mut self, quote: u8) -> Result<Bytes, ParseError> {
        self.take(1);
        let mut text = Vec::new();
        loop {
            let Some(byte) = self.rest.first().copied() else { return self.error("an unterminated string") };
            if matches!(byte, b'\n' | b'\r') {
                return self.error("an unescaped line break in a string");
            }
            self.take(1);
            match byte {
                b'\\' => text.push(self.read_escape()?),
                _ if byte == quote => return Ok(text.into()),
                _ => text.push(byte),
            }
        }
    }

    /// Reads an escape sequence and returns the byte that it denotes.
    fn read_escape(&mut self) -> Result<u8, ParseError> {
        let digits = self.rest.iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
        if digits > 0 {
            let code = self.take(digits).iter().fold(0_u32, |code, digit| code * 10 + u32::from(digit - b'0'));
            return u8::try_from(code).or_else(|_| self.error("a decimal escape larger than \\255"));
        }
        let Some(byte) = self.rest.first().copied() else { return self.error("an unterminated string") };
        self.take(1);
        Ok(match byte {
            b'a' => 7,
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 11,
            other => other,
        })
    }

    /// Reads text in long brackets, such as `[[…]]` or `[==[…]==]`. Returns `None` if the input does not start with
    /// one.
    fn read_long_bracket(&mut self) -> Result<Option<Bytes>, ParseError> {
        let [b'[', rest @ ..] = self.rest else { return Ok(None) };
        let level = rest.iter().take_while(|byte| **byte == b'=').count();
        if rest.get(level) != Some(&b'[') {
            return Ok(None);
        }
        let closing: Vec<u8> = [&b"]"[..], &b"=".repeat(level), b"]"].concat();
        let inside = &rest[level + 1..];
        let Some(length) = inside.windows(closing.len()).position(|window| window == closing) else {
            return self.error("unterminated long brackets");
        };
        self.take(level + 2 + length + closing.len());
        let text = &inside[..length];
        // Lua skips a line break that directly follows the opening bracket.
        let text = text.strip_prefix(b"\r\n").or_else(|| text.strip_prefix(b"\n")).unwrap_or(text);
        Ok(Some(Bytes::copy_from_slice(text)))
    }
}

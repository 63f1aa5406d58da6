//! The lexer, which splits source code into tokens.

use super::number;
use super::text::Text;

/// A token.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    End,
    Name(Text),
    Text(Text),
    Number(f64),
    /// A keyword.
    Keyword(&'static str),
    /// An operator or punctuation of one to three characters.
    Symbol(&'static str),
    /// An invalid character.
    Other(u8),
}

const KEYWORDS: [&str; 21] = [
    "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local",
    "nil", "not", "or", "repeat", "return", "then", "true", "until", "while",
];

/// All symbols, longest first.
const SYMBOLS: [&str; 26] = [
    "...", "..", "==", "~=", "<=", ">=", "+", "-", "*", "/", "%", "^", "#", "<", ">", "=", "(",
    ")", "{", "}", "[", "]", ";", ":", ",", ".",
];

/// An error in the source code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SyntaxError {
    pub(super) text: String,
    pub(super) line: u32,
}

type Result<T> = std::result::Result<T, SyntaxError>;

/// A reader of consecutive tokens.
#[derive(Clone, Debug)]
pub(super) struct Lexer<'s> {
    source: &'s [u8],
    at: usize,
    line: u32,
    /// The offset at which the most recently read token starts.
    start: usize,
}

impl<'s> Lexer<'s> {
    pub(super) const fn new(source: &'s [u8]) -> Self {
        Self { source, at: 0, line: 1, start: 0 }
    }

    /// Returns the line on which the most recently read token ends.
    pub(super) const fn line(&self) -> u32 {
        self.line
    }

    /// Creates an error that quotes the most recently read token.
    pub(super) fn error(&self, text: &str) -> SyntaxError {
        let near = self.source.get(self.start..self.at).unwrap_or_default();
        let near = if self.start >= self.source.len() { b"<eof>" } else { near };
        let near = String::from_utf8_lossy(near);
        SyntaxError { text: format!("{text} near '{near}'"), line: self.line }
    }

    pub(super) fn next(&mut self) -> Result<Token> {
        self.skip()?;
        self.start = self.at;
        let Some(byte) = self.peek(0) else { return Ok(Token::End) };
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => Ok(self.name()),
            b'0'..=b'9' => self.number(),
            b'.' if self.peek(1).is_some_and(|next| next.is_ascii_digit()) => self.number(),
            b'"' | b'\'' => self.quoted(byte),
            b'[' if self.level().is_some() => {
                let text = self.long("string")?;
                Ok(Token::Text(text.into()))
            }
            b'[' if self.peek(1) == Some(b'=') => {
                self.at += 2;
                Err(self.error("invalid long string delimiter"))
            }
            _ => Ok(self.symbol(byte)),
        }
    }

    fn peek(&self, ahead: usize) -> Option<u8> {
        self.source.get(self.at + ahead).copied()
    }

    /// Skips spaces and comments.
    fn skip(&mut self) -> Result<()> {
        while let Some(byte) = self.peek(0) {
            match byte {
                b'\n' | b'\r' => self.end_line(),
                b' ' | b'\t' | 0x0b | 0x0c => self.at += 1,
                b'-' if self.peek(1) == Some(b'-') => {
                    self.start = self.at;
                    self.at += 2;
                    if self.level().is_some() {
                        self.long("comment")?;
                    } else {
                        self.at += end_of_line(self.source.get(self.at..).unwrap_or_default());
                    }
                }
                _ => break,
            }
        }
        Ok(())
    }

    /// Consumes a line break of one or two characters.
    fn end_line(&mut self) {
        let first = self.peek(0);
        let second = self.peek(1);
        let is_pair = matches!(second, Some(b'\n' | b'\r')) && second != first;
        self.at += if is_pair { 2 } else { 1 };
        self.line += 1;
    }

    fn name(&mut self) -> Token {
        let rest = self.source.get(self.at..).unwrap_or_default();
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let name = rest.split(|byte| !is_part(byte)).next().unwrap_or_default();
        self.at += name.len();
        let word = KEYWORDS.iter().find(|word| word.as_bytes() == name);
        word.map_or_else(|| Token::Name(name.into()), |word| Token::Keyword(word))
    }

    fn number(&mut self) -> Result<Token> {
        while matches!(self.peek(0), Some(b'0'..=b'9' | b'.')) {
            self.at += 1;
        }
        // Only here does an `e` start an exponent. In `0xFE+1` it is a digit.
        if matches!((self.peek(0), self.peek(1)), (Some(b'e' | b'E'), Some(b'+' | b'-'))) {
            self.at += 2;
        }
        while let Some(byte) = self.peek(0) {
            let is_point = byte == b'.' && self.peek(1) != Some(b'.');
            if !(byte.is_ascii_alphanumeric() || byte == b'_' || is_point) {
                break;
            }
            self.at += 1;
        }
        let text = self.source.get(self.start..self.at).unwrap_or_default();
        number::parse(text).map(Token::Number).ok_or_else(|| self.error("malformed number"))
    }

    fn symbol(&mut self, byte: u8) -> Token {
        let rest = self.source.get(self.at..).unwrap_or_default();
        let sign = SYMBOLS.iter().find(|sign| rest.starts_with(sign.as_bytes()));
        self.at += sign.map_or(1, |sign| sign.len());
        sign.map_or(Token::Other(byte), |sign| Token::Symbol(sign))
    }

    /// Returns the number of `=` in the long bracket that opens here, if there is one.
    fn level(&self) -> Option<usize> {
        let rest = self.source.get(self.at..)?.strip_prefix(b"[")?;
        let level = rest.iter().take_while(|byte| **byte == b'=').count();
        (rest.get(level) == Some(&b'[')).then_some(level)
    }

    /// Reads the long string or comment that starts here.
    fn long(&mut self, kind: &str) -> Result<Vec<u8>> {
        let level = self.level().unwrap_or_default();
        self.at += level + 2;
        if matches!(self.peek(0), Some(b'\n' | b'\r')) {
            self.end_line();
        }
        let mut text = Vec::new();
        loop {
            match self.peek(0) {
                None => {
                    self.start = self.source.len();
                    return Err(self.error(&format!("unfinished long {kind}")));
                }
                Some(b']') if self.closes(level) => {
                    self.at += level + 2;
                    return Ok(text);
                }
                Some(b'\n' | b'\r') => {
                    self.end_line();
                    text.push(b'\n');
                }
                Some(byte) => {
                    self.at += 1;
                    text.push(byte);
                }
            }
        }
    }

    fn closes(&self, level: usize) -> bool {
        let rest = self.source.get(self.at + 1..).unwrap_or_default();
        rest.iter().take_while(|byte| **byte == b'=').count() == level
            && rest.get(level) == Some(&b']')
    }

    fn quoted(&mut self, quote: u8) -> Result<Token> {
        self.at += 1;
        let mut text = Vec::new();
        loop {
            match self.peek(0) {
                None => {
                    self.start = self.source.len();
                    return Err(self.error("unfinished string"));
                }
                Some(b'\n' | b'\r') => return Err(self.error("unfinished string")),
                Some(b'\\') => self.escape(&mut text)?,
                Some(byte) => {
                    self.at += 1;
                    if byte == quote {
                        return Ok(Token::Text(text.into()));
                    }
                    text.push(byte);
                }
            }
        }
    }

    /// Decodes an escape sequence and appends it to `text`.
    fn escape(&mut self, text: &mut Vec<u8>) -> Result<()> {
        self.at += 1;
        let Some(byte) = self.peek(0) else { return Ok(()) };
        let stands_for = match byte {
            b'a' => 0x07,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            b'\n' | b'\r' => {
                self.end_line();
                text.push(b'\n');
                return Ok(());
            }
            b'0'..=b'9' => {
                let mut code = 0_u32;
                for _ in 0..3 {
                    let Some(digit) = self.peek(0).filter(u8::is_ascii_digit) else { break };
                    code = code * 10 + u32::from(digit - b'0');
                    self.at += 1;
                }
                let code = u8::try_from(code);
                text.push(code.map_err(|_| self.error("escape sequence too large"))?);
                return Ok(());
            }
            other => other,
        };
        self.at += 1;
        text.push(stands_for);
        Ok(())
    }
}

fn end_of_line(source: &[u8]) -> usize {
    source.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(source.len())
}

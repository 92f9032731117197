//! Splits the text of a `.proto` file into words, quoted strings and single other characters.

use thalweg_base::Quoted;

use crate::limits::Budget;

/// The tokens of a file. The empty token stands for the end.
pub struct Tokens<'a> {
    text: &'a str,
    /// The tokens that have not been taken, in reverse order. Each is a slice of `text`.
    rest: Vec<&'a str>,
}

impl<'a> Tokens<'a> {
    pub fn of(text: &'a str, budget: &mut Budget) -> Result<Self, String> {
        let mut rest = Vec::new();
        let mut unread = text.trim_start_matches('\u{feff}').trim_ascii_start();
        while !unread.is_empty() {
            budget.charge(2 * size_of::<&str>())?;
            let length = token_length(unread).ok_or("a string or comment has no end")?;
            let (token, after) = unread.split_at(length);
            if !token.starts_with("//") && !token.starts_with("/*") {
                rest.push(token);
            }
            unread = after.trim_ascii_start();
        }
        rest.reverse();
        Ok(Self { text, rest })
    }

    pub fn peek(&self, ahead: usize) -> &'a str {
        self.rest.iter().nth_back(ahead).unwrap_or(&"")
    }

    pub fn take(&mut self) -> &'a str {
        self.rest.pop().unwrap_or_default()
    }

    /// Takes the next token if it is `token`.
    pub fn accept(&mut self, token: &str) -> bool {
        self.rest.pop_if(|next| *next == token).is_some()
    }

    pub fn expect(&mut self, token: &str) -> Result<(), String> {
        match self.accept(token) {
            true => Ok(()),
            false => Err(self.expected(&format!("'{token}'"))),
        }
    }

    /// Takes a name, whose dots may have white space around them.
    pub fn name(&mut self) -> Result<String, String> {
        let mut name = String::new();
        while name.is_empty() || name.ends_with('.') || self.peek(0).starts_with('.') {
            let word = self.rest.pop_if(|next| is_of_word(next.as_bytes()[0]));
            name.push_str(word.ok_or_else(|| self.expected("a name"))?);
        }
        Ok(name)
    }

    pub fn integer<T: TryFrom<i64>>(&mut self) -> Result<T, String> {
        let sign = if self.accept("-") { -1 } else { 1 };
        let word = self.peek(0);
        let value = match word.as_bytes() {
            [b'0', b'x' | b'X', ..] => i64::from_str_radix(&word[2..], 16),
            [b'0', ..] => i64::from_str_radix(word, 8),
            _ => word.parse(),
        };
        let value = value.ok().and_then(|it| T::try_from(sign * it).ok());
        let value = value.ok_or_else(|| self.expected("a 32-bit number"))?;
        self.take();
        Ok(value)
    }

    /// Returns the error that the next token is not `what`.
    pub fn expected(&self, what: &str) -> String {
        let Some(found) = self.rest.last() else {
            return format!("expected {what} at the end");
        };
        let before = &self.text[..found.as_ptr().addr() - self.text.as_ptr().addr()];
        let line = before.bytes().filter(|it| *it == b'\n').count() + 1;
        format!("line {line}: expected {what}, found {}", Quoted(found))
    }
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'.'
}

/// Returns the length of the first token or comment, unless it has no end.
fn token_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    match bytes {
        [b'/', b'/', ..] => Some(text.find('\n').unwrap_or(text.len())),
        [b'/', b'*', ..] => Some(text[2..].find("*/")? + 4),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while bytes.get(at)? != quote {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        _ => match bytes.iter().take_while(|it| is_of_word(**it)).count() {
            0 => text.chars().next().map(char::len_utf8),
            length => Some(length),
        },
    }
}
